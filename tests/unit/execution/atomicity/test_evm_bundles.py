"""Ethereum transactions and bundles in the execution engine."""

from dataclasses import replace
from itertools import pairwise
from random import Random
from typing import Any

import pytest
from msgspec import structs

from sequencer.execution.atomicity.state_quota import LARGE_WITHDRAWAL_GWEI
from sequencer.execution.engine.capture import take_snapshot
from sequencer.execution.engine.commitments import matches_commitment
from sequencer.execution.engine.startup import restore_engine
from sequencer.execution.proofs import build_receipt
from sequencer.node.genesis.evm_accounts import ACCOUNT_BALANCE, enable_withdrawals
from sequencer.node.store.encoding import decode_executed_block, encode_executed_block
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.ethereum.block import DEFAULT_COINBASE, MIN_BASE_FEE
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.state import read_code, read_head
from sequencer.protocol.ethereum.transaction import Transaction, decode_transaction
from sequencer.protocol.ethereum.withdrawals import WITHDRAWALS_ADDRESS
from sequencer.protocol.items.extensions.evm_bundle import EvmCondition, EvmConditionKind, encode_evm_item
from sequencer.protocol.items.outcome import Reason, Rejection, Status
from sequencer.protocol.light.receipts import verify_receipt
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.sdk.abi import encode_call
from tests.support.core.evm import (
    ALICE,
    BOB,
    CAROL,
    CHAIN_A,
    CHAIN_B,
    DAVE,
    FOREVER,
    MAX_ITEM_GAS,
    ROLLUPS,
    EvmHarness,
    authorize,
    encode_plain,
    make_evm_genesis,
    sign,
)
from tests.support.core.execution import make_child, make_leg, sign_certificate
from tests.support.tools import needs_engine

pytestmark = needs_engine

COUNTER, REVERTER, LOOP, CREATOR = (number.to_bytes(20) for number in (0x1100, 0x1200, 0x1300, 0x1400))
CONTRACTS = {
    COUNTER: bytes.fromhex("5f546001015f555f5fa0"),  # Increments slot 0 and emits a log.
    REVERTER: bytes.fromhex("602a5f5260205ffd"),  # Reverts with the word 42.
    LOOP: bytes.fromhex("5b5f56"),
    CREATOR: bytes.fromhex("5f5f5ff0"),
}


def make_harness(**parameters: Any) -> EvmHarness:
    return EvmHarness(make_evm_genesis(CONTRACTS, **parameters))


@pytest.fixture
def harness() -> EvmHarness:
    return make_harness()


def get_results(block: ExecutedBlock) -> list[tuple[Status, str]]:
    return [(result.status, result.reason) for result in block.results]


def get_entries(harness: EvmHarness, chain_id: int) -> set[tuple[str, object]]:
    """Return a rollup's state without the entries that every sealed block changes."""
    entries = harness.engine.state.latest.get_state(ROLLUPS[chain_id]).get_entries()
    return {(key, value) for key, value in entries if not key.startswith("h")}


def get_rejection(harness: EvmHarness, item: bytes) -> Reason:
    checked = harness.check_item(item)
    assert isinstance(checked, Rejection)
    return checked.reason


def test_A32_plain_transaction_moves_ether_burns_the_base_fee_and_has_its_hash_as_id(harness: EvmHarness) -> None:
    transaction = harness.make(value=5, max_fee_per_gas=3 * MIN_BASE_FEE, max_priority_fee_per_gas=7)
    (result,) = harness.run(encode_plain(transaction)).results
    assert (result.status, result.item_id) == (Status.COMMIT, sign(transaction).hash)
    assert harness.get_account(CHAIN_A, ALICE)[:2] == (1, ACCOUNT_BALANCE - 5 - 21_000 * (MIN_BASE_FEE + 7))
    assert harness.get_account(CHAIN_A, BOB).balance == ACCOUNT_BALANCE + 5
    assert harness.get_account(CHAIN_A, DEFAULT_COINBASE).balance == 21_000 * 7


