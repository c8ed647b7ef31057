"""Test controls, impersonation and keyless transactions in the execution engine."""

from typing import Any

import pytest
from msgspec.structs import replace

from sequencer.execution.atomicity import decision_records
from sequencer.execution.engine.capture import take_snapshot
from sequencer.execution.engine.commitments import matches_commitment
from sequencer.execution.engine.startup import restore_engine
from sequencer.protocol.chain.l1 import L1Config
from sequencer.protocol.ethereum.block import Header
from sequencer.protocol.ethereum.state import read_head
from sequencer.protocol.ethereum.transaction import LEGACY, MAX_CODE_BYTES, impersonate
from sequencer.protocol.items.bundle import Leg
from sequencer.protocol.items.extensions import control as controls
from sequencer.protocol.items.extensions.control import Control
from sequencer.protocol.items.extensions.evm_bundle import encode_evm_item, make_chain_condition
from sequencer.protocol.items.extensions.inbox import Deposit
from sequencer.protocol.items.outcome import Reason, Rejection, Status
from sequencer.protocol.results.executed import ExecutedBlock
from tests.support.core import execution
from tests.support.core.evm import ALICE, BOB, CHAIN_A, CHAIN_B, ROLLUPS, EvmHarness, encode_plain, make_evm_genesis
from tests.support.core.inbox import L1_SENDER, add_l1, certify_range, make_next_range
from tests.support.tools import needs_engine

pytestmark = needs_engine

CONTRACT = bytes([7]) * 20
STORE_TIMESTAMP = bytes.fromhex("425f55")
GENESIS = replace(make_evm_genesis({CONTRACT: STORE_TIMESTAMP}), is_development=True)
A = ROLLUPS[CHAIN_A]


class Harness(EvmHarness):
    def encode_leg(self, leg: Leg) -> bytes:
        return self.check(self.make_bundle(leg))[0]

    def encode_control(self, control: Control | controls.Fragment) -> bytes:
        return self.encode_leg(controls.make_control_leg(execution.ALICE, control))

    def apply(self, control: Control) -> ExecutedBlock:
        block = self.run(self.encode_control(control))
        assert block.results[0].status is Status.COMMIT
        assert matches_commitment(block)
        return block

    def get_head(self, chain_id: int = CHAIN_A) -> Header:
        return read_head(self.engine.state.latest.get_state(ROLLUPS[chain_id]))

    def describe(self) -> list[object]:
        return [
            (self.engine.state.latest.get_state(each).root, self.engine.state.system.get_state_bytes(each))
            for each in ROLLUPS.values()
        ]


@pytest.fixture
def harness() -> Harness:
    return Harness(GENESIS)


def edit(rollup: int, *fields: Any, **named: Any) -> Control:
    return controls.EditAccounts(rollup, (controls.AccountEdit(*fields, **named),))


def get_reason(harness: Harness, item: bytes) -> Reason | None:
    return checked.reason if isinstance(checked := harness.check_item(item), Rejection) else None


def test_A44b_other_networks_admit_no_control_and_no_transaction_without_a_signature_or_a_chain_id() -> None:
    harness = Harness()
    keyless = encode_plain(replace(harness.make(), type=LEGACY, chain_id=None), [make_chain_condition(CHAIN_A)])
    assert get_reason(harness, harness.encode_control(controls.Mine(1))) is Reason.UNKNOWN_KIND
    assert get_reason(harness, encode_evm_item([impersonate(harness.make()).raw])) is Reason.MALFORMED
    assert get_reason(harness, keyless) is Reason.WRONG_CHAIN


def test_A44b_network_with_an_l1_admits_only_the_controls_that_cannot_create_ether() -> None:
    harness = Harness(GENESIS)
    harness.genesis = replace(GENESIS, l1=L1Config(1, bytes(20)))
    for control in (controls.TakeSnapshot(1), controls.RevertToSnapshot(1), edit(A, BOB, nonce=1)):
        assert get_reason(harness, harness.encode_control(control)) is Reason.UNKNOWN_KIND
    assert get_reason(harness, encode_evm_item([impersonate(harness.make()).raw])) is Reason.MALFORMED
    assert get_reason(harness, harness.encode_control(controls.Mine(1))) is None


def test_A44b_malformed_control_or_one_for_another_kind_of_rollup_is_rejected(harness: Harness) -> None:
    leg = controls.make_control_leg(execution.ALICE, controls.Mine(1))
    for entries in ((), (b"\x93\x06\x00\x00",), (b"junk",), leg.entries * 2):
        assert get_reason(harness, harness.encode_leg(replace(leg, entries=entries))) is Reason.MALFORMED
    assert get_reason(harness, harness.encode_control(edit(1, BOB))) is Reason.UNKNOWN_ROLLUP


