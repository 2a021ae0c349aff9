"""Reading SSH login settings from Ansible inventories, which are untrusted input."""

from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric import ed25519
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from pawl.cli.commands.init import init
from pawl.core.adapters.config import login
from pawl.core.adapters.config.ansible import InventoryHost, read
from pawl.core.model.errors import ConfigError, Unreachable

KUBECONFIG = """\
current-context: c
contexts: [{name: c, context: {cluster: c, user: u}}]
clusters: [{name: c, cluster: {server: "https://127.0.0.1:1"}}]
users: [{name: u, user: {token: t}}]
"""
INI = """\
# kubespray's own example, filled in
[kube_control_plane]
node1 ansible_host=95.54.0.12 ip=10.3.0.1 etcd_member_name=etcd1  # the first
node2 ansible_host=95.54.0.13 ansible_user=other

[etcd:children]
kube_control_plane

[kube_node]
node4 ansible_host=95.54.0.15 ansible_port=2222

[k8s_cluster:children]
kube_control_plane
kube_node

[all:vars]
ansible_user=ubuntu

[bastion]
gate ansible_host=203.0.113.7
"""
YAML = """\
all:
  vars: {ansible_user: ubuntu}
  hosts:
    node1: {ansible_host: 95.54.0.12, ip: 10.3.0.1}
    node2: {ansible_host: 95.54.0.13, ansible_user: other}
    node4: {ansible_host: 95.54.0.15, ansible_port: 2222}
    gate: {ansible_host: 203.0.113.7}
  children:
    kube_control_plane: {hosts: {node1: , node2: }}
    etcd: {children: {kube_control_plane: }}
    kube_node: {hosts: {node4: }}
    bastion: {hosts: {gate: }}
"""


def hosts(path: Path) -> dict[str, InventoryHost]:
    return {h.name: h for h in read(path)}


@pytest.mark.parametrize(("name", "text"), [("inventory.ini", INI), ("hosts.yaml", YAML)])
def test_ini_and_yaml_inventories_are_equivalent(tmp_path: Path, name: str, text: str) -> None:
    (path := tmp_path / name).write_text(text)
    found = hosts(path)
    names = "ansible_host", "ansible_user", "ansible_port"
    assert {n: tuple(h.variables.get(name) for name in names) for n, h in found.items()} == {
        "node1": ("95.54.0.12", "ubuntu", None),
        "node2": ("95.54.0.13", "other", None),
        "node4": ("95.54.0.15", "ubuntu", "2222"),
        "gate": ("203.0.113.7", "ubuntu", None),
    }
    assert {"kube_control_plane", "etcd"} <= found["node1"].groups
    assert "etcd" not in found["node4"].groups
    assert "bastion" in found["gate"].groups


@pytest.mark.parametrize(
    ("line", "error"),
    [
        (
            'n ansible_user=\'{{ lookup("pipe", "id") }}\'',
            "is not a valid user, and pawl does not render templates",
        ),
        ("n ansible_user=-oProxyCommand=x", "is not a valid user"),
        ("n ansible_port=22;reboot", "is not a valid port"),
        ("n ansible_ssh_common_args='-J -oProxyCommand=x'", "is not a valid jump host"),
        ("n ansible_ssh_common_args='-J a,b'", "`a,b` is not a valid jump host.* pass --jump"),
        (
            "n ansible_ssh_common_args='-o ProxyCommand=\"nc %h %p\"'",
            "`nc %h %p` is not a valid jump host",
        ),
        ("n\n[bastion]\nb ansible_host='{{ x }}'", "is not a valid jump host"),
        ("n ansible_host='1", "line 1: No closing quotation"),
        ("# no hosts", "contains no hosts; `ansible-inventory --list --yaml -i`"),
        ("#!/usr/bin/env python3\nimport json", "is a dynamic inventory"),
    ],
)
def test_invalid_inventory_is_rejected_with_a_reason(tmp_path: Path, line: str, error: str) -> None:
    (path := tmp_path / "hosts").write_text(line)
    with pytest.raises(ConfigError, match=error):
        login.from_inventory(path, login.Login())


def test_hosts_keep_their_own_user_and_port(tmp_path: Path) -> None:
    (path := tmp_path / "hosts").write_text(INI)
    own = {
        h.name: (h.ssh_user, h.ssh_port) for h in login.from_inventory(path, login.Login()).hosts
    }
    assert own == {"node1": ("ubuntu", None), "node2": ("other", None), "node4": ("ubuntu", 2222)}
    given = login.Login(user="me", port=2022)
    assert login.from_inventory(path, given).jump == "ubuntu@203.0.113.7"
    path.write_text(INI.replace("ansible_user=other", "").replace("ansible_port=2222", ""))
    settings = login.from_inventory(path, login.Login())
    outside = "ubuntu@95.54.0.12"
    assert settings == login.Login(user="ubuntu", jump="ubuntu@203.0.113.7", outside=outside)


