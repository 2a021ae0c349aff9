"""Use an etcd member's metrics to find the revision for which the member has cached a hash of its
key-value store.

During a compaction, a member hashes the retained keys in batches and caches the result (etcd 3.7.1,
server/storage/mvcc/kvstore_compaction.go and hash.go; also tested with 3.5.33 and 3.6.14). HashKV
at that revision is served from the cache. At any other revision, the member blocks writes while it
hashes its data, which takes 0.1 to 0.6 s for 250 MB (measured).
"""

from collections.abc import Iterable

REVISION_METRIC = "etcd_debugging_mvcc_compact_revision"
COMPACTIONS_METRIC = "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds_count"
MIN_COMPACTIONS = 2
"""The number of compactions that an etcd member must complete after it starts before pawl uses its
cached hash. API servers compact up to the revision recorded at the previous compaction, so the
second one covers all writes from before the start."""


def hashed_revision(metrics: str) -> int:
    """Return the revision of an etcd member's last compaction, for which it has cached a hash of
    its data. Return 0 if that hash does not yet cover all writes from before the member started."""
    values = dict.fromkeys((REVISION_METRIC, COMPACTIONS_METRIC), 0)
    for line in metrics.splitlines():
        name, _, value = line.partition(" ")
        if name in values:
            values[name] = int(float(value))
    return values[REVISION_METRIC] if values[COMPACTIONS_METRIC] >= MIN_COMPACTIONS else 0


def common_hashed_revision(revisions: Iterable[int]) -> int:
    """Return the revision for which all etcd members have cached a hash of their data, or 0 if
    their revisions differ."""
    found = set(revisions)
    return found.pop() if len(found) == 1 else 0
