# Other tools also use API groups without a dot. These are not Kubernetes objects.
# exit: 0
apiVersion: skaffold/v1
kind: Config
build: {artifacts: [{image: shop}]}
---
apiVersion: openslo/v1
kind: Service
metadata: {name: shop}
spec: {description: the shop}
---
apiVersion: openslo/v1
kind: SLO
metadata: {name: shop}
spec: {service: shop}