def test_A32_bundle_commits_on_both_chains(harness: EvmHarness) -> None:
    block = harness.run(harness.encode_bundle(harness.make(to=COUNTER), harness.make(CHAIN_B, BOB, to=COUNTER)))
    assert get_results(block) == [(Status.COMMIT, "")]
    assert [harness.get_storage(chain_id, COUNTER) for chain_id in ROLLUPS] == [1, 1]
    assert [len(sealed.transactions[0].logs) for sealed in block.evm_blocks] == [1, 1]


def test_A32_aborted_bundle_changes_only_its_senders_nonces_and_gas(harness: EvmHarness) -> None:
    before = {chain_id: get_entries(harness, chain_id) for chain_id in ROLLUPS}
    legs = harness.make(to=COUNTER, value=9), harness.make(CHAIN_B, BOB, to=REVERTER), harness.make(to=COUNTER)
    item = harness.encode_bundle(*legs)
    block = harness.run(item)
    assert get_results(block) == [(Status.ABORT, "NO:evm-b:REVERT@legs[1]")]
    for chain_id, sender, sealed in zip(ROLLUPS, (ALICE, BOB), block.evm_blocks, strict=True):
        assert {key for key, _ in before[chain_id] ^ get_entries(harness, chain_id)} == {f"a/{sender.hex()}"}
        cost = MIN_BASE_FEE * sealed.header.gas_used
        assert harness.get_account(chain_id, sender)[:2] == (len(sealed.transactions), ACCOUNT_BALANCE - cost)
        assert not any(included.is_success or included.logs for included in sealed.transactions)
    ran, skipped = block.evm_blocks[0].transactions
    assert ran.gas_used > 45_000
    assert skipped.gas_used == 25_300
    assert block.evm_blocks[1].transactions[0].revert_data == (42).to_bytes(32)
    assert get_results(harness.run(item)) == [(Status.INADMISSIBLE, "SEQUENCE_USED")]


def test_A32_leg_may_spend_ether_from_an_earlier_leg_and_aborts_without_it(harness: EvmHarness) -> None:
    amount = ACCOUNT_BALANCE * 3 // 2
    unfunded = harness.encode_bundle(harness.make(value=1), harness.make(sender=BOB, to=CAROL, value=amount))
    funded = harness.encode_bundle(
        harness.make(value=ACCOUNT_BALANCE * 3 // 4), harness.make(sender=BOB, to=CAROL, value=amount)
    )
    expected = [(Status.ABORT, "NO:evm-a:INSUFFICIENT@legs[1]"), (Status.COMMIT, "")]
    assert get_results(harness.run(unfunded, funded)) == expected


def test_A30_lifted_reordered_spliced_and_wrapped_legs_are_refused(harness: EvmHarness) -> None:
    first, second = harness.bind(harness.make(), harness.make(CHAIN_B, BOB))
    other_first, other_second = harness.bind(harness.make(nonce=0), harness.make(CHAIN_B, BOB, nonce=0, value=1))
    plain = sign(harness.make(sender=CAROL)).raw
    condition = EvmCondition(CHAIN_A, EvmConditionKind.MAX_TIMESTAMP, bytes(32))
    for item in (
        encode_evm_item([first]),
        encode_evm_item([first, second]),
        encode_evm_item([first], FOREVER),
        encode_evm_item([second, first], FOREVER),
        encode_evm_item([first, other_second], FOREVER),
        encode_evm_item([other_first, second], FOREVER),
        encode_evm_item([first, second, plain], FOREVER),
        encode_evm_item([plain], FOREVER),
        encode_evm_item([first, second], FOREVER + 1),
        encode_evm_item([first, second], FOREVER, [condition]),
    ):
        assert get_rejection(harness, item) is Reason.BAD_BINDING
    item = encode_evm_item([first, second], FOREVER)
    assert get_rejection(EvmHarness(replace(harness.genesis, name="other")), item) is Reason.BAD_BINDING
    assert get_results(harness.run(item, item)) == [(Status.COMMIT, ""), (Status.INADMISSIBLE, "SEQUENCE_USED")]


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"chain_id": 1}, Reason.WRONG_CHAIN),
        ({"chain_id": None, "type": 0}, Reason.WRONG_CHAIN),
        ({"gas": 20_999}, Reason.MALFORMED),
        ({"gas": MAX_ITEM_GAS + 1}, Reason.OVERSIZE),
        ({"max_fee_per_gas": MIN_BASE_FEE - 1}, Reason.UNDERPRICED),
        ({"max_priority_fee_per_gas": MIN_BASE_FEE + 1}, Reason.MALFORMED),
        ({"to": b"", "data": bytes(49_153), "gas": 10**6}, Reason.MALFORMED),
        ({"nonce": 1}, Reason.SEQUENCE_GAP),
        ({"value": ACCOUNT_BALANCE}, Reason.UNFUNDED),
    ],
)
def test_A29_A31_invalid_transaction_changes_nothing(harness: EvmHarness, fields: Any, reason: Reason) -> None:
    before = harness.engine.state.latest.get_state(ROLLUPS[CHAIN_A]).root
    block = harness.run(encode_plain(structs.replace(harness.make(), **fields)))
    assert get_results(block) == [(Status.INADMISSIBLE, reason.value)]
    assert (harness.engine.state.latest.get_state(ROLLUPS[CHAIN_A]).root, block.evm_blocks) == (before, ())


