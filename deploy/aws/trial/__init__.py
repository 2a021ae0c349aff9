"""Try pawl in your own AWS account: `python -m deploy.aws.trial` (docs/how-to/aws-trial.md)."""
