"""Parsing HAProxy runtime API responses and the server lines of its configuration file."""

import pytest

from pawl.core.adapters.balancer import configfile, runtime

RESPONSE = """\
1
# be_id be_name srv_id srv_name srv_addr srv_op_state srv_admin_state srv_uweight srv_iweight \
srv_time_since_last_change srv_check_status srv_check_result srv_check_health srv_check_state \
srv_agent_state bk_f_forced_id srv_f_forced_id srv_fqdn srv_port
3 api 1 cp-1 198.18.0.4 2 0 1 1 9 6 3 4 6 0 0 0 - 6443

# pxname,svname,scur,stot,
api,cp-1,2,7,

Name: HAProxy
Version: {}
"""


@pytest.mark.parametrize(
    ("version", "fixed"),
    [("1.8.27-493ce0b", True), ("2.4.22-f8e3218", True), ("2.6.12-1", False), ("3.2.0", False)],
)
def test_dynamic_server_support_depends_on_the_version(version: str, fixed: bool) -> None:
    """RHEL 8, RHEL 9 and Ubuntu 22.04 ship versions older than 2.6."""
    (member,) = runtime.parse(RESPONSE.format(version), "api", ())
    assert (member.name, member.sessions, member.fixed) == ("cp-1", 2, fixed)


INHERITED = """\
defaults
    default-server weight 8
defaults tcp
    default-server check-ssl inter 2s  # for all
backend named
defaults http from tcp
    default-server fall 5
defaults
    default-server weight 7
backend {header}
    default-server rise 2
    server cp-1 198.18.0.4:6443 check
backend other
    default-server weight 9
"""


@pytest.mark.parametrize(
    ("header", "given"),
    [
        ("api", "weight 7"),
        ("api from tcp", "check-ssl inter 2s"),
        ("api from http", "check-ssl inter 2s fall 5"),
    ],
)
def test_new_server_gets_the_options_that_its_backend_inherits(header: str, given: str) -> None:
    """Each `defaults` section starts empty, whether or not it has a name."""
    words = configfile.keywords(INHERITED.format(header=header), "api")
    assert " ".join(words) == f"{given} rise 2 check"
    assert configfile.keywords(INHERITED, "named") == ["check-ssl", "inter", "2s"]


def backend(*lines: str) -> str:
    return "backend api\n" + "".join(f"  {line}\n" for line in lines)


A, B = "server a 192.0.2.1:6443 check", "server b 192.0.2.2:6443 check"


@pytest.mark.parametrize(
    ("lines", "problem"),
    [
        ((f"{A} id 1", f"{B} id 2"), "has `id`"),
        ((f"{A} addr 192.0.2.1",), "has `addr`"),
        ((f"{A} verifyhost a",), "has `verifyhost`"),
        ((A, f"{B} backup"), "differs from a in `backup`"),
        ((f"{A} weight 1", f"{B} weight 2"), "differs from b in `weight`"),
        ((A, f"{B} disabled"), "has `disabled`"),
        ((A, ".if 0", B, ".endif"), "inside an .if block"),
        ((A, "server"), "has no address"),
        ((A, "backend other", "server x 192.0.2.9:1 track api/a"), "refers to one of its servers"),
    ],
)
def test_new_server_never_inherits_from_one_sibling(lines: tuple[str, ...], problem: str) -> None:
    text = backend(*lines)
    assert problem in str(configfile.rewrite_blocker(text, "api"))
    assert configfile.keywords(text, "api") == ["check"]
    changed = configfile.with_server(text, "api", "n", "192.0.2.9:6443")
    (new,) = (s for s in configfile.servers(changed, "api") if s.name == "n")
    assert (new.own, new.statement.conditional) == ((("check",),), False)


def test_server_after_another_default_server_line_differs() -> None:
    assert configfile.rewrite_blocker(backend(A, "default-server backup", B), "api")


def test_shared_options_are_copied_and_other_bytes_are_kept() -> None:
    text = backend(f'{A} fall 2 ca-file "/a #b"  # x\x0cy', f'{B} ca-file "/a #b" fall 2')
    text = text.replace("\n", "\r\n")
    assert configfile.rewrite_blocker(text, "api") is None
    changed = configfile.with_server(text, "api", "n", "192.0.2.9:6443")
    assert changed == f'{text}  server n 192.0.2.9:6443 check ca-file "/a #b" fall 2\r\n'
    assert configfile.without_server(changed, "api", "n") == text


@pytest.mark.parametrize(
    ("text", "target", "seconds"),
    [
        (backend(A), "tcp", 6),
        (backend("option httpchk GET /healthz", f"{A} inter 5s fall 2"), "/healthz", 10),
        (backend("option httpchk GET /readyz", "option ssl-hello-chk", A), "tcp", 6),
        (backend("option httpchk", "http-check send meth GET uri /readyz", A), "/readyz", 6),
        (backend("option httpchk", f"{A} fastinter 500"), "/", 3),
        (backend("option httpchk /readyz", "server a 192.0.2.1:6443"), "none", 0),
        ("defaults\n option httpchk /livez\n default-server rise 9\n" + backend(A), "/livez", 18),
    ],
)
def test_health_check_is_read_from_the_backend(text: str, target: str, seconds: float) -> None:
    assert configfile.health_check(text, "api") == configfile.HealthCheck(target, seconds)