def test_A29_bundle_of_operations_cannot_address_an_evm_rollup(harness: EvmHarness) -> None:
    assert get_results(harness.execute(harness.make_bundle(make_leg(ROLLUPS[CHAIN_A])))) == [
        (Status.INADMISSIBLE, "UNKNOWN_ROLLUP")
    ]


def test_A31_bundle_is_inadmissible_after_its_last_second(harness: EvmHarness) -> None:
    now = harness.engine.state.time_ms // 1_000
    items = [harness.encode_bundle(harness.make(nonce=0), valid_until=second) for second in (now - 1, now)]
    assert get_results(harness.run(*items)) == [(Status.INADMISSIBLE, "EXPIRED"), (Status.COMMIT, "")]


@pytest.mark.parametrize(
    ("kind", "true_value", "false_value"),
    [
        (EvmConditionKind.MIN_BLOCK_NUMBER, 1, 9),
        (EvmConditionKind.MAX_BLOCK_NUMBER, 1, 0),
        (EvmConditionKind.MIN_TIMESTAMP, 1_000, 1_001),
        (EvmConditionKind.MAX_TIMESTAMP, 1_000, 999),
        (EvmConditionKind.STORAGE, 0, 1),
        (EvmConditionKind.BALANCE, 0, 1),
        (EvmConditionKind.NONCE, 1, 0),
        (EvmConditionKind.CODE_HASH, int.from_bytes(keccak(CONTRACTS[COUNTER])), 0),
    ],
)
def test_A31_false_condition_is_free_if_unsigned_and_aborts_if_signed(
    harness: EvmHarness, kind: EvmConditionKind, true_value: int, false_value: int
) -> None:
    true, false = (EvmCondition(CHAIN_B, kind, value.to_bytes(32), COUNTER) for value in (true_value, false_value))
    block = harness.run(
        encode_plain(harness.make(nonce=0), [true, false]),
        encode_plain(harness.make(), [true]),
        harness.encode_bundle(harness.make(), conditions=[true, false]),
        harness.encode_bundle(harness.make(), conditions=[true]),
    )
    assert get_results(block) == [
        (Status.INADMISSIBLE, "CONDITION_FAILED"),
        (Status.COMMIT, ""),
        (Status.ABORT, "NO:evm-b:CONDITION@conditions[1]"),
        (Status.COMMIT, ""),
    ]


