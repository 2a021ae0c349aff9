# The cert-manager webhook matches all resources in its own API group, but not pods.
# Its requests can fail during the drain, but it cannot block the drain.
# expect: W109 warning
# expect: W113 warning
# expect: method web evict
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec:
  replicas: 1
  selector: {matchLabels: {app: web}}
  strategy: {type: Recreate}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
        - name: web
          image: registry.example/web:1
          resources: {requests: {cpu: 100m, memory: 128Mi}}
          readinessProbe: {httpGet: {path: /healthz, port: 8080}}
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: shop}
spec: {selector: {app: web}, ports: [{port: 443}]}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: guard}
webhooks:
  - name: guard.example
    failurePolicy: Fail
    clientConfig: {service: {name: web, namespace: shop}}
    rules: [{operations: [CREATE], apiGroups: [cert-manager.io], apiVersions: [v1], resources: ["*/*"]}]
