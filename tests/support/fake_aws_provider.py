"""A fake AWS provider that lets the real Terraform core plan and apply without a cloud account.

Run `python -m support.fake_aws_provider` to print TF_REATTACH_PROVIDERS=... and serve until
terminated.

TYPES lists each resource type's attributes and marks those that force replacement, following the
AWS provider's documentation ("Forces new resource"). Computed values are random.

Environment variables inject faults. $DRIFT is a JSON file that overrides attributes on read.
Creating a resource of the type in $HANGS blocks forever, and creating one of the type in $FAILS
fails.
"""

import json
import os
import secrets
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import grpc
import msgspec

from lab.immutable import plugin
from lab.immutable.plugin import LIST, STRINGS, dump, load, message, schema

PLUGGED = ["list", ["object", {"network_interface_id": "string"}]]
INLINE = ["list", ["object", {"device_name": "string", "volume_size": "number"}]]

# Attribute -> flags: r(equired), o(ptional), c(omputed), f(orces replacement). Attributes that are
# not strings also give their type.
TYPES: dict[str, dict[str, str | tuple[str, Any]]] = {
    "aws_instance": {
        "id": "c",
        "ami": "rf",
        "instance_type": "r",
        "user_data": "of",
        "availability_zone": "ocf",
        "subnet_id": "ocf",
        "private_ip": "ocf",
        "tags": ("o", STRINGS),
        "vpc_security_group_ids": ("o", LIST),
        "primary_network_interface": ("of", PLUGGED),
        "ebs_block_device": ("of", INLINE),
        "launch_template": ("of", STRINGS),
    },
    "aws_ebs_volume": {
        "id": "c",
        "availability_zone": "rf",
        "size": ("o", "number"),
        "snapshot_id": "of",
        "tags": ("o", STRINGS),
    },
    "aws_volume_attachment": {
        "id": "c", "device_name": "rf", "volume_id": "rf", "instance_id": "rf",
    },
    "aws_network_interface": {
        "id": "c", "subnet_id": "rf", "private_ip": "ocf", "tags": ("o", STRINGS),
        "security_groups": ("o", LIST),
    },
    "aws_lb_target_group": {"id": "c", "arn": "c", "name": "rf", "port": ("of", "number")},
    "aws_lb_target_group_attachment": {"id": "c", "target_group_arn": "rf", "target_id": "rf"},
    "aws_route53_record": {
        "id": "c", "name": "rf", "records": ("r", LIST), "allow_overwrite": ("o", "bool"),
    },
    "aws_secretsmanager_secret": {"id": "c", "name": "rf"},
    "aws_subnet": {"id": "c", "cidr_block": "rf", "availability_zone": "ocf"},
    "aws_ec2_instance_state": {"id": "c", "instance_id": "rf", "state": "r"},
    "aws_security_group": {"id": "c", "name": "rf"},
    "aws_vpc_security_group_ingress_rule": {
        "id": "c", "security_group_id": "rf", "from_port": ("o", "number"), "cidr_ipv4": "o",
    },
    "aws_network_acl_rule": {"id": "c", "network_acl_id": "rf", "rule_action": "rf"},
    "aws_kms_key": {"id": "c", "is_enabled": ("o", "bool"), "description": "o"},
    "aws_eip": {"id": "c", "instance": "oc"},
    "aws_eip_association": {"id": "c", "allocation_id": "rf", "instance_id": "rf"},
    "aws_lb": {"id": "c", "name": "rf"},
    "aws_ssm_association": {"id": "c", "name": "rf", "targets": ("o", LIST)},
    "aws_autoscaling_group": {
        "id": "c", "name": "rf", "desired_capacity": ("o", "number"), "max_size": ("r", "number"),
        "max_instance_lifetime": ("o", "number"), "vpc_zone_identifier": ("o", LIST),
        "launch_template": ("o", STRINGS), "instance_refresh": ("o", LIST),
    },
    "aws_launch_template": {"id": "c", "name": "of", "user_data": "r", "latest_version": "cu"},
    "aws_autoscaling_schedule": {"id": "c", "autoscaling_group_name": "rf"},
    "aws_network_interface_attachment": {
        "id": "c", "network_interface_id": "rf", "instance_id": "rf",
    },
    "aws_s3_object": {"id": "c", "bucket": "of", "key": "rf", "content": "r"},
    "aws_s3_bucket": {"id": "c", "bucket": "rf"},
}  # fmt: skip


def get_schema(_: dict[int, Any]) -> bytes:
    return message(
        (1, schema({"region": "o"})),
        *((2, message((1, name), (2, schema(a)))) for name, a in TYPES.items()),
        (3, message((1, "aws_lambda_invocation"), (2, schema({"input": "r"})))),
        (3, message((1, "aws_iam_policy_document"), (2, schema({"policy_id": "r", "json": "c"})))),
        (
            11,
            message((1, "aws_ec2_stop_instance"), (2, message((1, schema({"instance_id": "r"}))))),
        ),
    )


def apply(request: dict[int, Any]) -> bytes:
    resource_type, new = request[1].decode(), load(request.get(3))
    while new is not None and os.environ.get("HANGS") == resource_type:
        os.environ["HUNG"] = resource_type
        time.sleep(0.05)
    if new is not None and os.environ.get("FAILS") == resource_type:
        diagnostic = message((1, 1), (2, "InsufficientInstanceCapacity"))
        return message((1, dump(load(request.get(2)))), (3, diagnostic), (4, True))
    if new is not None:
        for name, value in new.items():
            if isinstance(value, msgspec.msgpack.Ext):
                new[name] = f"{resource_type.split('_')[1][:3]}-{secrets.token_hex(6)}"
    return message((1, dump(new)), (4, True))


def read(request: dict[int, Any]) -> bytes:
    """Return a resource's state with $DRIFT applied, e.g. {"aws_instance": {"instance_type":
    "x"}}."""
    state = load(request.get(2))
    file = os.environ.get("DRIFT", "")
    drift = json.loads(Path(file).read_text()) if file and Path(file).exists() else {}
    if state is not None:
        state.update(drift.get(request[1].decode(), {}))
    return message((1, dump(state)))


def read_data_source(request: dict[int, Any]) -> bytes:
    """Return a data source's arguments. A policy document's `json` is its `policy_id`."""
    state = load(request[2])
    if "json" in state:
        state["json"] = state["policy_id"]
    return message((1, dump(state)))


METHODS = plugin.methods(TYPES) | {
    "GetSchema": get_schema,
    "ValidateActionConfig": lambda _: b"",
    "PlanAction": lambda _: b"",
    "ReadResource": read,
    "ApplyResourceChange": apply,
    "ImportResourceState": lambda r: message(
        (1, message((1, r[1]), (2, dump(dict.fromkeys(TYPES[r[1].decode()], r[2].decode())))))
    ),
    "ValidateDataSourceConfig": lambda _: b"",
    "ReadDataSource": read_data_source,
}


def serve(
    methods: Mapping[str, Callable[[dict[int, Any]], bytes]] = METHODS,
) -> tuple[grpc.Server, str]:
    """Start the provider on a free loopback port. Return the server and TF_REATTACH_PROVIDERS."""
    return plugin.serve(methods)


if __name__ == "__main__":
    running, where = serve()
    print(f"TF_REATTACH_PROVIDERS={where}", flush=True)
    running.wait_for_termination()
