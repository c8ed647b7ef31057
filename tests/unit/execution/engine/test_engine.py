"""The engine's block lifecycle, commitments and queries."""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial

import pytest

from sequencer.execution.engine import history
from sequencer.execution.engine.block_run import OUTCOMES_PER_WORK, WORK_PER_FLUSH
from sequencer.execution.engine.capture import take_snapshot
from sequencer.execution.engine.commitments import compute_namespace_entries, compute_outcome_root
from sequencer.execution.engine.history import PROOF_HEIGHTS
from sequencer.execution.engine.startup import restore_engine, start_engine
from sequencer.execution.engine.state_proofs import prove_fee_balance, prove_state
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.crypto.merkle import compute_root
from sequencer.protocol.errors import LocalError
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.leaves import encode_envelope_leaf, encode_leg_leaf
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.state.state_proof import KeyProof
from sequencer.vm.builtin.interpreter import BuiltinVM
from sequencer.vm.definition import VMDefinition
from sequencer.vm.interface import BlockContext, Outputs
from sequencer.vm.registry import BUILTIN_VMS
from tests.support.core.execution import (
    ALICE,
    ALPHA,
    BALANCE,
    BETA,
    BOB,
    FEE_BALANCE,
    GAMMA,
    GENESIS,
    EngineHarness,
    make_child,
    make_leg,
    set_key,
    transfer,
)

LEG = make_leg(ALPHA, transfer(BOB, 5))
EMPTY_ROOT = compute_root(())


def test_genesis_commitment_has_no_parent_and_empty_roots() -> None:
    commitment = start_engine(GENESIS).state.commitment
    assert (commitment.height, commitment.block_digest) == (0, GENESIS.header.digest)
    assert (commitment.parent, commitment.genesis_hash) == (ZERO_DIGEST, GENESIS.network_id)
    assert commitment.batch_root == commitment.outcome_root == commitment.pending_root == EMPTY_ROOT


def test_commitment_links_to_its_parent_block_and_committee() -> None:
    harness = EngineHarness()
    first = harness.execute()
    second = harness.execute()
    assert second.commitment.parent == first.commitment.digest
    assert second.commitment.block_digest == second.header.digest
    assert second.commitment.validators_hash == GENESIS.committee.digest


def test_E2_block_with_an_outcome_is_a_signed_height_whatever_its_time() -> None:
    harness = EngineHarness()
    assert all(harness.execute(harness.make_bundle(LEG)).is_signed_height for _ in range(5))


def test_E2_one_empty_block_per_commitment_interval_is_a_signed_height() -> None:
    """The interval is 200 ms, and the harness makes a block every 40 ms."""
    harness = EngineHarness()
    signed_heights = [harness.execute().is_signed_height for _ in range(10)]
    assert signed_heights == [False, False, False, False, True] * 2


def test_queries_do_not_see_an_unfinished_block() -> None:
    harness = EngineHarness()
    harness.engine.begin(make_child(GENESIS.header), [harness.check(harness.make_bundle(LEG))])
    harness.engine.step(1)
    during = (
        harness.get_balance(ALPHA, BOB),
        harness.engine.admission.get_sequence(ALICE, 0),
        harness.engine.state.height,
    )
    harness.engine.complete()
    assert during == (BALANCE, 0, 0)
    assert (harness.get_balance(ALPHA, BOB), harness.engine.state.height) == (BALANCE + 5, 1)


def test_step_returns_true_once_all_items_are_applied() -> None:
    harness = EngineHarness()
    harness.engine.begin(make_child(GENESIS.header), [harness.check(harness.make_bundle(LEG)) for _ in range(5)])
    assert [harness.engine.step(2) for _ in range(3)] == [False, False, True]
    assert harness.engine.is_busy


def test_heavy_bundle_uses_up_a_whole_step() -> None:
    harness = EngineHarness()
    many = replace(LEG, operations=LEG.operations * 64)
    harness.engine.begin(
        make_child(GENESIS.header), [harness.check(harness.make_bundle(*[many] * 16)) for _ in range(3)]
    )
    assert [harness.engine.step(256) for _ in range(4)] == [False, False, False, True]


def test_empty_block_has_no_results() -> None:
    assert EngineHarness().execute().results == ()


def test_step_size_does_not_affect_the_block() -> None:
    blocks = []
    for step_work in (1, 2, 3, 100):
        harness = EngineHarness()
        bundles = [harness.make_bundle(LEG, make_leg(GAMMA, set_key(f"kv/{n}", n))) for n in range(7)]
        blocks.append(harness.execute_items([harness.check(bundle) for bundle in bundles], step_work))
    assert all(block == blocks[0] for block in blocks)