@pytest.mark.parametrize(("to", "status"), [(COUNTER, Status.COMMIT), (REVERTER, Status.ABORT)])
def test_A32_receipt_proves_the_outcome_and_the_transaction_hashes(
    harness: EvmHarness, to: bytes, status: Status
) -> None:
    raws = harness.bind(harness.make(), harness.make(CHAIN_B, to=to))
    block = harness.run(encode_evm_item(raws, FOREVER))
    certificate = sign_certificate(block.commitment, genesis=harness.genesis)
    receipt = build_receipt(block, (), certificate, block.results[0].item_id)
    verified = verify_receipt(receipt, harness.genesis, verify_ed25519)
    assert (verified.status, verified.rollups) == (status, tuple(ROLLUPS.values()))
    assert verified.leg_digests == tuple(decode_transaction(raw).hash for raw in raws)


def test_A33_rollup_seals_a_block_per_height_with_transactions_and_after_two_idle_seconds(harness: EvmHarness) -> None:
    genesis_hash = read_head(harness.engine.state.latest.get_state(ROLLUPS[CHAIN_A])).hash
    blocks = [harness.run(encode_plain(harness.make())), harness.run(step_ms=1_900), harness.run(step_ms=100)]
    assert [[each.header.number for each in block.evm_blocks] for block in blocks] == [[1], [], [2, 1]]
    assert blocks[0].evm_blocks[0].header.parent_hash == genesis_hash
    assert blocks[2].evm_blocks[0].header.parent_hash == blocks[0].evm_blocks[0].hash
    history = harness.engine.state.evm_histories.by_rollup[ROLLUPS[CHAIN_A]]
    assert [read_head(state).number for number in range(-1, 4) if (state := history.get(number))] == [0, 1, 2]


def test_A33_stored_block_matches_its_commitment_unless_its_header_is_altered(harness: EvmHarness) -> None:
    block = harness.run(encode_plain(harness.make(to=COUNTER)))
    assert decode_executed_block(encode_executed_block(block)) == block
    assert matches_commitment(block)
    (sealed,) = block.evm_blocks
    altered = replace(sealed, encoded_header=sealed.header._replace(gas_used=1).to_bytes())
    assert not matches_commitment(replace(block, evm_blocks=(altered,)))


def test_A33_result_depends_neither_on_the_step_size_nor_on_a_restore() -> None:
    commitments = set()
    for step_work in (1, 64, 10**6):
        harness = make_harness()
        for _ in range(2):
            harness.run(
                *(encode_plain(harness.make(to=COUNTER)) for _ in range(20)),
                harness.encode_bundle(harness.make(to=COUNTER), harness.make(CHAIN_B, to=LOOP, gas=600_000)),
                step_work=step_work,
            )
            if step_work == 64:
                engine = harness.engine
                harness.engine = restore_engine(harness.genesis, take_snapshot(engine.state), engine.state.header)
        assert harness.get_storage(CHAIN_A, COUNTER) == 40
        commitments.add(harness.engine.state.commitment)
    assert len(commitments) == 1


def test_A34_long_transaction_runs_in_many_steps_and_is_invisible_until_it_ends(harness: EvmHarness) -> None:
    item = encode_plain(harness.make(to=LOOP, gas=1_021_000))
    harness.engine.begin(make_child(harness.engine.state.header), [(item, harness.check_item(item))])
    steps = 0
    while not harness.engine.step(1):
        steps += 1
        assert harness.get_account(CHAIN_A, ALICE).nonce == 0
    assert steps >= 9
    assert get_results(harness.engine.finish()) == [(Status.ABORT, "NO:evm-a:HALT@legs[0]")]


def test_A34_items_are_inadmissible_until_the_gas_budgets_of_their_own_rollups_have_refilled() -> None:
    harness = make_harness(evm_gas_burst=30_000, evm_gas_per_second=10_000)
    first, second, third = (encode_plain(harness.make(max_fee_per_gas=2 * MIN_BASE_FEE)) for _ in range(3))
    both = harness.encode_bundle(harness.make(CHAIN_B), harness.make(sender=BOB))
    other = harness.make(CHAIN_B, BOB)
    block = harness.run(first, second, third, both, encode_plain(other))
    assert [reason for _, reason in get_results(block)] == ["", "", "GAS_FULL", "GAS_FULL", ""]
    assert list(map(harness.engine.state.meters.get_available_gas, ROLLUPS.values())) == [-12_000, 9_000]
    assert get_results(harness.run(third, step_ms=1_200)) == [(Status.INADMISSIBLE, "GAS_FULL")]
    assert get_results(harness.run(third, step_ms=1)) == [(Status.COMMIT, "")]


