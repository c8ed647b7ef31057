"""Differential testing of the engine against the independent reference interpreter on random logs."""

from __future__ import annotations

from collections import Counter
from random import Random

from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.item import CheckedItem, SignedBundle, check_item
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.testing.invariants import sum_assets, sum_fees
from sequencer.testing.simulation.reference import ReferenceInterpreter
from sequencer.testing.simulation.workload import Mix, Workload, make_marker_key
from tests.support.core.execution import ACCOUNTS, GENESIS, UNFUNDED_ACCOUNT, EngineHarness, sign_token, verify_token

BLOCKS = 10
MAX_ITEMS_PER_BLOCK = 14

Items = list[tuple[bytes, CheckedItem]]
FEE_TOTAL = sum_fees(dict(EngineHarness().engine.get_state(0).get_entries()))


def make_log(seed: int, genesis: Genesis = GENESIS, mix: Mix | None = None) -> list[Items]:
    """Return the checked items of each block of a random log."""
    random = Random(seed)
    workload = Workload(genesis, (*ACCOUNTS, UNFUNDED_ACCOUNT), sign_token, random, mix or Mix())
    log = []
    for height in range(1, BLOCKS + 1):
        items = [workload.make_item(height) for _ in range(random.randrange(MAX_ITEMS_PER_BLOCK))]
        log.append([(item, check_item(item, genesis.item_rules, verify_token)) for item in items])
    return log


def check_log(seed: int) -> Counter[str]:
    """Execute a random log, check all invariants after each block and count the results by kind."""
    harness, reference, random = EngineHarness(), ReferenceInterpreter(GENESIS), Random(seed)
    seen: Counter[str] = Counter()
    for items in make_log(seed):
        block = harness.execute_items(items, step_work=random.randint(1, 6))
        assert reference.apply(block.header, items) == block.results, f"results differ from the reference, seed {seed}"
        assert_equal_states(harness, reference)
        assert_all_or_nothing(harness, block, items)
        assert_conserved(harness)
        seen.update(result.reason.split("@")[0].split(":")[-1] or "COMMIT" for result in block.results)
    return seen


def assert_equal_states(harness: EngineHarness, reference: ReferenceInterpreter) -> None:
    """Assert that the engine and the reference have the same rollup states and system state."""
    snapshot = {entry.namespace: get_state(harness, entry.namespace) for entry in harness.blocks[-1].exec_entries}
    for rollup, state in reference.states.items():
        assert snapshot[rollup] == state, f"state of rollup {rollup} differs from the reference"
    assert snapshot[0] == reference.system_state, "the system state differs"


def get_state(harness: EngineHarness, namespace: int) -> dict[str, object]:
    return dict(harness.engine.get_state(namespace).get_entries())


def assert_all_or_nothing(harness: EngineHarness, block: ExecutedBlock, items: Items) -> None:
    """Assert that a bundle's marker key is on all its rollups if it committed, and on none otherwise (A8)."""
    for result, (_, checked) in zip(block.results, items, strict=True):
        if isinstance(checked, SignedBundle) and result.status is not Status.INADMISSIBLE:
            markers = get_markers(harness, checked.bundle)
            assert markers == {1 if result.status is Status.COMMIT else None}, f"partial effect of {result}"


def get_markers(harness: EngineHarness, bundle: Bundle) -> set[object]:
    """Return the distinct values of the bundle's marker key across its rollups."""
    return {harness.get(rollup, make_marker_key(bundle)) for rollup in bundle.rollups}


def assert_conserved(harness: EngineHarness) -> None:
    """Assert that each rollup's assets, and the fee token, equal their genesis totals (A17)."""
    for rollup in GENESIS.rollups:
        state = dict(harness.engine.get_state(rollup.id).get_entries())
        assert sum_assets([state]) == sum_assets([dict(rollup.state)]), "an asset's supply changed"
    total = sum_fees(dict(harness.engine.get_state(0).get_entries()))
    assert total == FEE_TOTAL, "fee balances, stakes and burned fees do not add up"
