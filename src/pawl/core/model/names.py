"""String types for the plan fields that become part of a path or a command on a host.

msgspec checks the patterns when it decodes a plan. None of them allows a slash, white space or a
leading dash or dot, so a value cannot leave its directory or be read as an option.
"""

from typing import Annotated

from msgspec import Meta

_NAME = r"\w[\w.:@+-]{0,252}"
_VERSION = r"v?[0-9]{1,9}(\.[0-9]{1,9}){1,2}([-+][0-9A-Za-z.+-]{1,199})?"

Name = Annotated[str, Meta(pattern=rf"\A{_NAME}\Z")]
"""The name of a host, machine, node, pool, component or file."""
OptionalName = Annotated[str, Meta(pattern=rf"\A({_NAME})?\Z")]
VersionText = Annotated[str, Meta(pattern=rf"\A{_VERSION}\Z")]
"""A release ("1.37.0", "1.37.0-rc.1") or a minor version ("1.37")."""
OptionalVersion = Annotated[str, Meta(pattern=rf"\A({_VERSION})?\Z")]
LongFlag = Annotated[str, Meta(pattern=r"\A--[a-z][a-z0-9-]*=[\w.]+\Z")]
"""A flag with two dashes and a simple value, such as "--shutdown-delay-duration=5s"."""
WorkloadName = Annotated[str, Meta(pattern=rf"\A{_NAME}/{_NAME}/{_NAME}\Z")]
"""The namespace, kind and name of a workload, such as "kube-system/DaemonSet/kube-proxy"."""