def make_full_harness() -> EvmHarness:
    """Return a network whose first EVM rollup has no room."""
    genesis = make_evm_genesis(CONTRACTS)
    full = ROLLUPS[CHAIN_A]
    state = enable_withdrawals(genesis.get_rollup(full).state)
    rollups = tuple(replace(each, state=state) if each.id == full else each for each in genesis.rollups)
    genesis = replace(genesis, rollups=rollups)
    quota = EvmHarness(genesis).engine.state.system.get_state_bytes(full)
    rollups = tuple(replace(each, state_quota=quota) if each.id == full else each for each in genesis.rollups)
    return EvmHarness(replace(genesis, rollups=rollups))


def test_A28_A32_transaction_that_would_overfill_its_rollup_aborts_and_other_rollups_go_on() -> None:
    harness = make_full_harness()
    size = harness.engine.state.system.get_state_bytes(ROLLUPS[CHAIN_A])
    block = harness.run(*(encode_plain(harness.make(chain_id, to=COUNTER)) for chain_id in (CHAIN_A, CHAIN_B)))
    assert [reason for _, reason in get_results(block)] == ["STATE_FULL", ""]
    assert harness.engine.state.system.get_state_bytes(ROLLUPS[CHAIN_A]) == size


def test_A28f_small_withdrawals_exceed_a_quota_by_a_sixteenth_and_large_ones_always_commit() -> None:
    harness = make_full_harness()
    rollup = ROLLUPS[CHAIN_A]
    quota = harness.engine.state.system.get_state_bytes(rollup)
    payees = (number.to_bytes(20) for number in range(1, 100))

    def withdraw(gwei: int, tip: int = 0) -> str:
        data = encode_call("withdraw(address)", next(payees))
        fee = 2 * MIN_BASE_FEE
        call = harness.make(
            to=WITHDRAWALS_ADDRESS, data=data, value=gwei * 10**9, max_fee_per_gas=fee, max_priority_fee_per_gas=tip
        )
        return harness.run(encode_plain(call)).results[0].reason

    reasons = [withdraw(1) for _ in range(20)]
    assert (reasons[0], reasons[-1]) == ("", "STATE_FULL")
    assert quota < harness.engine.state.system.get_state_bytes(rollup) <= quota + quota // 16
    assert withdraw(LARGE_WITHDRAWAL_GWEI - 1) == "STATE_FULL"
    assert withdraw(LARGE_WITHDRAWAL_GWEI, tip=1) == ""


@pytest.mark.parametrize("change", [{"is_success": False}, {"gas_used": 1}, {"raw": b""}, {"item_id": bytes(32)}])
def test_A33_stored_block_with_an_altered_transaction_does_not_match_its_commitment(change: dict[str, object]) -> None:
    harness = EvmHarness()
    block = harness.run(encode_plain(harness.make()))
    sealed = block.evm_blocks[0]
    altered = structs.replace(sealed, transactions=(structs.replace(sealed.transactions[0], **change),))

    assert matches_commitment(block)
    assert not matches_commitment(replace(block, evm_blocks=(altered,)))


@pytest.mark.parametrize(("to", "status"), [(BOB, Status.COMMIT), (REVERTER, Status.ABORT)])
def test_A32_authorization_takes_effect_even_if_its_transaction_reverts(
    harness: EvmHarness, to: bytes, status: Status
) -> None:
    assert harness.run(encode_plain(harness.make(to=to, **authorize(BOB, COUNTER, 0)))).results[0].status is status
    account = harness.get_account(CHAIN_A, BOB)
    assert (
        read_code(harness.engine.state.latest.get_state(ROLLUPS[CHAIN_A]), account.code_hash)
        == b"\xef\x01\x00" + COUNTER
    )
    assert get_results(harness.run(encode_plain(harness.make(sender=BOB, nonce=1)))) == [(Status.COMMIT, "")]
    assert harness.get_storage(CHAIN_A, BOB) == 1 + (to == BOB)


