# This is a variable for envsubst or Flux to substitute, not a typo.
# exit: 3
# expect: 4 not read
apiVersion: ${API}
kind: Deployment
metadata: {name: web}
