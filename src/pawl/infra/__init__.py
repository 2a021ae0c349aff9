"""Support for infrastructure as code: Terraform, AWS and Git."""
