# pawl reports only the field changes that affect this object.
# excludes: containerResource
# exit: 2
# expect: 16 blocker api-removed Deployment web
# expect: 27 blocker api-removed Deployment web2
# expect: 40 blocker api-removed DaemonSet agent
# expect: 51 blocker api-removed Ingress i
# expect: 57 blocker api-removed HorizontalPodAutoscaler h
# expect: 64 blocker api-removed HorizontalPodAutoscaler h1
# expect: 74 blocker api-removed CronJob c
# expect: 81 blocker api-removed PodDisruptionBudget p
# expect: 86 blocker api-removed ValidatingWebhookConfiguration v
# expect: 93 blocker api-removed CertificateSigningRequest csr
# expect: 98 blocker api-removed Event e
# expect: 103 blocker api-removed PriorityLevelConfiguration plc
apiVersion: extensions/v1beta1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers: [{name: web, image: "nginx:1.27"}]
---
apiVersion: apps/v1beta1
kind: Deployment
metadata: {name: web2}
spec:
  selector: {matchLabels: {app: web}}
  strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 1, maxUnavailable: 1}}
  progressDeadlineSeconds: 600
  revisionHistoryLimit: 2
  template:
    metadata: {labels: {app: web}}
    spec:
      containers: [{name: web, image: "nginx:1.27"}]
---
apiVersion: extensions/v1beta1
kind: DaemonSet
metadata: {name: agent}
spec:
  selector: {matchLabels: {app: agent}}
  updateStrategy: {type: RollingUpdate}
  template:
    metadata: {labels: {app: agent}}
    spec:
      containers: [{name: a, image: "busybox:1.36"}]
---
apiVersion: extensions/v1beta1
kind: Ingress
metadata: {name: i}
spec:
  backend: {serviceName: web, servicePort: 80}
---
apiVersion: autoscaling/v2beta2
kind: HorizontalPodAutoscaler
metadata: {name: h}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
  maxReplicas: 4
---
apiVersion: autoscaling/v2beta1
kind: HorizontalPodAutoscaler
metadata: {name: h1}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
  maxReplicas: 4
  metrics:
  - type: Resource
    resource: {name: cpu, targetAverageUtilization: 70}
---
apiVersion: batch/v1beta1
kind: CronJob
metadata: {name: c}
spec:
  schedule: "@daily"
  jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: c, image: x}]}}}}
---
apiVersion: policy/v1beta1
kind: PodDisruptionBudget
metadata: {name: p}
spec: {maxUnavailable: 1, selector: {}}
---
apiVersion: admissionregistration.k8s.io/v1beta1
kind: ValidatingWebhookConfiguration
metadata: {name: v}
webhooks:
- name: v.example.com
  clientConfig: {url: "https://v.example.com/"}
---
apiVersion: certificates.k8s.io/v1beta1
kind: CertificateSigningRequest
metadata: {name: csr}
spec: {request: Zm9v, usages: [client auth]}
---
apiVersion: events.k8s.io/v1beta1
kind: Event
metadata: {name: e}
eventTime: null
---
apiVersion: flowcontrol.apiserver.k8s.io/v1beta3
kind: PriorityLevelConfiguration
metadata: {name: plc}
spec: {type: Limited, limited: {nominalConcurrencyShares: 0, limitResponse: {type: Reject}}}
