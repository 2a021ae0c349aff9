# kubectl fails with: no matches for kind "Deployment" in version "apps".
# exit: 2
# expect: 4 blocker api-unknown Deployment web
apiVersion: apps
kind: Deployment
metadata: {name: web}
spec: {replicas: 2}
