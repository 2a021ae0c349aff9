# Old API versions in metadata recorded by kubectl and the API server do not count as usage.
# exit: 0
apiVersion: v1
kind: List
items:
- apiVersion: networking.k8s.io/v1
  kind: Ingress
  metadata:
    name: web
    namespace: shop
    annotations:
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"networking.k8s.io/v1beta1","kind":"Ingress","metadata":{"name":"web"}}
    managedFields:
    - apiVersion: networking.k8s.io/v1beta1
      fieldsType: FieldsV1
      manager: Go-http-client
      operation: Update
  spec:
    defaultBackend: {service: {name: web, port: {number: 80}}}
