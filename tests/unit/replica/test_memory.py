"""A replica's memory stays bounded under floods and over long runs."""

from collections import deque
from collections.abc import Iterator
from dataclasses import replace

import pytest

from sequencer.execution.engine.admission_checks import AdmissionChecks
from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.execution.engine.executed_state import ExecutedState
from sequencer.ordering.consensus import block_tree
from sequencer.ordering.lanes import state
from sequencer.ordering.mempool import tables
from sequencer.protocol.chain.vote import VoteKind
from sequencer.protocol.errors import SequencerError
from sequencer.protocol.host import events
from sequencer.protocol.host.peer_messages import (
    Batches,
    BlockHeaders,
    GetBatches,
    GetBlockHeaders,
    Have,
    HaveEntry,
    Hello,
    PeerMessage,
    SyncRequest,
    SyncResponse,
)
from sequencer.protocol.primitives import Tip
from sequencer.replica.certification import certifier
from tests.support.core.committee import SigningCommittee, at, make_genesis, name_digest, set_tip
from tests.support.core.replicas import ReplicaCluster, make_bundle

GROUP = SigningCommittee()
EXECUTION = ExecutionEngine | ExecutedState | AdmissionChecks
"""The engine, and those of its parts that other components hold."""
SKIPPED = (
    "_config",
    "_committee",
    "_signer",
    "_verifier",
)


def count_elements(root: object) -> int:
    """Count the container elements reachable from `root`, excluding the execution state and `SKIPPED`."""
    seen: set[int] = set()
    waiting = [root]
    total = 0
    while waiting:
        value = waiting.pop()
        if id(value) in seen or isinstance(value, bytes | str | int | type | EXECUTION):
            continue
        seen.add(id(value))
        if isinstance(value, dict):
            total += len(value)
            waiting.extend(value.keys())
            waiting.extend(value.values())
        elif isinstance(value, list | tuple | set | deque):
            total += len(value)
            waiting.extend(value)
        else:
            waiting.extend(get_fields(value))
    return total


def get_fields(value: object) -> Iterator[object]:
    names = list(getattr(value, "__dict__", {}))
    for kind in type(value).__mro__:
        names.extend(getattr(kind, "__slots__", ()))
    return (getattr(value, name) for name in names if name not in SKIPPED and hasattr(value, name))


def make_flood(number: int) -> list[PeerMessage]:
    """Return round `number` of a flood from the Byzantine validator 1."""
    noise = name_digest(f"noise {number}")
    near = 1 + number % 40
    far = 2**20 + number
    leading = GROUP.find_view(1, number % 30)
    cut = set_tip(GROUP.root.cut, number % 4, Tip(1 + number % 4, noise))
    header = replace(GROUP.child(GROUP.root, view=leading, cut=cut), time_ms=GROUP.root.time_ms + 1 + number)
    have = Have((HaveEntry(number % 4, 1 + number, noise),), (number, 0, 0, 0))
    return [
        replace(GROUP.vote(1, VoteKind.NOTARIZE, near, noise), is_resend=bool(number % 2)),
        GROUP.vote(1, VoteKind.FINALIZE, near, noise),
        GROUP.vote(1, VoteKind.NULLIFY, far),
        GROUP.propose(header),
        have,
        GROUP.batch(1, 1 + number % 90, noise, (noise,)),
        GROUP.commitment_vote(1, 1 + number % 600, noise),
        GetBatches(number % 4, noise, 1, 3),
        GetBlockHeaders(noise, 64),
        SyncRequest(number, 32),
        Batches(1, (GROUP.batch(1, 1, noise, (noise,)),)),
        BlockHeaders((header,)),
        SyncResponse((), None),
        Hello(GROUP.network_id, 0, far, 2**60, 0, noise, (), (), have),
    ]


def flood(cluster: ReplicaCluster, first: int, last: int) -> int:
    """Send a range of flood rounds to validator 0 and return its size in elements."""
    for number in range(first, last):
        for message in make_flood(number):
            cluster.handle(0, events.MessageReceived(1, message))
        if number % 50 == 0:
            cluster.run(cluster.now_ms + 100)
    return count_elements(cluster.replicas[0])


def test_I11_tripling_a_flood_barely_grows_the_replica() -> None:
    cluster = ReplicaCluster(indices=(0, 2, 3))
    once = flood(cluster, 0, 150)
    thrice = flood(cluster, 150, 450)
    assert thrice < once * 1.15, (once, thrice)


def test_I11_element_count_detects_deeply_nested_growth() -> None:
    replica = ReplicaCluster(indices=(0,)).replicas[0]
    before = count_elements(replica)
    replica._epoch.lanes._state.haves[2].record(3, Tip(1, name_digest("x")))
    assert count_elements(replica) > before


def test_I11_replica_stops_growing_once_its_windows_are_full(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tables, "_MIN_SWEEP_SIZE", 100)
    monkeypatch.setattr(state, "MAX_LANES_MEMORY_BYTES", 400_000)
    monkeypatch.setattr(certifier, "MAX_OWN_DIGESTS", 150)
    monkeypatch.setattr(block_tree, "MAX_FINALIZED_HEADERS", 150)
    cluster = ReplicaCluster(make_genesis((1,)))
    sizes = []
    for sequence in range(600):
        cluster.submit(0, make_bundle(cluster.genesis, sequence), request=sequence + 1)
        cluster.run(cluster.now_ms + 41)
        cluster.steps.clear()
        if sequence % 195 == 194:
            sizes.append(count_elements(cluster.replicas[0]))
    assert cluster.heights[0] > 560
    assert sizes[-1] < sizes[-2] * 1.05, sizes


def test_most_flood_messages_pass_validation() -> None:
    """Otherwise the flood would never reach the tables."""
    cluster = ReplicaCluster(indices=(0,))
    rejected = 0
    for message in make_flood(3):
        try:
            cluster.replicas[0]._dispatch(events.MessageReceived(1, message), [], at(0))
        except SequencerError:
            rejected += 1
    assert rejected <= 2


def test_I11_every_reported_table_stays_within_its_limit() -> None:
    cluster = ReplicaCluster()
    for sequence in range(8):
        cluster.submit(sequence % 4, make_bundle(cluster.genesis, sequence // 4, payer=sequence % 4))
    for until_ms in range(100, 3_000, 100):
        cluster.run(until_ms)
        for replica in cluster.replicas.values():
            over = {name: pair for name, pair in replica.get_bounds(at(until_ms)).items() if pair[0] > pair[1]}
            assert over == {}
    assert len(cluster.replicas[0].get_bounds(at(3_000))) >= 30
    cluster.run_until_drained()
