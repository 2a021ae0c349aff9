"""The inventory of Kubernetes API clients and add-ons, and their compatibility with an upgrade.

`facts` defines the data read from the cluster, `assemble` builds the client list, `compat` checks
add-ons against each minor-version upgrade, `inventory_checks` produces findings, and `render`
formats the report. See docs/how-to/inventory.md.
"""
