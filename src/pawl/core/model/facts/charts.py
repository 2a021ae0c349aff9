"""The Helm charts that a plan installs, and the results of rendering them in advance."""

from pawl.core.model.facts.fact import Fact


class PlannedChart(Fact, frozen=True, kw_only=True):
    """A chart version, and the cluster at its installation.

    Attributes:
        kubernetes: The release of the API servers at that time.
        added_apis: The built-in APIs that are added until then, such as "batch/v1/CronJob".
        removed_apis: The built-in APIs that are removed until then.
        is_rollback: Whether this is a downgrade, which keeps the CRDs from `crds/`.
    """

    version: str
    kubernetes: str
    added_apis: frozenset[str] = frozenset()
    removed_apis: frozenset[str] = frozenset()
    is_rollback: bool = False


class RevertedEdit(Fact, frozen=True, kw_only=True):
    """The fields of an object that were changed outside Helm, and that Helm would overwrite.

    Attributes:
        diff: The lines of the object's diff that concern these fields.
        is_manual: Whether the changes come from kubectl, as opposed to a controller.
    """

    subject: str
    diff: tuple[str, ...]
    is_manual: bool


class ChartPreview(Fact, frozen=True, kw_only=True):
    """The result of rendering a planned chart with the release's values.

    Attributes:
        error: The reason why Helm would reject the upgrade, or "".
        removed_values: The keys of the release's values that only the previous chart has.
        missing_apis: The APIs that the chart uses and that the cluster will not serve.
        provided_apis: The APIs that the chart's CRDs define.
        crds: The new and changed CRDs in `crds/`, which Helm does not upgrade.
        templated_crds: The new and changed CRDs in the templates, which Helm upgrades.
        skipped_crds: The reason for each changed CRD in `crds/` that pawl must not apply.
        lost_versions: The stored versions that the chart no longer defines, by CRD.
        pruned: The fields that the chart's CRD would delete from existing objects, by CRD, if the
            add-on cannot simply keep the cluster's CRD.
        new_stored_versions: The versions that this upgrade starts to store and that the templates
            of an earlier chart lack, by CRD. The API server would reject that chart's CRD.
        crd_diffs: The diff of each of the `crds`, by object.
        diffs: The diffs of the objects that Helm changes, including the release itself.
    """

    chart: PlannedChart
    error: str = ""
    removed_values: tuple[str, ...] = ()
    missing_apis: frozenset[str] = frozenset()
    provided_apis: frozenset[str] = frozenset()
    crds: tuple[str, ...] = ()
    templated_crds: tuple[str, ...] = ()
    skipped_crds: dict[str, str] = {}
    lost_versions: dict[str, tuple[str, ...]] = {}
    pruned: dict[str, str] = {}
    new_stored_versions: dict[str, tuple[str, ...]] = {}
    crd_diffs: dict[str, tuple[str, ...]] = {}
    diffs: dict[str, tuple[str, ...]] = {}
    reverted_edits: tuple[RevertedEdit, ...] = ()
