# A null volume source counts as absent, but a removed field is rejected even if it is null.
# exit: 1
# expect: 19 warning field-removed Service s
# expect: 18 warning field-removed Service s
apiVersion: v1
kind: Pod
metadata: {name: p}
spec:
  volumes:
  - name: token
    gitRepo: null
    glusterfs:
    secret: {secretName: t}
  containers: [{name: c, image: x}]
---
apiVersion: v1
kind: Service
metadata: {name: s, clusterName: ""}
spec: {topologyKeys: null, ports: [{port: 80}]}
