"""Kubernetes YAML has one reader and one writer, because PyYAML's dialect is not kubectl's."""

import ast

from support.paths import ROOT

SOURCE = ROOT / "src/pawl"
CALLERS = {
    "core/documents/trees.py": "the reader of Kubernetes YAML",
    "core/documents/writing.py": "the writer of Kubernetes YAML",
    "core/adapters/yaml_file.py": "reads pawl's own files, and Ansible's",
    "core/adapters/config/variable_text.py": "edits Ansible's files at the parser's positions",
    "infra/aws/stack_templates.py": "reads CloudFormation templates, which have their own tags",
}


def uses_pyyaml(code):
    """Return whether the code uses more of the library than its nodes, events and errors."""
    for node in ast.walk(ast.parse(code)):
        match node:
            case ast.Attribute(ast.Name("yaml"), name):
                if not name.endswith(("Node", "Event", "Error")) and name != "reader":
                    return True
            case ast.ImportFrom(str(module)) if module.partition(".")[0] == "yaml":
                return True
            case ast.alias("yaml", str()):
                return True
    return False


def test_only_the_listed_modules_load_or_dump_yaml():
    """To fix a failure, use `pawl.core.documents`."""
    texts = {str(p.relative_to(SOURCE)): p.read_text("utf-8") for p in SOURCE.rglob("*.py")}
    assert {name for name, code in texts.items() if "yaml" in code and uses_pyyaml(code)} == {
        *CALLERS
    }


def test_renamed_imports_are_detected():
    assert uses_pyyaml("from yaml import safe_load")
    assert uses_pyyaml("import yaml as y")
