# The API server accepts the object, but the controller cannot find the target, so autoscaling stops.
# exit: 2
# expect: 9 blocker reference-removed HorizontalPodAutoscaler cart
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: cart}
spec:
  scaleTargetRef:
    apiVersion: extensions/v1beta1
    kind: Deployment
    name: cart
  minReplicas: 2
  maxReplicas: 8
  metrics:
  - type: Resource
    resource: {name: cpu, target: {type: Utilization, averageUtilization: 70}}