def test_A32_authorization_of_a_reverting_transaction_cannot_exceed_the_state_limit() -> None:
    harness = make_full_harness()
    size = harness.engine.state.system.get_state_bytes(ROLLUPS[CHAIN_A])
    harness.run(encode_plain(harness.make(to=REVERTER, **authorize(BOB, COUNTER, 0))))
    assert [harness.get_account(CHAIN_A, each).nonce for each in (ALICE, BOB)] == [1, 0]
    assert harness.engine.state.system.get_state_bytes(ROLLUPS[CHAIN_A]) == size


def test_A29_bundle_cannot_contain_an_authorization(harness: EvmHarness) -> None:
    item = harness.encode_bundle(harness.make(**authorize(BOB, COUNTER, 0)))
    assert get_rejection(harness, item) is Reason.BAD_BINDING


def test_A32_bundle_aborts_if_an_earlier_leg_uses_the_nonce_of_a_later_one(harness: EvmHarness) -> None:
    harness.run(encode_plain(harness.make(to=CAROL, **authorize(BOB, CREATOR, 0))))
    legs = harness.make(to=BOB, gas=200_000), harness.make(sender=BOB, nonce=1, to=COUNTER)
    assert get_results(harness.run(harness.encode_bundle(*legs))) == [(Status.ABORT, "NO:evm-a:NONCE@legs[1]")]
    assert (harness.get_account(CHAIN_A, BOB).nonce, harness.get_storage(CHAIN_A, COUNTER)) == (2, 0)


def test_A32_leg_that_did_not_run_pays_the_calldata_floor(harness: EvmHarness) -> None:
    block = harness.run(harness.encode_bundle(harness.make(to=REVERTER), harness.make(CHAIN_B, data=b"\xff" * 1_000)))
    assert block.evm_blocks[1].header.gas_used == 21_000 + 40 * 1_000


def test_A33_prev_randao_is_the_same_in_the_header_and_the_opcode_and_differs_per_block() -> None:
    harness = EvmHarness(make_evm_genesis({COUNTER: bytes.fromhex("445f55")}))
    values = set()
    for _ in range(3):
        header = harness.run(encode_plain(harness.make(to=COUNTER))).evm_blocks[0].header
        assert harness.get_storage(CHAIN_A, COUNTER) == int.from_bytes(header.prev_randao) != 0
        values.add(header.prev_randao)
    assert len(values) == 3


def test_A42_base_fee_rises_only_on_the_congested_rollup_and_returns_to_its_minimum() -> None:
    harness = make_harness(evm_gas_per_second=1_000_000, evm_gas_burst=1_000_000)
    fees = []
    for _ in range(10):
        item = encode_plain(harness.make(to=LOOP, gas=1_000_000, max_fee_per_gas=2 * MIN_BASE_FEE))
        fees.append(harness.run(item, step_ms=1_000).evm_blocks[0].header.base_fee_per_gas)
    assert fees[:3] == [MIN_BASE_FEE] * 3
    assert [round(after / before, 3) for before, after in pairwise(fees[4:])] == [1.064] * 5
    assert harness.get_account(CHAIN_A, ALICE).balance == ACCOUNT_BALANCE - 1_000_000 * sum(fees)
    cheap = [encode_plain(harness.make(chain_id, BOB)) for chain_id in ROLLUPS]
    assert get_results(harness.run(*cheap, step_ms=1_000)) == [
        (Status.INADMISSIBLE, "UNDERPRICED"),
        (Status.COMMIT, ""),
    ]
    harness.run(step_ms=10_000)
    assert get_results(harness.run(cheap[0])) == [(Status.COMMIT, "")]


