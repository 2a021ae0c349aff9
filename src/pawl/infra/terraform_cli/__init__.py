"""Runs Terraform or OpenTofu, and implements the machine group driver with it."""
