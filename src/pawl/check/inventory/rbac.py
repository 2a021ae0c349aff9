"""Resolve the RBAC permissions of each service account.

The rules follow the API server's authorizer (kubernetes/kubernetes
plugin/pkg/auth/authorizer/rbac):
- A RoleBinding grants its role's rules in the binding's namespace, even for a ClusterRole.
- A ServiceAccount subject without a namespace is in the binding's namespace.
- A service account is also the user `system:serviceaccount:NS:NAME` and a member of the groups
  `system:serviceaccounts`, `system:serviceaccounts:NS` and `system:authenticated`.

The API server's default bindings, such as those for discovery and the version endpoint, are ignored
because they are not specific to a workload.
"""

from collections import defaultdict
from collections.abc import Iterable

import msgspec

from pawl.check.inventory.facts import Binding, InventoryFacts, Role, Rule

PREFIX = "system:serviceaccount:"
EVERYONE = "system:serviceaccounts"
EVERYONE_AUTHENTICATED = "system:authenticated"
Account = tuple[str, str]
"""The (namespace, name) of a service account."""


class Grant(msgspec.Struct, frozen=True, kw_only=True):
    """An RBAC rule granted in `namespace` ("" for cluster-wide) by the binding `binding`."""

    namespace: str
    rule: Rule
    binding: str


class Access(msgspec.Struct, frozen=True, kw_only=True):
    """The RBAC permissions of all service accounts in a cluster.

    Attributes:
        by_account: The permissions granted to each individual service account.
        everyone: The permissions granted to all service accounts, excluding the defaults.
        per_namespace: The permissions granted to all service accounts in a namespace.
        dangling: Bindings to roles that do not exist. They take effect if the role is created.
    """

    by_account: dict[Account, tuple[Grant, ...]]
    everyone: tuple[Grant, ...]
    per_namespace: dict[str, tuple[Grant, ...]]
    dangling: tuple[str, ...]

    def grants(self, account: Account) -> tuple[Grant, ...]:
        own = self.by_account.get(account, ())
        return (*own, *self.per_namespace.get(account[0], ()), *self.everyone)


def resolve(facts: InventoryFacts) -> Access:
    """Resolve the cluster's roles and bindings to the permissions of each service account."""
    roles = {(r.namespace, r.name): r for r in facts.roles}
    by_account: dict[Account, list[Grant]] = defaultdict(list)
    per_namespace: dict[str, list[Grant]] = defaultdict(list)
    everyone: list[Grant] = []
    dangling: list[str] = []
    for binding in facts.bindings:
        if binding.default:
            continue
        rules = _rules(binding, roles)
        binding_ref = _ref(binding)
        if rules is None:
            dangling.append(
                f"{binding_ref} refers to {binding.role_kind} {binding.role}, which does not exist"
            )
            continue
        for subject in binding.subjects:
            match subject.kind:
                case "ServiceAccount":
                    namespace = subject.namespace or binding.namespace
                    by_account[namespace, subject.name] += _grants(binding, rules, binding_ref)
                case "User" if subject.name.startswith(PREFIX):
                    namespace, _, name = subject.name.removeprefix(PREFIX).partition(":")
                    by_account[namespace, name] += _grants(binding, rules, binding_ref)
                case "Group" if subject.name in (EVERYONE, EVERYONE_AUTHENTICATED):
                    everyone += _grants(binding, rules, binding_ref)
                case "Group" if subject.name.startswith(f"{EVERYONE}:"):
                    namespace = subject.name.removeprefix(f"{EVERYONE}:")
                    per_namespace[namespace] += _grants(binding, rules, binding_ref)
    return Access(
        by_account={account: tuple(grants) for account, grants in by_account.items()},
        everyone=tuple(everyone),
        per_namespace={namespace: tuple(grants) for namespace, grants in per_namespace.items()},
        dangling=tuple(sorted(dangling)),
    )


def _grants(binding: Binding, rules: Iterable[Rule], binding_ref: str) -> list[Grant]:
    return [Grant(namespace=binding.namespace, rule=rule, binding=binding_ref) for rule in rules]


def _ref(binding: Binding) -> str:
    if binding.namespace:
        return f"RoleBinding {binding.namespace}/{binding.name}"
    return f"ClusterRoleBinding {binding.name}"


def _rules(binding: Binding, roles: dict[tuple[str, str], Role]) -> tuple[Rule, ...] | None:
    """Return the RBAC rules of the role that a binding refers to, or None if that role does not
    exist."""
    namespace = binding.namespace if binding.role_kind == "Role" else ""
    role = roles.get((namespace, binding.role))
    if role is None:
        return None
    rules = dict.fromkeys(role.rules)
    for selector in role.aggregates:
        for other in roles.values():
            if not other.namespace and selector.items() <= other.labels.items():
                rules.update(dict.fromkeys(other.rules))
    return tuple(rules)


def summarize_grants(grants: Iterable[Grant]) -> str:
    """Summarize RBAC permissions, as in "get, list pods; all secrets in web (+3 more)"."""
    unique = list(dict.fromkeys(grants))
    if any(_allows_everything(g.rule) and not g.namespace for g in unique):
        return "everything (cluster-admin)"
    descriptions = dict.fromkeys(_describe_grant(g) for g in unique)
    shown = list(descriptions)[:4]
    more = len(descriptions) - len(shown)
    return "; ".join(shown) + (f" (+{more} more)" if more else "")


def _allows_everything(rule: Rule) -> bool:
    return "*" in rule.verbs and "*" in rule.groups and "*" in rule.resources


def _describe_grant(grant: Grant) -> str:
    rule = grant.rule
    verbs = "all" if "*" in rule.verbs else ", ".join(rule.verbs)
    if rule.urls:
        return f"{verbs} {', '.join(rule.urls)}"
    groups = [g for g in rule.groups if g]
    resources = "all resources" if "*" in rule.resources else ", ".join(rule.resources)
    where = f" of {', '.join(groups)}" if groups and "*" not in groups else ""
    names = f" named {', '.join(rule.names)}" if rule.names else ""
    namespace = f" in {grant.namespace}" if grant.namespace else ""
    return f"{verbs} {resources}{where}{names}{namespace}"
