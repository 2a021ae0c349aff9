# kubectl 1.24 and later reject the whole file.
# exit: 2
# expect: 12 blocker configuration-removed Config
apiVersion: v1
kind: Config
clusters: []
contexts: []
users:
- name: aws
  user:
    exec:
      apiVersion: client.authentication.k8s.io/v1alpha1
      command: aws
      args: [eks, get-token]
