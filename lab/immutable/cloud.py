"""The background process that emulates AWS for one lab: `python -m lab.immutable.cloud LAB`.

It listens on loopback, and for a cloud controller manager also on the lab's bridge. It keeps its
state in memory. `tools/lab down` stops it.
"""

import json
import logging
import os
import re
import sys
import threading
import time
from collections.abc import Callable
from io import BytesIO
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl

import boto3
from moto.core.models import DEFAULT_ACCOUNT_ID
from moto.ec2.models import ec2_backends
from moto.ec2.models.amis import Ami
from moto.elb.models import elb_backends
from moto.elbv2.models import elbv2_backends
from moto.moto_server.werkzeug_app import DomainDispatcherApplication, create_backend_app
from werkzeug.serving import make_server

from lab.cluster import Lab
from lab.immutable import kops_patches, lifecycle_hooks, moto_patches, plugin, real_provider
from lab.immutable.account import REGION, Account
from lab.immutable.cloudformation import server as stack_server
from lab.immutable.cloudformation.api import CloudFormation
from lab.immutable.cloudformation.instances import StackInstances
from lab.immutable.elb import Elb
from lab.immutable.instances import Instances
from lab.immutable.kops_instances import KopsInstances
from lab.immutable.provider import Provider
from lab.labs import open_lab
from lab.spec import LabSpec
from lab.store import write

IMAGES = {
    "ami-00000001": ("075585003325", "Flatcar-stable-4152.2.0-hvm"),
    "ami-00000002": ("099720109477", "ubuntu/images/hvm-ssd/ubuntu-jammy-22.04-amd64-server-1"),
}
"""The owner and name of each machine image."""


def _instance_metadata(environ: Any, start_response: Any) -> list[bytes]:
    """Serve the identity document, which the cloud controller manager 1.31 reads and moto lacks."""
    exists = environ["PATH_INFO"] == "/latest/dynamic/instance-identity/document"
    start_response("200 OK" if exists else "404 Not Found", [])
    return [json.dumps({"region": REGION} if exists else {}).encode()]


def serve_api(
    after_request: Callable[[], None], lock: threading.Lock, log: Path, other_address: str = ""
) -> dict[str, str]:
    """Start moto in a thread, and return the environment variables for its clients.

    pawl's requests are appended to `log`. The lab itself uses another access key. moto listens on
    loopback, and on the same port of `other_address` if that is set.
    """
    moto_patches.apply()
    kops_patches.apply()
    lifecycle_hooks.apply()
    moto = DomainDispatcherApplication(create_backend_app)
    ec2: Any = ec2_backends[DEFAULT_ACCOUNT_ID][REGION]
    for image, (owner, name) in IMAGES.items():
        ec2.amis[image] = Ami(
            ec2, image, name=name, owner_id=owner, architecture="x86_64", public=True,
            virtualization_type="hvm", root_device_type="ebs",
        )  # fmt: skip

    def handle(environ: Any, start_response: Any) -> Any:
        if environ["PATH_INFO"].startswith("/latest/"):
            return _instance_metadata(environ, start_response)
        signed = re.search(r"=pawl/\d+/[^/]+/([^/]+)/", environ.get("HTTP_AUTHORIZATION", ""))
        with lock:  # so that no client sees an instance before it has its lab address
            if signed:
                body = environ["wsgi.input"].read(int(environ.get("CONTENT_LENGTH") or 0))
                environ["wsgi.input"] = BytesIO(body)
                call = {"Service": signed[1], **dict(parse_qsl(body.decode()))}
                with log.open("a") as file:
                    print(json.dumps(call), file=file)
            response = list(moto(environ, start_response))
            after_request()
        return response

    server = make_server("127.0.0.1", 0, handle, threaded=True)
    environment = {
        "AWS_ENDPOINT_URL": f"http://127.0.0.1:{server.server_port}",
        "AWS_ACCESS_KEY_ID": "pawl",
        "AWS_SECRET_ACCESS_KEY": "lab",
        "AWS_DEFAULT_REGION": REGION,
        "AWS_EC2_METADATA_DISABLED": "true",
    }
    os.environ.update(environment, AWS_ACCESS_KEY_ID="lab")
    threading.Thread(target=server.serve_forever, daemon=True).start()
    if other_address:
        other = make_server(other_address, server.server_port, handle, threaded=True)
        threading.Thread(target=other.serve_forever, daemon=True).start()
    return environment