@pytest.mark.parametrize(
    ("arguments", "jump"),
    [
        ("-o StrictHostKeyChecking=no -J ops@gate:2222", "ops@gate:2222"),
        ("-o ProxyJump=ops@gate -o ForwardAgent=yes", "ops@gate"),
        ("-o ProxyCommand='ssh -i k.pem -o X=no -W %h:%p -q ops@gate -p 2222'", "ops@gate:2222"),
        ("-o ProxyCommand='/usr/bin/ssh -l ops gate -W %h:%p'", "ops@gate"),
        ("-o 'ProxyCommand ssh -o X=no -W %h:%p ops@gate'", "ops@gate"),
        ("-o ProxyCommand=none -o ControlMaster=auto", ""),
        ("-o StrictHostKeyChecking=no", ""),
    ],
)
def test_jump_host_is_parsed_from_ssh_arguments(tmp_path: Path, arguments: str, jump: str) -> None:
    """Inventories generated by Terraform define the jump host this way."""
    path = tmp_path / "hosts.yaml"
    path.write_text(f'all: {{hosts: {{n: }}, vars: {{ansible_ssh_common_args: "{arguments}"}}}}')
    assert login.from_inventory(path, login.Login()).jump == jump
    assert login.from_inventory(path, login.Login(), config=True).jump == ""


def test_hosts_outside_the_cluster_are_ignored(tmp_path: Path) -> None:
    """Secrets that only Ansible can decrypt are ignored too."""
    (path := tmp_path / "hosts").write_text(
        "all:\n"
        "  hosts:\n"
        "    localhost: {ansible_connection: local}\n"
        "    files: {ansible_user: storage}\n"
        "  vars:\n"
        "    ansible_become_password: !vault |\n"
        "      $ANSIBLE_VAULT;1.1;AES256\n"
        "  children:\n"
        "    kube_node:\n"
        "      hosts: {'node[1:9]': {ansible_user: ops}}\n"
    )
    assert login.from_inventory(path, login.Login()).user == "ops"
    path.write_text("node ansible_connection=local\n")  # the machine on which Ansible ran
    assert login.from_inventory(path, login.Login()) == login.Login()


def test_adjacent_group_vars_are_applied(tmp_path: Path) -> None:
    (path := tmp_path / "inventory.ini").write_text("[kube_node]\nn\n[other]\nm\n")
    (key := tmp_path / "key").touch()
    (tmp_path / "group_vars" / "all").mkdir(parents=True)
    (tmp_path / "group_vars" / "all" / "all.yml").write_text(
        f"---\nansible_user: 'ops'  # of the image\nansible_ssh_private_key_file: {key}\n"
        "twice: 1\ntwice: 2\n"
    )
    (tmp_path / "group_vars" / "kube_node").write_text("ansible_port: 2222\n")
    (tmp_path / "group_vars" / ".#all.yml").symlink_to("what an editor has open")
    (tmp_path / "group_vars" / "other.yml").write_text("ansible_port: 2223\n")
    assert login.from_inventory(path, login.Login()) == login.Login(
        user="ops", port=2222, key=str(key)
    )
    key.unlink()
    assert login.from_inventory(path, login.Login()).key == "", (
        "the key file exists only on another user's workstation"
    )
    path.write_text("n ansible_ssh_private_key_file=~no-such-user/key\n")
    assert login.from_inventory(path, login.Login()).key == ""


def test_cyclic_groups_and_alias_expansion_are_bounded(tmp_path: Path) -> None:
    (path := tmp_path / "hosts").write_text("[a:children]\nb\n[b:children]\na\n[a]\nn\n")
    assert hosts(path)["n"].groups == {"a", "b"}
    layers = "".join(
        f"x{n}: &x{n} {{children: {{a{n}: *x{n - 1}, b{n}: *x{n - 1}}}}}\n" for n in range(1, 40)
    )
    (path := tmp_path / "hosts.yaml").write_text("x0: &x0 {hosts: {n: }}\n" + layers)
    with pytest.raises(ConfigError, match="more than"):
        read(path)


def test_unreachable_private_addresses_suggest_a_jump_host(tmp_path: Path) -> None:
    """In a cloud, the cluster reports private addresses that the workstation cannot reach."""
    (inventory := tmp_path / "inventory.ini").write_text(
        "cp-1 ansible_host=127.0.0.9 ip=127.0.0.1 ansible_user=ops\n"
    )
    (kubeconfig := tmp_path / "admin.conf").write_text(KUBECONFIG)
    (key := tmp_path / "key").write_bytes(
        ed25519.Ed25519PrivateKey.generate().private_bytes(
            Encoding.PEM, PrivateFormat.OpenSSH, NoEncryption()
        )
    )
    key.chmod(0o600)
    kubeconfig.chmod(0o600)
    with pytest.raises(Unreachable, match=r"--jump ops@127\.0\.0\.9 to reach the cluster"):
        init(
            kubeconfig=kubeconfig,
            inventory=inventory,
            ssh_key=key,
            ssh_port=1,
            known_hosts=tmp_path / "none",
            output=tmp_path / "pawl.yaml",
        )


