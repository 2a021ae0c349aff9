# Newer releases of these add-ons do not serve these versions of their own APIs.
# exit: 1
# expect: 9 warning addon-api-removed Certificate tls
# expect: 13 warning addon-api-removed VolumeSnapshot nightly
# expect: 17 warning addon-api-removed Policy default
# expect: 21 warning addon-api-removed IngressRoute web
# contains: use cert-manager.io/v1
---
apiVersion: cert-manager.io/v1alpha2
kind: Certificate
metadata: {name: tls}
---
apiVersion: snapshot.storage.k8s.io/v1beta1
kind: VolumeSnapshot
metadata: {name: nightly}
---
apiVersion: authentication.istio.io/v1alpha1
kind: Policy
metadata: {name: default}
---
apiVersion: traefik.containo.us/v1alpha1
kind: IngressRoute
metadata: {name: web}
---
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshot
metadata: {name: weekly}
