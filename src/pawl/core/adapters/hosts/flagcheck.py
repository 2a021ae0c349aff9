"""Check whether a Kubernetes or etcd binary accepts a set of flags, without starting the server.

Parsing alone (`--version`) detects unknown flags, but not an unknown kubelet feature gate or an
out-of-range emulated version. Only the validation that runs just before startup detects those. pawl
therefore runs the binary with the flags in use, plus one flag that always fails validation. The
binary reports all validation errors together, and pawl removes the error that it caused.

Tested with kube-apiserver, kube-controller-manager, kube-scheduler, kubelet and kube-proxy 1.36.0
and 1.37.0, and with etcd 3.5.33 and 3.6.14: each exits within 0.2 s without opening a socket or
creating a directory. kube-proxy and etcd stop at their first error. Every probe has a timeout.

The scheduler reads its configuration file only after validation, so `SCHEDULER_CONFIG` uses a
different method. It disables the port (`--secure-port=0`) and uses a nonexistent kubeconfig, which
is the error that the scheduler exits with if everything else is valid.
"""

import re
from collections.abc import Sequence

import msgspec

_SECURE_PORT = re.compile(
    r"--secure-port -1 must be between \d and 65535, inclusive"
    r"(\. (0 for turning off secure port|It cannot be turned off with 0))?"
)

_KLOG = re.compile(r'E\d{4} .*\berr="((?:[^"\\]|\\.)*)"')
_ZAP = re.compile(r'\{.*"msg":"failed to verify flags","error":"((?:[^"\\]|\\.)*)"')

_ERROR_TEXT = r"(?:[^,\[\]]|\[\d+\])*"
"""Matches text within one error of an aggregate such as "[a, b]". It can contain a field path with
an index, such as `authorizers[2].connectionInfo`."""
_ENVIRONMENT_ERROR = re.compile(
    r"(?:invalid configuration: )?kubelet is configured to not run on a host using cgroup v1"
    r"(?:\. cgroup v1 support is unsupported and will be removed in a future release)?"
    rf"|(?<![^,\[\]])(?<!\d\]){_ERROR_TEXT}"
    rf"\b(?:no such file or directory|could not find file|permission denied){_ERROR_TEXT}"
)


class Probe(msgspec.Struct, frozen=True, kw_only=True):
    """Extra flags that make a binary exit during validation instead of starting.

    Attributes:
        stop_flags: The flags that prevent startup.
        expected_error: Matches the error message that these flags cause.
    """

    stop_flags: tuple[str, ...]
    expected_error: re.Pattern[str]


PROBES: dict[str, Probe] = {
    "etcd": Probe(
        stop_flags=("--auto-compaction-mode=pawl-probe",),
        # etcd logs JSON by default, so the quotes may come escaped.
        expected_error=re.compile(r'unknown auto-compaction-mode \\*"pawl-probe\\*"'),
    ),
    "kubelet": Probe(
        stop_flags=("--max-open-files=-1",),
        expected_error=re.compile(
            r"invalid configuration: maxOpenFiles \(--max-open-files\) -1 "
            r"must not be a negative number"
        ),
    ),
    # Writes the defaulted configuration and exits, instead of starting.
    "kube-proxy": Probe(
        stop_flags=("--write-config-to=/dev/null",), expected_error=re.compile(r"(?!)")
    ),
}
SCHEDULER_CONFIG = Probe(
    stop_flags=("--secure-port=0", "--write-config-to=/dev/null"),
    expected_error=re.compile(r"stat \S*pawl-no-kubeconfig: no such file or directory"),
)
_SECURE = Probe(stop_flags=("--secure-port=-1",), expected_error=_SECURE_PORT)
_PARSE_ONLY = Probe(stop_flags=("--version",), expected_error=re.compile(r"(?!)"))


def probe_of(component: str, flags: Sequence[str]) -> Probe:
    """Return the extra flags that make a component validate its flags and exit instead of starting,
    and the error that they are expected to cause.

    With --config-file, etcd ignores all other flags, including the one that would prevent startup.
    In that case the probe checks only that the flags can be parsed.
    """
    if component == "etcd" and any(f.lstrip("-").startswith("config-file") for f in flags):
        return _PARSE_ONLY
    return PROBES.get(component, _SECURE)


def validation_errors(
    component: str, flags: Sequence[str], code: int, output: str, probe: Probe | None = None
) -> tuple[str, ...]:
    """Return the flag validation errors in a binary's output, or () if it accepts all flags."""
    probe = probe or probe_of(component, flags)
    messages = [_clean(line, probe) for line in output.splitlines()]
    found = tuple(dict.fromkeys(s for s in messages if s))
    if found:
        return found
    if probe.expected_error.search(output.replace('\\"', '"')) or code == 0:
        return ()
    tail = output.strip().splitlines()[-1:] or ["no output"]
    return (f"{component} exited with code {code} when its flags were checked: {tail[0]}",)


def _clean(line: str, probe: Probe) -> str:
    message = _message(line)
    if not message:
        return ""
    message = probe.expected_error.sub("\0", message)
    if "\0" in message:
        # Remove the expected error, and the separators and wrapper text of the aggregated message.
        message = re.sub(r"(, )?\0(, )?", lambda m: ", " if m[1] and m[2] else "", message)
        message = re.sub(r"^failed to validate kubelet configuration, error: ", "", message)
        message = re.sub(r"(?<![\], ])[\], ]*path: &TypeMeta.*$", "", message)
        message = message.strip(" []")
    return message


def _message(line: str) -> str:
    """Extract the error from a klog, zap, pflag or Go flag log line; "" for other lines."""
    if line.startswith("Error: "):
        return line.removeprefix("Error: ").strip()
    if line.startswith("panic: "):  # the kubelet panics on bad feature gates in its config file
        return re.sub(r"^failed to merge .*?, error: ", "", line.removeprefix("panic: ").strip())
    if m := _KLOG.match(line) or _ZAP.match(line):
        return m[1].replace('\\"', '"')
    if re.match(r"flag provided but not defined:|invalid (boolean )?value .* for flag", line):
        return line.strip()
    return ""


def strip_environment_errors(complaint: str) -> str:
    """Remove errors about cgroups and inaccessible files from a flag validation message.

    These errors depend on the machine that ran the check. Returns "" if nothing else remains.
    """
    parts = _ENVIRONMENT_ERROR.sub("", complaint)
    rest = re.sub(r"(?<!\s)\s*,[\s,]*", ", ", parts).strip(" ,[]")
    return rest if re.search(r"\w", rest) else ""
