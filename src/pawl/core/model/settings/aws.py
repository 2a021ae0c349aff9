"""The section `aws` of pawl.yaml."""

from pawl.core.model.settings.section import Section


class AwsConfig(Section, frozen=True, kw_only=True):
    """AWS resources of the cluster. Credentials are not configured here: pawl uses the standard AWS
    credential chain (AWS_PROFILE, an assumed role, the instance profile). See
    docs/how-to/aws.md."""

    region: str = ""
    """AWS region, such as eu-central-1. Defaults to the region in your AWS configuration."""