def make_boundary_transaction(harness: EvmHarness, rng: Random) -> Transaction:
    """Return a transaction whose fields are mostly at, or just beyond, a limit of admission or of the engine."""
    sender = rng.choice([ALICE, BOB, CAROL])
    chain_id = rng.choice([CHAIN_A, CHAIN_B])
    account = harness.get_account(chain_id, sender)
    base_fee = harness.engine.admission.get_base_fee(ROLLUPS[chain_id])
    fee = rng.choice([base_fee] * 8 + [3 * base_fee] * 8 + [base_fee - 1, 2**64, 2**96 - 1, 2**96, 2**128, 2**256 - 1])
    fields: dict[str, Any] = {"type": rng.choice([0, 1, 2, 2, 2]), "max_fee_per_gas": fee, "nonce": account.nonce}
    if rng.random() < 0.3:
        authority = rng.choice([ALICE, BOB, CAROL])
        contract = rng.choice([*CONTRACTS, bytes(20), BOB, bytes(19) + b"\1"])
        nonce = rng.choice(
            [harness.get_account(chain_id, authority).nonce + (authority == sender)] * 3 + [0, 2**64 - 1]
        )
        fields |= authorize(authority, contract, nonce, rng.choice([0, chain_id, 1, 2**256 - 1]))
        (signed,) = fields["authorizations"]
        forged = signed._replace(y_parity=rng.choice([0, 2, 255]), s=rng.choice([0, signed.s, 2**256 - 1]))
        fields["authorizations"] = rng.choice([(signed,), (signed,), (signed, signed), (forged, signed), ()])
    fields["max_priority_fee_per_gas"] = rng.choice([0, 1, fee]) if fields["type"] >= 2 else fee
    fields["to"] = rng.choice([*CONTRACTS, ALICE, BOB, DAVE, b"", b"", rng.randrange(19).to_bytes(20)])
    fields["data"] = rng.choice([b"\0", b"\xff", b"\xef", b"\x5b"]) * rng.choice(
        [0, 0, 0, 1, 33, 2_000, 49_152, 49_153]
    )
    if fields["type"]:
        fields["access_list"] = rng.choice([(), ((COUNTER, (bytes(32),) * 2), (sender, ()))])
    draft = harness.make(chain_id, sender, **fields)
    limits = [draft.min_gas - 1, draft.intrinsic_gas, draft.min_gas, draft.min_gas + 4_300, draft.min_gas + 90_000]
    gas = rng.choice([*limits * 4, MAX_ITEM_GAS + 1, MAX_ITEM_GAS if draft.to != LOOP else 0])
    rest = max(0, account.balance - gas * fee)
    value = rng.choice([0] * 9 + [1, rest + 1, 2**256 - 1, rest * (draft.to == sender)])
    return structs.replace(draft, gas=gas, value=value)


@pytest.mark.parametrize("seeds", [range(8), pytest.param(range(8, 50), marks=pytest.mark.release)], ids=str)
def test_A31_engine_runs_every_admitted_item_and_ether_is_conserved(seeds: range) -> None:
    """The engine raises if it refuses a transaction, which would stop every node."""
    reasons: set[str] = set()
    for seed in seeds:
        rng = Random(seed)
        harness = make_harness(evm_gas_per_second=10 ** (6 + seed % 2))
        supply = sum_ether(harness)
        burned = 0
        for _ in range(60):
            legs = [make_boundary_transaction(harness, rng) for _ in range(rng.choice([1, 1, 2]))]
            item = (
                harness.encode_bundle(*legs)
                if len(legs) > 1 and all(each.type for each in legs)
                else encode_plain(legs[0])
            )
            block = harness.run(item, step_ms=2_000)
            reasons.add(block.results[0].reason.partition("@")[0].rpartition(":")[2])
            burned += sum(sealed.header.gas_used * sealed.header.base_fee_per_gas for sealed in block.evm_blocks)
        assert sum_ether(harness) == supply - burned, seed
    assert {"", "HALT", "REVERT", "MALFORMED", "UNFUNDED", "UNDERPRICED", "OVERSIZE"} <= reasons


def sum_ether(harness: EvmHarness) -> int:
    accounts = ((chain_id, key) for chain_id in ROLLUPS for key, _ in get_entries(harness, chain_id) if key[0] == "a")
    return sum(harness.get_account(chain_id, bytes.fromhex(key[2:])).balance for chain_id, key in accounts)
