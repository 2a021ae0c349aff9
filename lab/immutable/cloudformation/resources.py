"""Creates, updates and deletes the resources of a stack in moto."""

import secrets
from base64 import b64decode
from dataclasses import dataclass, field
from typing import Any

import boto3

Properties = dict[str, Any]
GROUP = "AWS::AutoScaling::AutoScalingGroup"
LAUNCH_TEMPLATE = "AWS::EC2::LaunchTemplate"
LAUNCH_CONFIGURATION = "AWS::AutoScaling::LaunchConfiguration"


@dataclass
class Resource:
    """A resource of a stack, with the evaluated properties of its last update."""

    kind: str
    id: str
    properties: Properties
    attributes: dict[str, str] = field(default_factory=dict)


class Resources:
    """The resources of one region. Types without a method here, such as routes, only get an ID.
    Every load balancer has the DNS name `endpoint`."""

    def __init__(self, region: str, endpoint: str) -> None:
        session = boto3.Session("lab", "lab", region_name=region)
        services = ("ec2", "autoscaling", "elbv2")
        self._ec2, self._scaling, self._elb = map(session.client, services)
        self._endpoint = endpoint

    def create(self, stack: str, logical_id: str, kind: str, given: Properties) -> Resource:
        name = f"{stack}-{logical_id}-{secrets.token_hex(3)}"
        resource = Resource(kind, name, given)
        match kind:
            case "AWS::EC2::VPC":
                resource.id = self._ec2.create_vpc(CidrBlock=given["CidrBlock"])["Vpc"]["VpcId"]
            case "AWS::EC2::Subnet":
                arguments = _only(given, "VpcId", "CidrBlock", "AvailabilityZone")
                resource.id = self._ec2.create_subnet(**arguments)["Subnet"]["SubnetId"]
            case "AWS::EC2::SecurityGroup":
                resource.id = self._ec2.create_security_group(
                    GroupName=name, Description=given["GroupDescription"], VpcId=given["VpcId"]
                )["GroupId"]
            case "AWS::EC2::Instance":
                self._run_instance(resource)
            case "AWS::EC2::LaunchTemplate":
                created = self._ec2.create_launch_template(
                    LaunchTemplateName=name, LaunchTemplateData=given["LaunchTemplateData"]
                )
                resource.id = created["LaunchTemplate"]["LaunchTemplateId"]
                resource.attributes = {"LatestVersionNumber": "1", "DefaultVersionNumber": "1"}
            case "AWS::AutoScaling::LaunchConfiguration":
                self._scaling.create_launch_configuration(LaunchConfigurationName=name, **given)
            case "AWS::AutoScaling::AutoScalingGroup":
                own = {"stack-name": stack, "logical-id": logical_id}
                tags = [{"Key": f"aws:cloudformation:{k}", "Value": v} for k, v in own.items()]
                self._scaling.create_auto_scaling_group(
                    AutoScalingGroupName=name,
                    Tags=[*tags, *given.get("Tags", ())],
                    VPCZoneIdentifier=",".join(given["VPCZoneIdentifier"]),
                    **{"DesiredCapacity": int(given["MinSize"]), **_group_settings(given)},
                    **_only(given, "TargetGroupARNs"),
                )
            case _ if kind.startswith("AWS::ElasticLoadBalancingV2::"):
                self._create_balancer_part(resource)
        return resource

    def update(self, resource: Resource, given: Properties) -> None:
        """Update a resource without replacing it."""
        if resource.kind == LAUNCH_TEMPLATE:
            created = self._ec2.create_launch_template_version(
                LaunchTemplateId=resource.id, LaunchTemplateData=given["LaunchTemplateData"]
            )
            number = created["LaunchTemplateVersion"]["VersionNumber"]
            resource.attributes["LatestVersionNumber"] = str(number)
        elif resource.kind == GROUP:
            # The template's sizes replace the live ones, even if they have not changed (User Guide,
            # "UpdatePolicy attribute", and aws/aws-cdk#5507).
            settings = _group_settings(given)
            self._scaling.update_auto_scaling_group(AutoScalingGroupName=resource.id, **settings)
        resource.properties = given

    def delete(self, resource: Resource) -> None:
        match resource.kind.rpartition("::")[2]:
            case "VPC":
                self._ec2.delete_vpc(VpcId=resource.id)
            case "Subnet":
                self._ec2.delete_subnet(SubnetId=resource.id)
            case "SecurityGroup":
                self._ec2.delete_security_group(GroupId=resource.id)
            case "Instance":
                self._ec2.terminate_instances(InstanceIds=[resource.id])
            case "LaunchTemplate":
                self._ec2.delete_launch_template(LaunchTemplateId=resource.id)
            case "LaunchConfiguration":
                self._scaling.delete_launch_configuration(LaunchConfigurationName=resource.id)
            case "AutoScalingGroup":
                group = {"AutoScalingGroupName": resource.id}
                self._scaling.update_auto_scaling_group(**group, MinSize=0, DesiredCapacity=0)
                self._scaling.delete_auto_scaling_group(**group, ForceDelete=True)
            case "LoadBalancer":
                self._elb.delete_load_balancer(LoadBalancerArn=resource.id)
            case "TargetGroup":
                self._elb.delete_target_group(TargetGroupArn=resource.id)
            case "Listener":
                self._elb.delete_listener(ListenerArn=resource.id)

    def _run_instance(self, resource: Resource) -> None:
        arguments = _only(resource.properties, "ImageId", "InstanceType", "SubnetId")
        # Unlike CloudFormation, boto3 encodes the user data itself.
        user_data = b64decode(resource.properties.get("UserData", "")).decode()
        launched = self._ec2.run_instances(MinCount=1, MaxCount=1, UserData=user_data, **arguments)
        (instance,) = launched["Instances"]
        resource.id = instance["InstanceId"]
        resource.attributes["PrivateIp"] = instance["PrivateIpAddress"]

    def _create_balancer_part(self, resource: Resource) -> None:
        given, name = dict(resource.properties), resource.id[-32:].strip("-")
        if resource.kind.endswith("::LoadBalancer"):
            created = self._elb.create_load_balancer(Name=name, **_only(given, "Type", "Subnets"))
            resource.id = created["LoadBalancers"][0]["LoadBalancerArn"]
            resource.attributes["DNSName"] = self._endpoint
        elif resource.kind.endswith("::TargetGroup"):
            attributes = given.pop("TargetGroupAttributes")
            created = self._elb.create_target_group(Name=name, **given)
            resource.id = created["TargetGroups"][0]["TargetGroupArn"]
            self._elb.modify_target_group_attributes(
                TargetGroupArn=resource.id, Attributes=attributes
            )
        else:
            resource.id = self._elb.create_listener(**given)["Listeners"][0]["ListenerArn"]


def _group_settings(given: Properties) -> Properties:
    sizes = _only(given, "MinSize", "MaxSize", "DesiredCapacity")
    template = _only(given, "LaunchTemplate", "MixedInstancesPolicy", "LaunchConfigurationName")
    return {name: int(size) for name, size in sizes.items()} | template


def _only(given: Properties, *names: str) -> Properties:
    return {name: given[name] for name in names if name in given}