def test_A16_dep_is_visible_across_steps_of_one_block() -> None:
    harness = EngineHarness()
    first = harness.make_bundle(LEG)
    second = harness.make_bundle(LEG, deps=(first.id,))
    block = harness.execute_items([harness.check(first), harness.check(second)], step_work=1)
    assert block.results[1].status is Status.COMMIT


def test_block_with_the_wrong_height_or_parent_is_rejected() -> None:
    engine = start_engine(GENESIS)
    child = make_child(GENESIS.header)
    for wrong in (make_child(child), replace(child, parent_digest=bytes(32)), GENESIS.header):
        with pytest.raises(LocalError):
            engine.begin(wrong, [])


def test_begin_step_and_finish_out_of_order_raise() -> None:
    harness = EngineHarness()
    with pytest.raises(LocalError):
        harness.engine.step(1)
    harness.engine.begin(make_child(GENESIS.header), [harness.check(harness.make_bundle(LEG))])
    with pytest.raises(LocalError):
        harness.engine.finish()
    with pytest.raises(LocalError):
        harness.engine.begin(make_child(GENESIS.header), [])


def test_embedded_rollup_configured_as_external_is_rejected() -> None:
    with pytest.raises(LocalError, match=f"rollup {ALPHA}"):
        start_engine(GENESIS, frozenset({ALPHA}))


def test_query_for_an_unknown_rollup_raises() -> None:
    with pytest.raises(LocalError, match="rollup 9"):
        start_engine(GENESIS).state.latest.get_state(9).get("kv/a")


def test_A2_namespace_lists_include_inadmissible_items() -> None:
    harness = EngineHarness()
    bundle = harness.make_bundle(LEG, make_leg(GAMMA, set_key("kv/m")))
    garbage = (b"x", harness.check(bundle)[1])
    block = harness.execute_items([harness.check(bundle), garbage])
    namespaces = {listed.namespace: listed.leaves for listed in block.namespaces}
    assert list(namespaces) == [0, ALPHA, GAMMA]
    assert namespaces[0] == (encode_envelope_leaf(1, bundle.id),) * 2
    assert namespaces[GAMMA] == (encode_leg_leaf(bundle.id, 1, 2, bundle.legs[1].digest),) * 2


def test_incremental_batch_root_equals_the_root_recomputed_from_the_lists() -> None:
    harness = EngineHarness()
    block = harness.execute(*(harness.make_bundle(LEG, make_leg(GAMMA, set_key("kv/m"))) for _ in range(7)))
    assert block.commitment.batch_root == compute_root(compute_namespace_entries(block.namespaces))


def test_outcomes_are_sorted_by_id_and_exclude_inadmissible_items() -> None:
    harness = EngineHarness()
    block = harness.execute(*(harness.make_bundle(LEG) for _ in range(20)), harness.make_bundle(LEG, sequence=99))
    ids = [leaf.bundle_id for leaf in block.outcomes]
    assert ids == sorted(ids)
    assert len(ids) == 20


def test_receipt_root_covers_the_committed_legs_of_its_rollup() -> None:
    roots = []
    for amount in (1, 2):
        harness = EngineHarness()
        block = harness.execute(harness.make_bundle(make_leg(ALPHA, transfer(BOB, amount))))
        roots.append([entry.receipt_root for entry in block.exec_entries])
    assert roots[0][ALPHA] != roots[1][ALPHA]
    assert roots[0][BETA] == roots[1][BETA] == EMPTY_ROOT


def test_state_proofs_are_available_for_retained_heights_only() -> None:
    harness = EngineHarness()
    harness.execute(harness.make_bundle(LEG))
    harness.execute_empty(PROOF_HEIGHTS)
    assert prove_fee_balance(harness.engine.state, 1, ALICE)  # The blocks were fast.
    harness.execute(step_ms=history.PROOF_MS)
    newest = harness.engine.state.height
    oldest = newest - PROOF_HEIGHTS + 1
    proof = KeyProof.from_bytes(prove_fee_balance(harness.engine.state, oldest, ALICE))
    assert proof.value == FEE_BALANCE - 1_000
    for height in (oldest - 1, newest + 1):
        with pytest.raises(LocalError, match=f"height {height}"):
            prove_state(harness.engine.state, height, ALPHA, "kv/a")


