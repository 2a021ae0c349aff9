"""A substitute for Terraform's AWS provider, for the resource types in the lab's module.

It needs no download, and has none of the real provider's delays. It uses the same attribute
names and replacement rules, and calls the AWS API. It refreshes only instances and groups.
"""

from collections.abc import Callable
from typing import Any

import boto3

from lab.immutable import plugin
from lab.immutable.plugin import LIST, STRINGS, Attributes, dump, load, message

State = dict[str, Any]
_NUMBER = ("r", "number")
TYPES: dict[str, Attributes] = {
    "aws_s3_object": {"id": "c", "bucket": "rf", "key": "rf", "content": "r"},
    "aws_network_interface": {
        "id": "c", "subnet_id": "rf", "private_ips": ("rf", LIST), "private_ip": "c",
    },
    "aws_ebs_volume": {"id": "c", "availability_zone": "rf", "size": ("rf", "number")},
    "aws_instance": {
        "id": "c", "ami": "rf", "instance_type": "rf", "subnet_id": "rf", "private_ip": "c",
        "tags": ("of", STRINGS), "user_data": "of", "user_data_replace_on_change": ("of", "bool"),
    },
    "aws_volume_attachment": {
        "id": "c", "device_name": "rf", "volume_id": "rf", "instance_id": "rf",
    },
    "aws_network_interface_attachment": {
        "id": "c", "device_index": ("rf", "number"), "network_interface_id": "rf",
        "instance_id": "rf",
    },
    "aws_launch_template": {
        "id": "c", "name": "rf", "image_id": "r", "instance_type": "r", "user_data": "r",
        "latest_version": ("cu", "number"),
    },
    "aws_autoscaling_group": {
        "id": "c", "name": "rf", "min_size": _NUMBER, "max_size": _NUMBER,
        "desired_capacity": _NUMBER, "vpc_zone_identifier": ("rf", LIST),
        "load_balancers": ("of", LIST),
        "launch_template": ("o", ["list", ["object", {"id": "string", "version": "string"}]]),
    },
}  # fmt: skip
_SIZES = {"min_size": "MinSize", "max_size": "MaxSize", "desired_capacity": "DesiredCapacity"}


class Provider:
    """Manages resources in the AWS account that the environment variables select."""

    def __init__(self) -> None:
        self._ec2, self._s3, self._scaling = map(boto3.client, ("ec2", "s3", "autoscaling"))

    def methods(self) -> dict[str, Callable[[dict[int, Any]], bytes]]:
        """Return the argument for `plugin.serve`."""
        return plugin.methods(TYPES) | {
            "ReadResource": lambda r: message((1, dump(self._read(r[1].decode(), load(r[2]))))),
            "ApplyResourceChange": self._apply,
        }

    def _apply(self, request: dict[int, Any]) -> bytes:
        kind, old, new = request[1].decode(), load(request.get(2)), load(request.get(3))
        if new is None:
            self._delete(kind, old)
        elif kind == "aws_launch_template":
            new |= self._put_template(new, exists=old is not None)
        elif kind == "aws_autoscaling_group":
            new |= self._put_group(new, exists=old is not None)
        else:
            new = self._read(kind, new | {"id": self._create(kind, new)})
        return message((1, dump(new)), (4, True))

    def _read(self, kind: str, state: State) -> State | None:
        if kind == "aws_instance":
            found = self._ec2.describe_instances(InstanceIds=[state["id"]])
            instance = found["Reservations"][0]["Instances"][0]
            if instance["State"]["Name"] == "terminated":
                return None
            return state | {"private_ip": instance["PrivateIpAddress"]}
        if kind == "aws_network_interface":
            return state | {"private_ip": state["private_ips"][0]}
        if kind == "aws_autoscaling_group":
            found = self._scaling.describe_auto_scaling_groups(AutoScalingGroupNames=[state["id"]])
            group = found["AutoScalingGroups"][0]
            state["launch_template"][0]["version"] = group["LaunchTemplate"]["Version"]
            return state | {name: group[key] for name, key in _SIZES.items()}
        return state

    def _create(self, kind: str, new: State) -> Any:
        """Create a resource, or overwrite an S3 object, and return its ID."""
        match kind:
            case "aws_s3_object":
                self._s3.put_object(Bucket=new["bucket"], Key=new["key"], Body=new["content"])
                return new["key"]
            case "aws_network_interface":
                return self._ec2.create_network_interface(
                    SubnetId=new["subnet_id"], PrivateIpAddress=new["private_ips"][0]
                )["NetworkInterface"]["NetworkInterfaceId"]
            case "aws_ebs_volume":
                zone = new["availability_zone"]
                return self._ec2.create_volume(AvailabilityZone=zone, Size=new["size"])["VolumeId"]
            case "aws_instance":
                tags = [{"Key": key, "Value": value} for key, value in new["tags"].items()]
                return self._ec2.run_instances(
                    ImageId=new["ami"],
                    InstanceType=new["instance_type"],
                    SubnetId=new["subnet_id"],
                    UserData=new["user_data"],
                    TagSpecifications=[{"ResourceType": "instance", "Tags": tags}],
                    MinCount=1,
                    MaxCount=1,
                )["Instances"][0]["InstanceId"]
            case "aws_volume_attachment":
                self._ec2.attach_volume(**_volume_attachment(new))
                return new["instance_id"].replace("i-", "vai-")
            case _:
                return self._ec2.attach_network_interface(
                    DeviceIndex=new["device_index"],
                    InstanceId=new["instance_id"],
                    NetworkInterfaceId=new["network_interface_id"],
                )["AttachmentId"]

    def _put_template(self, new: State, *, exists: bool) -> State:
        data = {
            "ImageId": new["image_id"],
            "InstanceType": new["instance_type"],
            "UserData": new["user_data"],
        }
        arguments = {"LaunchTemplateName": new["name"], "LaunchTemplateData": data}
        if exists:
            created = self._ec2.create_launch_template_version(**arguments)
            return {"latest_version": created["LaunchTemplateVersion"]["VersionNumber"]}
        created = self._ec2.create_launch_template(**arguments)
        return {"id": created["LaunchTemplate"]["LaunchTemplateId"], "latest_version": 1}

    def _put_group(self, new: State, *, exists: bool) -> State:
        (template,) = new["launch_template"]
        arguments = {
            "AutoScalingGroupName": new["name"],
            "LaunchTemplate": {"LaunchTemplateId": template["id"], "Version": template["version"]},
            "VPCZoneIdentifier": ",".join(new["vpc_zone_identifier"]),
            **{key: new[name] for name, key in _SIZES.items()},
        }
        if exists:
            self._scaling.update_auto_scaling_group(**arguments)
        else:
            arguments["LoadBalancerNames"] = new["load_balancers"]
            self._scaling.create_auto_scaling_group(**arguments)
        return {"id": new["name"]}

    def _delete(self, kind: str, old: State) -> None:
        match kind:
            case "aws_instance":
                self._ec2.terminate_instances(InstanceIds=[old["id"]])
            case "aws_volume_attachment":
                self._ec2.detach_volume(**_volume_attachment(old))
            case "aws_network_interface_attachment":
                self._ec2.detach_network_interface(AttachmentId=old["id"])
            case _:
                raise NotImplementedError(f"the lab cannot delete {kind}; run `tools/lab down`")


def _volume_attachment(state: State) -> State:
    return {
        "Device": state["device_name"],
        "InstanceId": state["instance_id"],
        "VolumeId": state["volume_id"],
    }
