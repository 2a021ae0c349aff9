"""Test the write access that kOps needs, with calls that change nothing.

kOps's preview only reads, and an update retries a denied call for ten minutes. kOps gets pawl's
credentials, so pawl makes the calls itself.
"""

from collections.abc import AsyncIterator, Mapping
from contextlib import suppress
from itertools import product

from pawl.core.model.errors import PawlError
from pawl.core.model.settings.kops import KopsConfig
from pawl.infra.aws.api import Aws, is_denied


async def template_denials(
    aws: Aws, asg: str, environment: Mapping[str, str]
) -> AsyncIterator[str]:
    """Yield a denial if kOps cannot update the launch template that is named after a group."""
    if environment.get("KOPS_AWS_ROLE_ARN"):  # kOps assumes this role for EC2.
        return
    arguments = {"LaunchTemplateName": asg, "LaunchTemplateData": {"UserData": ""}, "DryRun": True}
    if await is_denied(aws("ec2", "create_launch_template_version", **arguments)):
        yield f"update the launch template {asg}. kOps needs ec2:CreateLaunchTemplateVersion."


async def store_denials(
    aws: Aws, config: KopsConfig, environment: Mapping[str, str]
) -> AsyncIterator[str]:
    """Yield a denial if kOps cannot write to its state store in S3."""
    store = config.state_store or environment.get("KOPS_STATE_STORE", "")
    if not store.startswith("s3://") or environment.get("S3_ENDPOINT"):  # It is not in AWS.
        return
    bucket, _, prefix = store.removeprefix("s3://").partition("/")
    key = f"{prefix.strip('/')}/{config.cluster}/config".lstrip("/")
    # A bucket policy can require these headers, which kOps adds depending on the bucket's settings
    # (util/pkg/vfs/s3fs.go).
    acl = environment.get("KOPS_STATE_S3_ACL", "").strip() or "bucket-owner-full-control"
    encryptions: list[dict[str, str]] = [{}, {"ServerSideEncryption": "AES256"}]
    acls: list[dict[str, str]] = [{}, {"ACL": acl}]
    for encryption, ownership in product(encryptions, acls):
        if not await is_denied(_upload_nothing(aws, bucket, key, encryption | ownership)):
            return
    yield f"write to the state store {store}. kOps needs s3:PutObject."


async def _upload_nothing(aws: Aws, bucket: str, key: str, headers: Mapping[str, str]) -> None:
    """Begin and abort a multipart upload. It needs s3:PutObject, but only its completion would
    change the object (Amazon S3 User Guide, "Multipart upload API and permissions")."""
    upload = await aws("s3", "create_multipart_upload", Bucket=bucket, Key=key, **headers)
    with suppress(PawlError):  # An upload without parts stores nothing.
        await aws(
            "s3", "abort_multipart_upload", Bucket=bucket, Key=key, UploadId=upload["UploadId"]
        )
