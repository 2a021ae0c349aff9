"""An inspection of a host is reused only briefly, and never across a side effect."""

import anyio
from msgspec.structs import replace

from pawl.core.engine.recent_reads import REUSE_SECONDS, RecentReads
from pawl.core.model.facts.cluster import Host, Installed
from support.sim.harness import virtual

HOST = Host(name="cp-1", address="198.18.2.1", reachable=True)


@virtual
async def test_read_expires_and_covers_only_the_data_that_it_returned() -> None:
    reads = RecentReads()
    reads.record(HOST, anyio.current_time(), has_startup=False)
    assert reads.is_current(HOST)
    assert not reads.is_current(HOST, needs_startup=True)
    assert not reads.is_current(replace(HOST, boot_id="earlier"))
    await anyio.sleep(REUSE_SECONDS)
    assert not reads.is_current(HOST)


@virtual
async def test_read_that_precedes_or_overlaps_a_side_effect_is_not_reused() -> None:
    reads, began = RecentReads(), anyio.current_time()
    reads.record(HOST, began, has_startup=True)
    with reads.suspended():
        assert not reads.is_current(HOST)
        reads.record(HOST, began, has_startup=True)
        assert not reads.is_current(HOST)
        await anyio.sleep(0.1)
    reads.record(HOST, began, has_startup=True)
    assert not reads.is_current(HOST)


@virtual
async def test_unreachable_or_changing_host_is_always_read_again() -> None:
    reads, stopping = RecentReads(), Installed(component="etcd", state="stopping")
    for host in (replace(HOST, reachable=False), replace(HOST, installed=(stopping,))):
        reads.record(host, anyio.current_time(), has_startup=True)
        assert not reads.is_current(host)


@virtual
async def test_read_after_a_side_effect_is_reused_for_one_second_unless_a_later_one_fails() -> None:
    reads = RecentReads()
    await anyio.sleep(10)
    with reads.suspended():
        pass
    reads.record(HOST, anyio.current_time(), has_startup=True)
    await anyio.sleep(0.75)
    assert reads.is_current(HOST, needs_startup=True)
    assert not reads.is_current(None)
    await anyio.sleep(0.25)
    assert not reads.is_current(HOST)
    for host in (HOST, replace(HOST, reachable=False)):
        reads.record(host, anyio.current_time(), has_startup=True)
    assert not reads.is_current(HOST)
