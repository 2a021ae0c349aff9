# In 1.22 and later, no request matches the rule, so the policy is not enforced.
# exit: 1
# expect: 13 warning webhook-rule-removed ValidatingWebhookConfiguration only-our-hosts
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: only-our-hosts}
webhooks:
- name: hosts.example.com
  admissionReviewVersions: [v1]
  sideEffects: None
  clientConfig: {service: {name: h, namespace: kube-system}}
  rules:
  - {apiGroups: [extensions, networking.k8s.io], apiVersions: [v1beta1], operations: [CREATE, UPDATE], resources: [ingresses]}