def test_A43_idle_rollup_seals_a_block_only_at_the_mining_interval(harness: Harness) -> None:
    assert harness.run(step_ms=60_000).evm_blocks == ()
    harness.apply(controls.SetMining(False, 5_000))
    assert [len(harness.run(step_ms=2_000).evm_blocks) for _ in range(5)] == [0, 0, 2, 0, 2]


def test_A43_impersonated_contract_sends_a_transaction(harness: Harness) -> None:
    harness.run(encode_plain(harness.make(to=CONTRACT, value=10**18)))
    before = harness.get_account(CHAIN_A, BOB).balance
    harness.run(encode_evm_item([impersonate(harness.make(sender=CONTRACT, nonce=1, value=5)).raw]))
    assert harness.get_account(CHAIN_A, BOB).balance == before + 5


def test_A43_transaction_without_a_chain_id_runs_on_each_rollup_that_its_item_names(harness: Harness) -> None:
    transaction = replace(harness.make(), type=LEGACY, chain_id=None)
    block = harness.run(*(encode_plain(transaction, [make_chain_condition(each)]) for each in ROLLUPS))
    assert len({result.item_id for result in block.results}) == 2
    assert [harness.get_account(each, ALICE).nonce for each in ROLLUPS] == [1, 1]


def test_A44_edit_changes_an_account_without_a_new_block(harness: Harness) -> None:
    address = bytes([9]) * 20
    word = (5).to_bytes(32)
    size = harness.engine.state.system.get_state_bytes(A)
    block = harness.apply(edit(A, address, (7).to_bytes(30), 3, bytes(2_000), ((word, word),)))
    assert block.evm_blocks == ()
    assert harness.get_account(CHAIN_A, address)[:2] == (3, 7)
    assert harness.get_storage(CHAIN_A, address, 5) == 5
    assert harness.engine.state.system.get_state_bytes(A) > size + 2_000


def test_A44e_mined_blocks_form_a_chain_on_every_rollup(harness: Harness) -> None:
    block = harness.apply(controls.Mine(3, 60))
    assert [(each.rollup, each.header.number) for each in block.evm_blocks] == [
        (r, n) for r in (4, 5) for n in (1, 2, 3)
    ]
    assert harness.get_head().timestamp == block.evm_blocks[0].header.timestamp + 120
    harness.run(encode_plain(harness.make()), step_ms=5_000)
    assert harness.get_head().timestamp == block.evm_blocks[0].header.timestamp + 125


def test_A44g_exact_timestamp_holds_until_a_block_is_sealed_and_then_runs_on_all_rollups(harness: Harness) -> None:
    harness.apply(controls.SetTime(2**32, is_exact=True))
    harness.run(encode_plain(harness.make(to=CONTRACT)), step_ms=9_000)
    harness.apply(controls.IncreaseTime(100))
    harness.run(encode_plain(harness.make(CHAIN_B, to=CONTRACT)), step_ms=2_000)
    assert [harness.get_storage(each, CONTRACT) for each in ROLLUPS] == [2**32, 2**32 + 102]


def test_A44d_revert_restores_all_rollups_and_the_clock_and_discards_later_snapshots(harness: Harness) -> None:
    harness.apply(controls.Mine(1))
    harness.apply(controls.TakeSnapshot(1))
    before = harness.describe()
    system_bytes = harness.engine.state.system.get_state_bytes(0)
    timestamp = harness.get_head().timestamp
    harness.run(harness.encode_bundle(harness.make(to=CONTRACT), harness.make(CHAIN_B, to=bytes([8]) * 20, value=1)))
    harness.apply(controls.TakeSnapshot(2))
    harness.apply(edit(A, BOB, code=bytes(3_000)))
    harness.apply(controls.Mine(256, 3_600))
    harness.apply(controls.RevertToSnapshot(1))
    assert harness.describe() == before
    assert harness.engine.state.system.get_state_bytes(0) < system_bytes
    assert [harness.run(harness.encode_control(controls.RevertToSnapshot(n))).results[0].reason for n in (1, 2)] == [
        "NO_SNAPSHOT"
    ] * 2
    harness.apply(controls.Mine(1))
    assert harness.get_head().timestamp <= timestamp + 1


def test_A44d_restored_engine_reverts_to_a_snapshot_from_before_the_restart(harness: Harness) -> None:
    harness.apply(controls.TakeSnapshot(1))
    harness.run(encode_plain(harness.make(to=CONTRACT)))
    restored = Harness(GENESIS)
    restored.engine = restore_engine(GENESIS, take_snapshot(harness.engine.state), harness.engine.state.header)
    for item in (encode_plain(harness.make(CHAIN_B)), harness.encode_control(controls.RevertToSnapshot(1))):
        assert restored.run(item).commitment == harness.run(item).commitment
    assert restored.get_storage(CHAIN_A, CONTRACT) == 0


