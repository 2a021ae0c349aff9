"""The `immutable` lab layout: machines that Terraform and Auto Scaling groups create.

The layout follows getamis/vishwakarma. A background process (cloud.py) serves the AWS API with
moto, and runs a lab machine for each EC2 instance. OpenTofu applies the module in module/.
"""
