"""Runs the real terraform-provider-aws for a lab, behind a proxy that shortens its schema.

Each Terraform command spends about 10 CPU-seconds on the schemas of more than 2,000 resource types.
The proxy lists only the types that the module mentions, and forwards the other calls unchanged.
"""

import json
import os
import re
import subprocess
from functools import cache
from pathlib import Path
from typing import Any

import grpc

from lab.immutable import plugin
from lab.machines.go_runtime import GOGC
from pawl.core.adapters.files import cache_home, flock

VERSION = "6.46.0"
_SCHEMA_MAPS = {"GetSchema": (2, 3, 8, 9, 11), "GetResourceIdentitySchemas": (1,)}
"""The fields of each response that map a type name to its schema, from tfplugin5.proto."""


def install() -> Path:
    """Return the provider's binary. The first call downloads 315 MB from conda-forge."""
    root = cache_home() / f"terraform-provider-aws-{VERSION}"
    pattern = "envs/aws/plugins/**/terraform-provider-aws_v*"
    root.mkdir(parents=True, exist_ok=True)
    with flock(root / ".lock"):
        if not any(root.glob(pattern)):
            create = ["micromamba", "create", "-y", "-q", "-r", str(root), "-n", "aws", "--no-deps"]
            channel = ["--override-channels", "-c", "conda-forge"]
            subprocess.run([*create, *channel, f"terraform-provider-aws={VERSION}"], check=True)
    return next(root.glob(pattern))


class RealProvider(grpc.GenericRpcHandler):  # type: ignore[misc]
    """Starts the provider for the root module in `module`, against $AWS_ENDPOINT_URL."""

    def __init__(self, binary: Path, module: Path) -> None:
        # The S3 Control API prefixes its host name with the account ID, so it needs a proxy.
        environment = dict.fromkeys(("HTTP_PROXY", "HTTPS_PROXY"), os.environ["AWS_ENDPOINT_URL"])
        environment |= {
            "AWS_ENDPOINT_URL_S3_CONTROL": "http://s3-control.invalid",
            "TF_LOG": "off",
            "GOGC": GOGC.removeprefix("GOGC="),
            **{name: value for name, value in os.environ.items() if name.startswith("AWS_")},
        }
        self._process = subprocess.Popen(
            [binary, "-debug"],
            env=environment,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            text=True,
        )
        line = next(line for line in self._process.stdout or () if "PROVIDERS='" in line)
        (server,) = json.loads(line.split("'")[1]).values()
        self._channel = grpc.insecure_channel(
            f"unix:{server['Addr']['String']}", [("grpc.max_receive_message_length", -1)]
        )
        self._module, self._schema = module, cache(self._read_schema)

    def service(self, handler_call_details: Any) -> Any:
        def respond(request: bytes, _: object) -> Any:
            method = handler_call_details.method
            name = method.rpartition("/")[2]
            if name in _SCHEMA_MAPS:
                return self._schema(method, _SCHEMA_MAPS[name])
            # All Terraform commands share the provider, so none of them may stop it.
            return b"" if name == "Stop" else self._channel.unary_unary(method)(request)

        is_provider = handler_call_details.method.startswith("/tfplugin5.")
        return grpc.unary_unary_rpc_method_handler(respond) if is_provider else None

    def _read_schema(self, method: str, maps: tuple[int, ...]) -> bytes:
        modules = json.loads((self._module / ".terraform/modules/modules.json").read_bytes())
        files = (f for m in modules["Modules"] for f in (self._module / m["Dir"]).glob("*.tf"))
        source = b"".join(file.read_bytes() for file in files)
        used = set(re.findall(rb"aws_\w+", source))
        response = plugin.decode(self._channel.unary_unary(method)(b""))
        return plugin.message(
            *((n, v) for n, v in response if n not in maps or plugin.fields(v)[1] in used)
        )
