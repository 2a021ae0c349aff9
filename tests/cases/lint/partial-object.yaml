# A fragment for `kubectl patch` or a test. No Kubernetes version accepts this object without a spec.
# exit: 0
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, annotations: {a: b}}
