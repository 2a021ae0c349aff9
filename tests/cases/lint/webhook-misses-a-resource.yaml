# Each resource is checked separately, and a wildcard matches all served APIs. The last four are valid.
# exit: 1
# contains: silently stops calling it for these resources
# expect: 18 warning webhook-rule-removed ValidatingWebhookConfiguration beside
# expect: 26 warning webhook-rule-removed ValidatingWebhookConfiguration in-one
# expect: 34 warning webhook-rule-removed ValidatingWebhookConfiguration any-version
# expect: 42 warning webhook-rule-removed ValidatingWebhookConfiguration any-group
# expect: 50 warning webhook-rule-removed ValidatingWebhookConfiguration any-resource
# expect: 55 warning webhook-rule-removed ValidatingAdmissionPolicyBinding narrow
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: beside}
webhooks:
- name: w
  rules:
  - {apiGroups: [""], apiVersions: [v1], resources: [pods]}
  - {apiGroups: [networking.k8s.io], apiVersions: [v1beta1], resources: [ingresses]}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: in-one}
webhooks:
- name: w
  rules:
  - {apiGroups: ["", extensions], apiVersions: [v1, v1beta1], resources: [pods, ingresses]}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: any-version}
webhooks:
- name: w
  rules:
  - {apiGroups: [extensions], apiVersions: ["*"], resources: [ingresses]}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: any-group}
webhooks:
- name: w
  rules:
  - {apiGroups: ["*"], apiVersions: [v1beta1], resources: [cronjobs]}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: any-resource}
webhooks:
- name: w
  rules:
  - {apiGroups: [extensions], apiVersions: [v1beta1], resources: ["*"]}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: narrow}
spec: {policyName: p, validationActions: [Deny], matchResources: {resourceRules: [{apiGroups: [batch], apiVersions: [v1beta1], resources: [cronjobs]}]}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: both}
webhooks:
- name: w
  rules:
  - {apiGroups: [extensions], apiVersions: [v1beta1], resources: [ingresses]}
  - {apiGroups: [networking.k8s.io], apiVersions: [v1], resources: [ingresses]}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: all}
webhooks:
- name: w
  rules:
  - {apiGroups: ["*"], apiVersions: ["*"], resources: ["*"]}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: nothing-gets-past}
webhooks:
- name: w
  rules:
  - {apiGroups: ["", policy], apiVersions: ["*"], resources: [pods, podsecuritypolicies]}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: custom}
webhooks:
- name: w
  rules:
  - {apiGroups: [example.com], apiVersions: [v1beta1], resources: [ingresses]}