def test_A44d_transaction_that_runs_again_after_a_revert_leaves_the_outcome_window_twice(
    harness: Harness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(decision_records, "MAX_DEPENDENCY_HEIGHTS", 3)
    harness.apply(controls.TakeSnapshot(1))
    (first,) = harness.run(item := encode_plain(harness.make())).results
    harness.apply(controls.RevertToSnapshot(1))
    harness.run(item)
    restored = restore_engine(GENESIS, take_snapshot(harness.engine.state), harness.engine.state.header)
    assert restored.state.items.outcomes.get_status(first.item_id) is Status.COMMIT
    harness.execute_empty(2)
    assert harness.engine.state.items.outcomes.get_status(first.item_id) is Status.COMMIT
    harness.execute_empty(1)
    assert harness.engine.state.items.outcomes.get_status(first.item_id) is None


def test_A44c_height_with_a_control_admits_no_transaction_and_no_second_control(harness: Harness) -> None:
    items = encode_plain(harness.make()), *(harness.encode_control(controls.Mine(1)) for _ in range(2))
    assert [result.reason for result in harness.run(*items).results] == ["GAS_FULL", "", "BUSY"]
    assert harness.get_head().number == 1


def test_A44d_snapshots_are_discarded_when_their_log_exceeds_half_of_the_system_quota() -> None:
    harness = Harness(replace(make_evm_genesis(system_state_quota=1 << 16), is_development=True))
    harness.apply(controls.TakeSnapshot(1))
    for _ in range(8):
        harness.apply(controls.Mine(256))
        assert harness.engine.state.system.get_state_bytes(0) < 1 << 16
    assert harness.run(harness.encode_control(controls.RevertToSnapshot(1))).results[0].reason == "NO_SNAPSHOT"


def test_A44e_mined_items_run_last_in_their_order_and_an_invalid_one_is_skipped(harness: Harness) -> None:
    ordinary, first, second = (encode_plain(harness.make(nonce=nonce)) for nonce in range(3))
    control = controls.MineItems((first, b"junk", second), controls.Trigger.MANUAL)
    block = harness.run(harness.encode_control(control), ordinary)
    assert (block.appended, [len(each.transactions) for each in block.evm_blocks]) == ((first, second), [3, 0])
    assert matches_commitment(block)


def test_A44f_fragments_of_a_control_survive_a_restart(harness: Harness) -> None:
    for fragment in controls.split_control(edit(A, BOB, nonce=5, code=bytes(150_000)), 1):
        assert harness.get_account(CHAIN_A, BOB).nonce == 0
        harness.run(harness.encode_control(fragment))
        harness.engine = restore_engine(GENESIS, take_snapshot(harness.engine.state), harness.engine.state.header)
    assert harness.get_account(CHAIN_A, BOB).nonce == 5


@pytest.mark.parametrize("code", [b"", b"\xef", b"\xef\x00", b"\xef\x01", b"\xef\x01\x00" + BOB, b"\xef\x01\x01" + BOB])
def test_A44_transactions_run_after_an_edit_with_extreme_values(harness: Harness, code: bytes) -> None:
    harness.apply(edit(A, BOB, b"\xff" * 30, 2**64 - 1, code))
    harness.apply(controls.EditChain(A, coinbase=BOB, base_fee=0))
    harness.run(encode_plain(harness.make(value=1, max_priority_fee_per_gas=1)))
    assert harness.get_account(CHAIN_A, ALICE).nonce == 1


def test_A43_oversized_init_code_is_refused_by_the_state_and_elsewhere_by_the_stateless_checks(
    harness: Harness,
) -> None:
    item = encode_plain(harness.make(to=b"", data=bytes(2 * MAX_CODE_BYTES + 1), gas=10**6))
    assert harness.run(item).results[0].reason == "OVERSIZE"
    assert get_reason(Harness(), item) is Reason.MALFORMED


def test_A44c_control_aborts_before_a_deposit_of_its_height_which_then_gets_its_block() -> None:
    harness = Harness(add_l1(GENESIS))
    inbox_range = make_next_range(harness.engine, Deposit(L1_SENDER, A, BOB.rjust(32, b"\0"), 5))
    block = harness.run(harness.encode_control(controls.IncreaseTime(1)), certify_range(harness.genesis, inbox_range))
    assert harness.get_head().number == 1
    assert [result.reason for result in block.results] == ["BUSY", "", ""]


def test_A43_transaction_sees_the_timestamp_of_its_block_when_the_clock_is_at_its_limit(harness: Harness) -> None:
    harness.apply(controls.IncreaseTime(controls.MAX_SECONDS))
    harness.run(encode_plain(harness.make(to=CONTRACT)))
    assert harness.get_storage(CHAIN_A, CONTRACT) == harness.get_head().timestamp == controls.MAX_SECONDS