def serve(lab: Lab) -> None:
    """Serve the AWS API and the Terraform provider until the process is killed."""
    account, lock, spec = Account(lab.dir), threading.Lock(), lab.spec
    ec2: Any = ec2_backends[DEFAULT_ACCOUNT_ID][REGION]
    balancers: Any = elb_backends[DEFAULT_ACCOUNT_ID][REGION]
    elbv2: Any = elbv2_backends[DEFAULT_ACCOUNT_ID][REGION]

    def is_api(group: Any) -> bool:
        """Return whether HAProxy serves a target group. kOps has another one for its controller."""
        return not spec.kops or int(group.port) == spec.api_port

    def target_health(arn: str, targets: Any, other: Any = elbv2.describe_target_health) -> Any:
        if is_api(elbv2.target_groups[arn]):
            return elb.target_health(spec.api_port)
        return other(arn, targets)

    def update() -> None:
        for interface in ec2.enis.values() if spec.root_module else ():
            instances.assign_member_address(interface)
        for instance in ec2.all_instances():
            instances.update(instance)
        registered = [i for b in balancers.load_balancers.values() for i in b.instance_ids]
        registered += [i for g in elbv2.target_groups.values() if is_api(g) for i in g.targets]
        elb.update({i: ec2.get_instance(i).private_ip for i in registered})

    bridge = str(spec.network.gateway) if spec.cloud_controller else ""
    environment = serve_api(update, lock, account.call_log, bridge)
    elb = Elb(lab.machine("lb"))
    kind = StackInstances if spec.cloudformation else KopsInstances if spec.kops else Instances
    instances = kind(lab, elb)
    balancers.describe_instance_health = lambda *_: elb.instance_states()
    elbv2.describe_target_health = target_health
    _provider, environment["TF_REATTACH_PROVIDERS"] = (
        plugin.listen(real_provider.RealProvider(real_provider.install(), account.module))
        if spec.real_provider
        else plugin.serve(Provider().methods())
    )
    if spec.cloudformation:
        environment |= stack_server.serve(CloudFormation(REGION, str(spec.network.load_balancer)))[
            1
        ]
    elif not (spec.root_module or spec.kops):
        write(account.module / "cluster.auto.tfvars.json", json.dumps(_create_network(spec)))
    write(account.environment_file, json.dumps(environment))
    while True:
        time.sleep(0.25)
        with lock:
            update()


def _create_network(lab: LabSpec) -> dict[str, Any]:
    """Create the resources that the Terraform module expects, and return its input variables."""
    ec2, elb, s3 = map(boto3.client, ("ec2", "elb", "s3"))
    zone, balancer, bucket = f"{REGION}a", f"{lab.name}-api", f"{lab.name}-boot"
    cidr = str(lab.network.hosts.supernet(new_prefix=16))
    vpc = ec2.create_vpc(CidrBlock=cidr)["Vpc"]["VpcId"]
    subnet = ec2.create_subnet(VpcId=vpc, CidrBlock=cidr, AvailabilityZone=zone)["Subnet"]
    s3.create_bucket(Bucket=bucket, CreateBucketConfiguration={"LocationConstraint": REGION})
    elb.create_load_balancer(
        LoadBalancerName=balancer,
        Listeners=[{"Protocol": "TCP", "LoadBalancerPort": 6443, "InstancePort": 6443}],
        Subnets=[subnet["SubnetId"]],
    )
    return {
        "name": lab.name,
        "bucket": bucket,
        "subnet": subnet["SubnetId"],
        "zone": zone,
        "load_balancer": balancer,
        "etcd_addresses": [str(lab.network.address("etcd", n)) for n in range(lab.etcd_members)],
        "control_planes": lab.control_planes,
        "workers": lab.workers,
    }


if __name__ == "__main__":
    logging.getLogger("werkzeug").setLevel(logging.WARNING)
    serve(open_lab(sys.argv[1]))
