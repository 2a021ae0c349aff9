"""pawl reads an inventory as ansible-core does, and refuses the inventories that it rejects."""

import json
import subprocess
import sys

import pytest

from pawl.core.adapters.config import ansible
from pawl.core.model.errors import ConfigError

VALID = {
    "ranges.ini": b"[etcd]\nn[08:10]:2222 a=1\ndb-[a:c:2]\n[fd00::1]:22\n198.18.0.1\n",
    "literals.ini": b"""n a=1.30 b="'1.30'" c=022 d=0x10 e=True f=None g='a b' h= i=a=b j=a#b\n""",
    "variables.ini": b'[e]\nn\n[e:vars]\na = 1.30\nb="x" # c\nc=x # c\nd="a\\tb"\ne=1.37.3\n',
    "comments.ini": b"; a\r\n# gr\xf6\xdfe\r\n[e]\t# b\r\n  n a=1\t# c\r\n[p:children]\r\ne # d",
    "forward.ini": b"[p:vars]\na=1\n[p:children]\ne\n[empty]\n[e:hosts]\nn\n[all:vars]\nb=2\n",
    "case.ini": b"[Etcd]\nN a=1\n[etcd]\nn A=2\n",
    "colon": b"[e]\nn a='b: c'\n",
    "commented": b"all: # every host\n  hosts:\n    n: {a: 1.30, b: off, c: 010, d: }\n",
    "exported": b'{"all": {"children": {"e": {"hosts": {"n": {"a": "1"}}}}}}',
    "sections.yml": b"\xef\xbb\xbfe:\r\n  hosts: n\r\n  vars:\r\n  children:\r\n  x: {}\r\nf:",
    "merged.yml": b"e:\n  vars: &v {a: 1}\n  hosts:\n    n: {<<: *v, b: 2, b: 3}\n",
    "hosts.toml": b'[e.hosts]\nn = { a = "1" }\n[p]\nchildren = ["e"]\n[p.vars]\nb = 2\n',
}
INVALID = {
    "spaces.ini": (b"[e]\nn ansible_host = 198.18.0.51\n", 2),
    "address.ini": (b"[e]\nn 198.18.0.51\n", 2),
    "header.ini": (b"[kube node]\nn\n", 1),
    "open.ini": (b"[e]\nn\n[kube_node\nm\n", 3),
    "type.ini": (b"[e]\nn\n[e:Vars]\na=1\n", 3),
    "variable.ini": (b"[e]\nn\n[e:vars]\na: 1\n", 4),
    "children.ini": (b"[e]\nn\n[p:children]\ne f\n", 4),
    "child.ini": (b"[e]\nn\n[p:children]\nf\n", 4),
    "undefined.ini": (b"[e]\nn\n[f:vars]\na=1\n", 3),
    "range.ini": (b"n[1]\n", 1),
    "quote.ini": (b"n\nm a='b\n", 2),
    "yaml.ini": (b"all:\n  hosts:\n    n:\n", 1),
    "list.yml": (b"all:\n  hosts:\n  - n\n", 2),
    "address.yml": (b"all:\n  hosts:\n    n: 198.18.0.51\n", 3),
    "number.yml": (b"all:\n  hosts:\n    010:\n", 3),
    "tab.yml": (b"all:\n\thosts:\n", 2),
    "quote.toml": (b"[e.hosts]\nn = { a = b }\n", 2),
}
UNRELATED = {
    "patches/kube-scheduler+merge.yaml": b"apiVersion: v1\nkind: Pod\nspec:\n  priority: 1\n",
    "cluster.tfvars": b'cluster_name = "shop"\nzones = [\n  "a",\n]\n',
    "extra.yml": b"kube_version: v1.30.1\n",
    "playbook.yml": b"- name: Reboot\n  hosts: all\n",
    "README": b"The production inventory\n",
    "ansible.pub": b"ssh-ed25519 AAAA ada@example.com\n",
    "files/ca.pem": b"-----BEGIN CERTIFICATE-----\n",
    "diagram.png": b"\x89PNG a\r\n\x1a\n\0\0",
}
"""Files that people keep in an inventory directory, and from which Ansible takes no hosts."""
LIST_HOSTS = """
import json, sys
from ansible.errors import AnsibleError
from ansible.inventory.helpers import get_group_vars
from ansible.inventory.manager import InventoryManager
from ansible.parsing.dataloader import DataLoader
from ansible.plugins.loader import init_plugin_loader

init_plugin_loader()
found = {}
for name in sys.argv[1:]:
    try:
        hosts = InventoryManager(DataLoader(), [name]).hosts.values()
    except AnsibleError:
        found[name] = None
        continue
    found[name] = {
        host.name: [[g.name for g in host.groups], get_group_vars(host.groups) | host.vars]
        for host in hosts
    }
print(json.dumps(found))
"""


@pytest.fixture(scope="module")
def directory(tmp_path_factory):
    path = tmp_path_factory.mktemp("inventories")
    for name, content in (VALID | {name: case[0] for name, case in INVALID.items()}).items():
        (path / name).write_bytes(content)
    for name, content in (UNRELATED | {"a.ini": b"[e]\nn a=1\n", "ungrouped": b"m b=2\n"}).items():
        (path / "mixed" / name).parent.mkdir(parents=True, exist_ok=True)
        (path / "mixed" / name).write_bytes(content)
    return path


@pytest.fixture(scope="module")
def reference(directory):
    """Return the groups and variables of each host by file, or None if Ansible rejects the file."""
    environment = {
        "LC_ALL": "C.UTF-8",
        "ANSIBLE_HOME": str(directory / ".ansible"),
        "ANSIBLE_INVENTORY_UNPARSED_FAILED": "true",
    }
    command = [sys.executable, "-c", LIST_HOSTS, "mixed", *VALID, *INVALID]
    done = subprocess.run(command, cwd=directory, env=environment, capture_output=True, check=True)
    return json.loads(done.stdout)


@pytest.mark.parametrize("name", [*VALID, "mixed"])
def test_hosts_groups_and_variables_are_those_of_ansible(directory, reference, name):
    expected = {
        host: (
            set(groups) - {"all"},
            {
                key: "" if value is None else str(value)
                for key, value in variables.items()
                if not key.startswith("inventory_")
            },
        )
        for host, (groups, variables) in reference[name].items()
    }
    assert {h.name: (h.groups, h.variables) for h in ansible.read(directory / name)} == expected


@pytest.mark.parametrize("name", INVALID)
def test_inventory_that_ansible_rejects_is_refused_with_the_line(directory, reference, name):
    assert reference[name] is None
    with pytest.raises(ConfigError, match=rf"line {INVALID[name][1]}\b"):
        ansible.read(directory / name)


@pytest.mark.parametrize("name", INVALID)
def test_broken_inventory_in_a_directory_is_not_skipped(tmp_path, name):
    (tmp_path / "a.ini").write_text("[e]\nfirst\n")
    (tmp_path / name).write_bytes(INVALID[name][0])
    with pytest.raises(ConfigError, match=name):
        ansible.read(tmp_path)


def test_variable_file_must_be_a_mapping(tmp_path):
    (tmp_path / "hosts").write_text("n\n")
    (tmp_path / "group_vars").mkdir()
    (tmp_path / "group_vars/all").write_text("ansible_user=ops\n")
    with pytest.raises(ConfigError, match="expected YAML with `name: value` lines"):
        ansible.read(tmp_path)
