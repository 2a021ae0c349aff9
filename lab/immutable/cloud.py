"""The background process that emulates AWS for one lab: `python -m lab.immutable.cloud LAB`.

It listens only on loopback and keeps its state in memory. `tools/lab down` stops it.
"""

from __future__ import annotations

import json
import logging
import os
import sys
import threading
import time
from typing import Any

import boto3
from moto.core.models import DEFAULT_ACCOUNT_ID
from moto.ec2.models import ec2_backends
from moto.elb.models import elb_backends
from moto.moto_server.werkzeug_app import DomainDispatcherApplication, create_backend_app
from werkzeug.serving import make_server

from lab.cluster import Lab
from lab.immutable import moto_patches, plugin
from lab.immutable.account import REGION, Account
from lab.immutable.elb import Elb
from lab.immutable.instances import Instances
from lab.immutable.provider import Provider
from lab.labs import open_lab
from lab.spec import LabSpec
from lab.store import write


def serve(lab: Lab) -> None:
    """Serve the AWS API and the Terraform provider until the process is killed."""
    moto_patches.apply()
    moto, lock = DomainDispatcherApplication(create_backend_app), threading.Lock()
    ec2: Any = ec2_backends[DEFAULT_ACCOUNT_ID][REGION]
    balancers: Any = elb_backends[DEFAULT_ACCOUNT_ID][REGION]

    def update() -> None:
        for instance in ec2.all_instances():
            instances.update(instance)
        for balancer in balancers.load_balancers.values():
            elb.update({i: ec2.get_instance(i).private_ip for i in balancer.instance_ids})

    def handle(environ: Any, start_response: Any) -> Any:
        with lock:  # so that no client sees an instance before it has its lab address
            response = list(moto(environ, start_response))
            update()
        return response

    server = make_server("127.0.0.1", 0, handle, threaded=True)
    environment = {
        "AWS_ENDPOINT_URL": f"http://127.0.0.1:{server.server_port}",
        "AWS_ACCESS_KEY_ID": "lab",
        "AWS_SECRET_ACCESS_KEY": "lab",
        "AWS_DEFAULT_REGION": REGION,
    }
    os.environ.update(environment)
    elb = Elb(lab.machine("lb"))
    instances = Instances(lab, elb)
    balancers.describe_instance_health = lambda *_: elb.instance_states()
    threading.Thread(target=server.serve_forever, daemon=True).start()
    _provider, environment["TF_REATTACH_PROVIDERS"] = plugin.serve(Provider().methods())
    account = Account(lab.dir)
    write(account.module / "cluster.auto.tfvars.json", json.dumps(_create_network(lab.spec)))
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
