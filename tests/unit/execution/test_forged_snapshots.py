"""A stranger's snapshot can lie where no root tells: order, what is left out, the bodies of messages. # R2"""

from __future__ import annotations

from typing import Any, cast

import pytest

from sequencer.codec import decode_untyped, encode
from sequencer.errors import StoreError
from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.execution.engine.snapshot_verification import verify_snapshot
from tests.support.execution import ALPHA
from tests.support.external_rollups import DELTA, ExternalHarness, write_leg
from tests.unit.execution.test_external_deliveries import Pair, make_blocker

NAMESPACES, PENDING = 3, 4


def read_whole(executor: ExecutionEngine) -> list[Any]:
    """Return the elements of the executor's snapshot."""
    return list(cast(tuple[Any, ...], decode_untyped(executor.take_snapshot(), "snapshot")))


def restore(chain: ExternalHarness, elements: list[Any]) -> ExecutionEngine:
    """Restore what was changed."""
    return ExecutionEngine.restore(chain.genesis, encode(tuple(elements)), chain.engine.header)


def test_R2_open_bundles_in_another_order_are_refused() -> None:
    """The pending root is over ids; who times out first and what is settled depends on the order of the log."""
    chain = ExternalHarness()
    chain.run(
        chain.bundle(write_leg(DELTA, "k")),
        chain.bundle(write_leg(DELTA, "other")),
        chain.bundle(write_leg(DELTA, "k")),
    )
    elements = read_whole(chain.engine)
    elements[PENDING] = (elements[PENDING][0][::-1],)
    with pytest.raises(StoreError, match="log order"):
        restore(chain, elements)


@pytest.mark.parametrize("namespace", [0, ALPHA])
def test_R2_native_rollup_without_its_state_is_refused(namespace: int) -> None:
    """Only a split rollup's row may come alone: its root is right, and nothing could be executed on it."""
    chain = ExternalHarness()
    chain.run()
    elements = read_whole(chain.engine)
    rows = list(elements[NAMESPACES])
    root = chain.engine.get_state(namespace).root
    rows[namespace] = (*rows[namespace][:-1], root)
    elements[NAMESPACES] = tuple(rows)
    with pytest.raises(StoreError, match="state"):
        restore(chain, elements)


def test_R2_key_named_again_is_refused_before_a_tree_is_made_of_it() -> None:
    """Nine entries of one key make 64 branches: a state full of them would hold the joining node up for hours."""
    executor = ExternalHarness().engine
    elements = read_whole(executor)
    system, *others = elements[NAMESPACES]
    repeated = tuple(entry for entry in executor.get_state(0).get_entries() for _ in range(9))
    elements[NAMESPACES] = ((*system[:-1], (repeated,)), *others)
    with pytest.raises(StoreError, match="must name each key once"):
        verify_snapshot(encode(tuple(elements)), executor.commitment)


def test_R2_waiting_delivery_with_another_amount_is_refused() -> None:
    """A message's id binds all of it, so the pending root does."""
    pair = Pair()
    bundle, blocker = pair.bundle(DELTA, ALPHA), make_blocker(pair)
    pair.run(bundle)
    pair.run(blocker, pair.prove(ALPHA, bundle))
    elements = read_whole(pair.validator.engine)
    entry = list(elements[PENDING][0][1])
    message = list(entry[1])
    message[5] += 1
    entry[1] = tuple(message)
    elements[PENDING] = ((elements[PENDING][0][0], tuple(entry)),)
    with pytest.raises(StoreError, match="open bundles that are not under their root"):
        restore(pair.validator, elements)


def test_R2_waiting_delivery_stands_under_the_certified_root() -> None:
    """A snapshot with a message that waits, and a bundle that it waits for, is right as it is."""
    pair = Pair()
    bundle, blocker = pair.bundle(DELTA, ALPHA), make_blocker(pair)
    pair.run(bundle)
    pair.run(blocker, pair.prove(ALPHA, bundle))
    executor = pair.validator.engine
    assert [entry.message is None for entry in executor.pending] == [True, False]
    verify_snapshot(executor.take_snapshot(), executor.commitment)
