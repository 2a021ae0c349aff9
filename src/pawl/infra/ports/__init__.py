"""The interfaces to Terraform configurations and Git repositories."""