def write_inventory(directory: Path, files: dict[str, str]) -> Path:
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)
    return directory


VAULT = "$ANSIBLE_VAULT;1.1;AES256\n3038\n"
ONE = "[etcd]\nh\n"
TWO_GROUPS = ONE + "[kube_node]\nh\n[kube_node:vars]\nansible_user=k\n[etcd:vars]\nansible_user=e\n"
PRECEDENCE = {
    "host and port": ({"hosts": "[etcd]\nh:2222 ansible_user=u\n"}, "u", 2222),
    "IPv6 and port": ({"hosts": "[etcd]\n[fd00::1]:2222\n"}, "", 2222),
    "IPv6 without port": ({"hosts": "[etcd]\nfd00::1:22\n"}, "", 0),
    "YAML host and port": ({"hosts.yml": "etcd: {hosts: {'h[1:2]:2222': }}"}, "", 2222),
    "host_vars over group_vars": (
        {
            "hosts.ini": "[etcd]\nh ansible_user=inline\n",
            "group_vars/all.yml": "ansible_user: deploy",
            "host_vars/h.yml": "ansible_user: root\nansible_port: 2222",
        },
        "root",
        2222,
    ),
    "host_vars directories of a range": (
        {
            "hosts": "[etcd]\nh[09:10].example\n",
            "host_vars/h09.example/a.yml": "ansible_user: old",
            "host_vars/h09.example/b.json": '{"ansible_user": "u"}',
            "host_vars/h10.example": "ansible_user: u",
        },
        "u",
        0,
    ),
    "sibling groups by name": ({"hosts": TWO_GROUPS}, "k", 0),
    "group priority": ({"hosts": TWO_GROUPS + "ansible_group_priority=9\n"}, "e", 0),
    "child over parent": ({"hosts": TWO_GROUPS + "[kube_node:children]\netcd\n"}, "e", 0),
    "group_vars/all over inline groups": (
        {"hosts": TWO_GROUPS, "group_vars/all.json": '{"ansible_user": "j"}'},
        "j",
        0,
    ),
    "backups are ignored": (
        {
            "hosts": ONE,
            "hosts.orig": "[etcd]\nh ansible_user=old\n",
            "group_vars/all.yml": "ansible_user: now",
            "group_vars/all.zold.yml": "ansible_user: old",
        },
        "now",
        0,
    ),
    "later files win": (
        {"1.ini": "[etcd]\nh ansible_user=a\n", "2.yml": "all: {hosts: {h: {ansible_user: b}}}"},
        "b",
        0,
    ),
    "plain reference": (
        {"hosts": ONE, "group_vars/etcd": "ansible_user: '{{ admin }}'\nadmin: ops"},
        "ops",
        0,
    ),
}


@pytest.mark.parametrize("case", PRECEDENCE)
def test_inventory_directory_follows_ansible_precedence(tmp_path: Path, case: str) -> None:
    files, user, port = PRECEDENCE[case]
    found = login.from_inventory(write_inventory(tmp_path, files), login.Login())
    assert (found.user, found.port) == (user, port)


@pytest.mark.parametrize(
    ("name", "text", "error"),
    [
        ("host_vars/h", "ansible_user: !vault x", "user is encrypted.*--ssh-user"),
        ("host_vars/h", "ansible_port: '{{ p | default(22) }}'", "templates.*--ssh-port"),
        ("host_vars/h", "ansible_ssh_common_args: '{{ proxy }}'", "templates.*--jump"),
        ("host_vars/h", "ansible_private_key_file: '{{ keys }}/id'", "templated.*--ssh-key"),
        ("host_vars/h", VAULT, "which is encrypted: pass --ssh-user"),
        ("more", VAULT, "encrypted with Ansible Vault"),
        ("aws_ec2.yml", "plugin: amazon.aws.aws_ec2", "dynamic inventory"),
        ("more", "n[0:99999999999]", "more than"),
        ("more", "n[0:99999999999][2:1]", "ends before it starts"),
    ],
)
def test_unresolvable_inventory_is_rejected(
    tmp_path: Path, name: str, text: str, error: str
) -> None:
    with pytest.raises(ConfigError, match=error):
        login.from_inventory(write_inventory(tmp_path, {"hosts": ONE, name: text}), login.Login())


def test_encrypted_variable_file_is_reported_but_does_not_block(tmp_path: Path) -> None:
    files = {"hosts": "h ansible_user=ops", "group_vars/all/vault.yml": VAULT}
    found = login.from_inventory(write_inventory(tmp_path, files), login.Login())
    assert (found.user, found.encrypted) == ("ops", (f"{tmp_path}/group_vars/all/vault.yml",))
