# Every API server rejects these objects, because a group without a dot cannot have custom resources.
# excludes: custom resource
# exit: 2
# expect: 14 blocker api-unknown Ingress a
# expect: 18 blocker api-unknown Ingress b
# expect: 22 blocker api-unknown deployment c
# expect: 26 blocker api-unknown Deployment d
# expect: 30 blocker api-unknown CronJob e
# expect: 34 blocker api-unknown ScheduledJob f
# expect: 38 blocker api-unknown ThirdPartyResource g
# expect: 42 blocker api-unknown PetSet h
# expect: 46 blocker api-removed CronJob i
# expect: 50 blocker api-unknown ReplicationController j
apiVersion: extensions/v1
kind: Ingress
metadata: {name: a}
---
apiVersion: networking/v1
kind: Ingress
metadata: {name: b}
---
apiVersion: apps/v1
kind: deployment
metadata: {name: c}
---
apiVersion: v1
kind: Deployment
metadata: {name: d}
---
apiVersion: apps/v1
kind: CronJob
metadata: {name: e}
---
apiVersion: batch/v2alpha1
kind: ScheduledJob
metadata: {name: f}
---
apiVersion: extensions/v1beta1
kind: ThirdPartyResource
metadata: {name: g}
---
apiVersion: apps/v1alpha1
kind: PetSet
metadata: {name: h}
---
apiVersion: batch/v2alpha1
kind: CronJob
metadata: {name: i}
---
apiVersion: v1beta3
kind: ReplicationController
metadata: {name: j}
