"""Parse Terraform and OpenTofu JSON plans and decide whether pawl may apply them.

This package does no I/O. `infra/terraform_cli` runs the commands.
"""
