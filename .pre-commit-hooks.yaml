# For other repositories: `repo:` this one, `id: pawl-lint`, `args: [--kube-version, "1.37"]`.
- id: pawl-lint
  name: pawl lint (removed Kubernetes APIs)
  description: Finds removed APIs and fields in Kubernetes manifests for a target minor version.
  entry: pawl lint --fail-on blockers
  language: python
  language_version: python3.15
  types_or: [yaml, json]
  require_serial: true
