"""The report names an etcd member after its host, although the prober knows only its URL."""

from pawl.core.report.measured import EtcdStats, MemberDowntime, ProbeResults
from pawl.core.report.redundancy import with_member_hosts


def test_outage_at_an_endpoint_is_attributed_to_the_host_with_that_member_id() -> None:
    down = tuple(MemberDowntime(host=url, at=1.0, seconds=5.0) for url in ("a:2379", "b:2379"))
    measured = ProbeResults(
        start=0.0,
        end=9.0,
        gaps=(),
        exited_cleanly=True,
        probes=(),
        etcd=EtcdStats(down=down, ids_before={"a:2379": "1f"}),
        watch=None,
        control_worst_ms=None,
        control_buckets=(),
        cpu_share=None,
        notes=(),
    )
    renamed = with_member_hosts(measured, {"etcd-0": "1f", "etcd-1": "2f"})
    assert [outage.host for outage in renamed.etcd.down] == ["etcd-0", "b:2379"]
