"""AWS adapters for API server load balancers and Auto Scaling groups.

boto3 is installed with the `aws` extra and is imported on the first AWS call.
"""
