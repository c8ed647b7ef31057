"""Vectors for the form of a snapshot: its history, its pending records and which of its states are large."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import Any

from sequencer_spec.encoding import decode
from sequencer_spec.generators import samples
from sequencer_spec.generators.case import Case, Handler, Json, from_hex, to_hex
from sequencer_spec.generators.exports import certify_with
from sequencer_spec.generators.replication.network import Network
from sequencer_spec.generators.samples import ALPHA, EXTERNAL, to_wire
from sequencer_spec.snapshots import (
    MAX_INLINE_STATE_BYTES,
    Baseline,
    PendingRecord,
    Snapshot,
    check_state_forms,
    join_chunks,
    verify_snapshot,
)
from sequencer_spec.state_tree import compute_state_root
from sequencer_spec.types.commitment import Commitment
from sequencer_spec.types.outcome import Status
from sequencer_spec.types.primitives import StateKey, StoredValue

DESCRIPTION = """
    Install the encoded `snapshot` of the block with the encoded `header`, whose encoded `commitment` is certified,
    under the encoded `genesis`. The node can obtain any of `states`, which are encoded lists of [key, value]. The
    stored sizes (A28) are certified, but need not be the true ones.
    Output: {valid: false} unless the snapshot matches the commitment and has the form that messages.md defines.
    Otherwise {valid: true, obtained, stored}. Both are sorted lists of [namespace, root], with one element for each
    large state. The node obtains the first, and stores the second beside a snapshot that it then takes itself.
    """
_RULES = "messages#snapshotmanifest"


@samples.report_validity
def _run(given: Json) -> Json:
    snapshot = verify_snapshot(from_hex(given["snapshot"]), decode(from_hex(given["commitment"]), Commitment))
    states = [dict(decode(from_hex(encoded), tuple[tuple[StateKey, StoredValue], ...])) for encoded in given["states"]]
    system = snapshot.states.get(0) or next(
        candidate for candidate in states if compute_state_root(candidate) == snapshot.namespaces[0].state
    )
    external = [rollup.id for rollup in samples.read_genesis(given).rollups if rollup.executors]
    large = [[key, to_hex(root)] for key, root in sorted(check_state_forms(snapshot, system, external))]
    return {"obtained": large, "stored": large}


def _make_case(subject: str, n: Network, snapshot: Snapshot, is_valid: bool, *states: Any) -> Case:
    fields = {
        "genesis": n.genesis,
        "header": n.headers[-1],
        "commitment": snapshot.decided[-1][0],
        "snapshot": snapshot,
    }
    given: Json = {name: to_wire(value) for name, value in fields.items()}
    given["states"] = [to_wire(join_chunks(state)) for state in states]
    assert _run(given)["valid"] == is_valid, subject
    return Case(f"A snapshot with {subject} is {'valid' if is_valid else 'invalid'}", _RULES, given, not is_valid)


def _set_state(snapshot: Snapshot, namespace: int, state: Any) -> Snapshot:
    namespaces = (
        replace(stored, state=state) if stored.namespace == namespace else stored for stored in snapshot.namespaces
    )
    return replace(snapshot, namespaces=tuple(namespaces))


def _list_records(n: Network) -> Iterator[Case]:
    first, second = (
        PendingRecord(bundle, None, 1, index, 0, 1, 21, Status.PENDING, False, 0, 0, ((EXTERNAL, 21, (), 1, ()),))
        for index in range(2)
        for bundle in [
            samples.make_bundle(replace(samples.make_leg(EXTERNAL), access=()), sequence=index, decide_within=20)
        ]
    )
    for subject, records, is_valid in (
        ("pending bundles in log order", (first, second), True),
        ("pending bundles in another order", (second, first), False),
        ("two pending bundles at one position", (first, replace(second, index=0)), False),
    ):
        yield _make_case(subject, n, certify_with(n, {}, *records), is_valid)
    snapshot = n.ledger.take_snapshot()
    whole = _make_case("every state", n, snapshot, True).input
    start = whole["snapshot"].partition(to_wire(snapshot.namespaces[0].state)[2:])[0]
    yield Case("A snapshot that ends before its first state is invalid", _RULES, whole | {"snapshot": start}, True)
    yield _make_case("too short a history", n, replace(snapshot, decided=snapshot.decided[1:]), False)
    for subject, entry in (("is no array", 1), ("is empty", ()), ("has an integer key", (1, 1))):
        yield _make_case(f"an entry that {subject}", n, _set_state(snapshot, ALPHA, ((entry,),)), False)


def _list_sizes(n: Network) -> Iterator[Case]:
    for size in (MAX_INLINE_STATE_BYTES, MAX_INLINE_STATE_BYTES + 1):
        is_large = size > MAX_INLINE_STATE_BYTES
        for namespace, name in ((0, "system state"), (ALPHA, "rollup")):
            whole = certify_with(n, {0: {f"stored_bytes/{namespace}": size}})
            state = whole.namespaces[namespace].state
            root = whole.namespaces[namespace].entry.state_root
            yield _make_case(f"the entries of a {name} of {size} bytes", n, whole, not is_large)
            yield _make_case(
                f"the root of a {name} of {size} bytes", n, _set_state(whole, namespace, root), is_large, state
            )
        *others, (key, _, index) = n.ledger.take_snapshot().baseline.states
        assert isinstance(index, tuple)
        for form, is_root in (("entries", False), ("root", True)):
            states = (*others, (key, size, compute_state_root(dict(join_chunks(index))) if is_root else index))
            snapshot = certify_with(n, {0: {"baseline": Baseline(None, states).root or b""}})
            snapshot = replace(snapshot, baseline=replace(snapshot.baseline, states=states))
            yield _make_case(f"the {form} of a claim index of {size} bytes", n, snapshot, is_root == is_large, index)


def _list_cases() -> Iterator[Case]:
    n = Network(rollups=(samples.GENESIS.get_rollup(EXTERNAL),), epoch_ms=2_000)
    yield _make_case("only height 0", n, n.ledger.take_snapshot(), True)
    n.grow(1)
    yield from _list_records(n)
    n.grow(1)
    yield from _list_sizes(n)


HANDLERS = [Handler("snapshot_form", DESCRIPTION, _run, _list_cases)]
