# The documentation site. `make docs` builds it into site/, and `make test-cluster` checks that it builds.
site_name: pawl
site_description: Upgrade self-hosted Kubernetes clusters on VMs, one verified step at a time
strict: true
validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn
theme:
  name: material
  font: false # the site must work without internet access
  logo: images/logo.svg
  favicon: images/logo.svg
  features:
    - content.code.copy
    - navigation.footer
    - navigation.sections
    - navigation.tabs
    - search.highlight
    - search.suggest
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      primary: black
      toggle: { icon: material/weather-night, name: Switch to dark mode }
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      primary: black
      toggle: { icon: material/weather-sunny, name: Switch to light mode }
markdown_extensions:
  - pymdownx.highlight
  - pymdownx.superfences
  - toc:
      permalink: true
      toc_depth: 3
      # Generate the same anchors as GitHub, so that links work in both places.
      slugify: !!python/object/apply:pymdownx.slugs.slugify { kwds: { case: lower } }
nav:
  - Home: index.md
  - Tutorials:
      - tutorials/simulated-upgrade.md
      - tutorials/first-upgrade.md
      - tutorials/local-cluster.md
  - How-to guides:
      - Set up:
          - how-to/install.md
          - how-to/connect.md
          - how-to/without-ssh.md
          - how-to/changing-workers.md
          - how-to/load-balancers.md
          - how-to/kubespray.md
          - how-to/systemd-units.md
          - how-to/air-gap.md
          - how-to/uninstall.md
      - Prepare:
          - how-to/status.md
          - how-to/release-data.md
          - how-to/release-notes.md
          - how-to/lint.md
          - how-to/scan.md
          - how-to/inventory.md
          - how-to/notifications.md
      - Upgrade:
          - how-to/rehearse.md
          - how-to/run.md
          - how-to/concurrency.md
          - how-to/machine-groups.md
          - how-to/containerd.md
          - how-to/add-ons.md
          - how-to/node-maintenance.md
          - how-to/replicated-storage.md
          - how-to/maintenance-windows.md
          - how-to/metric-checks.md
          - how-to/web-ui.md
      - Recover:
          - how-to/troubleshooting.md
          - how-to/blocked-drains.md
          - how-to/application-health.md
          - how-to/rollback.md
          - how-to/repair.md
          - how-to/restore-etcd.md
      - Automate:
          - how-to/gitops.md
          - how-to/terraform.md
          - how-to/aws.md
          - how-to/aws-trial.md
          - how-to/cloudformation.md
          - how-to/kops.md
          - how-to/group-commands.md
          - how-to/many-clusters.md
  - Reference:
      - reference/support.md
      - reference/terraform.md
      - reference/commands.md
      - reference/configuration.md
      - reference/input-files.md
      - reference/findings.md
      - reference/report.md
      - reference/kubeconfig.md
      - reference/proxies.md
      - reference/artifacts.md
      - reference/python.md
  - Explanation:
      - explanation/concepts.md
      - explanation/planning.md
      - explanation/kubeadm.md
      - explanation/drains.md
      - explanation/pod-network.md
      - explanation/safety.md
      - explanation/security.md
      - explanation/comparison.md
  - Project:
      - project/benchmarks.md
      - project/limitations.md
      - project/lab.md
      - project/fault-campaign.md
      - project/extending.md