@pytest.mark.parametrize(("max_bytes", "retained"), [(0, history.MIN_PROOF_HEIGHTS), (40_000, 12)])
def test_history_over_its_byte_limit_evicts_the_oldest_heights(
    max_bytes: int, retained: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(history, "MAX_HISTORY_BYTES", max_bytes)
    harness = EngineHarness()
    for number in range(40):
        harness.execute(harness.make_bundle(make_leg(GAMMA, set_key("kv/a", bytes([number]) * 1_000))))
    assert harness.engine.state.history.read(41 - retained, GAMMA, "kv/a").value == bytes([40 - retained]) * 1_000
    with pytest.raises(LocalError, match="height 10"):
        harness.engine.state.history.read(10, GAMMA, "kv/a")


def test_flushes_within_a_block_do_not_change_its_result() -> None:
    harness = EngineHarness()
    legs = [make_leg(GAMMA, set_key(f"kv/{number % 100}", number % 3)) for number in range(WORK_PER_FLUSH + 50)]
    items = [harness.check(harness.make_bundle(leg, LEG)) for leg in legs]
    assert harness.execute_items(items, step_work=7) == EngineHarness().execute_items(items, step_work=len(items))


def test_outcomes_of_a_large_block_are_hashed_in_several_steps() -> None:
    harness = EngineHarness()
    count = 4 * OUTCOMES_PER_WORK
    engine = harness.engine
    engine.begin(make_child(engine.state.header), [harness.check(harness.make_bundle(LEG)) for _ in range(count)])
    engine.step(count)
    assert [engine.step(1) for _ in range(4)] == [False, False, False, True]
    block = engine.finish()
    assert block.commitment.outcome_root == compute_outcome_root(sorted(block.outcomes))


def test_proof_of_an_invalid_key_raises() -> None:
    with pytest.raises(LocalError, match="key"):
        prove_state(start_engine(GENESIS).state, 0, ALPHA, "not a key")


def test_failures_report_expected_and_actual_values_for_each_rollup() -> None:
    harness = EngineHarness()
    bundle = harness.make_bundle(
        make_leg(BETA, transfer(BOB, BALANCE + 1)), make_leg(ALPHA, transfer(BOB, BALANCE + 2, "ETH"))
    )
    harness.execute(bundle)
    failures = harness.engine.state.items.explanations.get_failures(bundle.id)
    key = f"balance/ETH/{ALICE.hex()}"
    assert [failure.rollup for failure in failures] == [ALPHA, BETA]
    assert failures[0][1:] == (
        "INSUFFICIENT",
        "legs[1].operations[0]",
        f"{key} at least {BALANCE + 2}",
        str(BALANCE),
    )
    assert harness.engine.state.items.explanations.get_failures(bytes(32)) == ()


def test_dry_run_predicts_the_result_and_changes_nothing() -> None:
    harness = EngineHarness()
    good = harness.make_bundle(LEG)
    bad = harness.make_bundle(make_leg(ALPHA, transfer(BOB, 2**63)), sequence=0)
    gap = harness.make_bundle(LEG, sequence=5)
    before = take_snapshot(harness.engine.state)
    checks = [harness.engine.predictor.dry_run(bundle) for bundle in (good, bad, gap)]
    assert [check.status for check in checks] == [Status.COMMIT, Status.ABORT, Status.INADMISSIBLE]
    assert [check.fee for check in checks] == [1_000, 1_000, 0]
    assert checks[1].failures[0].code == "INSUFFICIENT"
    assert checks[2].rejection is not None
    assert take_snapshot(harness.engine.state) == before


class CustomVM(BuiltinVM):
    """Ignores operations. It records each leg's bundle and seals each block with a write."""

    def execute_leg(
        self, bundle: Bundle, index: int, earlier_outputs: Sequence[Outputs | None], block: BlockContext
    ) -> Outputs:
        self.journal.apply_writes({"last_bundle": bundle.id})
        return {}

    def trace_access(self, leg: object) -> None:
        return None

    def end_block(self, block: BlockContext) -> None:
        self.journal.apply_writes({"sealed": block.height})


def test_A8_custom_vm_commits_aborts_and_restores_together_with_builtin_ones() -> None:
    vms = {**BUILTIN_VMS, "key_value": VMDefinition(make_factory=lambda rollup, genesis: partial(CustomVM, {}, {}))}
    harness = EngineHarness()
    harness.engine = start_engine(GENESIS, vms=vms)
    committed = harness.make_bundle(make_leg(GAMMA), LEG)
    aborted = harness.make_bundle(make_leg(GAMMA), make_leg(ALPHA, transfer(BOB, 2**63)))
    block = harness.execute(committed, aborted)
    assert (harness.get(GAMMA, "last_bundle"), harness.get(GAMMA, "sealed")) == (committed.id, 1)
    harness.engine = restore_engine(GENESIS, take_snapshot(harness.engine.state), block.header, vms=vms)
    harness.execute()
    assert (harness.get(GAMMA, "last_bundle"), harness.get(GAMMA, "sealed")) == (committed.id, 2)
