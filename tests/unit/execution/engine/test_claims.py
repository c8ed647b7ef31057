"""Closing blocks assign deposits, withdrawals and balances to claims (S1-S10). The vectors cover the encodings."""

from __future__ import annotations

from dataclasses import replace

import pytest

from sequencer.execution.engine.epoch_end import read_payable_epochs
from sequencer.protocol.ethereum.block import MIN_BASE_FEE
from sequencer.protocol.ethereum.state import EMPTY_CODE_HASH, read_account
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.protocol.items.bundle import Operation
from sequencer.protocol.items.inbox import WEI_PER_GWEI, AcceptedCheckpoint, Deposit, Freeze
from sequencer.protocol.results.claims import WITHDRAWALS_ADDRESS, AssetClaims, Claim, ClaimKind
from sequencer.protocol.state.solvency_proof import iterate_payable
from sequencer.protocol.state.sum_tree import SUBTREE_LEAVES, SumTree
from sequencer.sdk.abi import encode_call
from sequencer_spec import claims as spec
from tests.support.core import evm
from tests.support.core.claims import EVM, OTHER_PAYEE, PAYEE, RECOVERY, ClaimsHarness, list_payable
from tests.support.core.execution import ALICE, ALPHA, BETA, BOB, GENESIS, make_genesis, make_leg, transfer
from tests.support.core.external_rollups import DELTA, declare, write_leg
from tests.support.core.inbox import L1_SENDER

WITHDRAWAL, BALANCE, IN_TRANSIT, REMAINDER = ClaimKind


def deposit(rollup: int, gwei: int, recipient: bytes = ALICE) -> Deposit:
    return Deposit(L1_SENDER, rollup, recipient.rjust(32, b"\0"), gwei)


def withdraw(gwei: int, payee: bytes = PAYEE) -> Operation:
    return Operation("withdraw", (payee, gwei))


def call_withdrawals(nonce: int, wei: int, data: bytes = b"") -> bytes:
    fields = {"chain_id": evm.CHAIN_A, "nonce": nonce, "gas": 100_000, "max_fee_per_gas": MIN_BASE_FEE, "value": wei}
    return evm.encode_plain(Transaction(sender=evm.ALICE, to=WITHDRAWALS_ADDRESS, data=data, **fields))  # type: ignore[arg-type]


def test_S10_withdrawals_accumulate_under_one_id_and_leave_the_balance() -> None:
    chain = ClaimsHarness()
    chain.enter(deposit(ALPHA, 100))
    assert chain.send(make_leg(0, Operation("set_exit", (PAYEE,)))) == "COMMIT"
    assert chain.send(make_leg(ALPHA, withdraw(30))) == "COMMIT"
    first = chain.close()
    assert list_payable(first, PAYEE) == [(WITHDRAWAL, 30), (BALANCE, 70)]
    assert chain.send(make_leg(ALPHA, withdraw(71))).startswith("NO:alpha:INSUFFICIENT")
    assert chain.send(make_leg(ALPHA, withdraw(1, bytes(20)))).startswith("NO:alpha:BAD_ARGUMENT")
    second = chain.close(chain.check(chain.bundle(make_leg(ALPHA, withdraw(5))))[0])
    assert list_payable(second, PAYEE) == [(WITHDRAWAL, 35), (BALANCE, 65)]
    before, after = ([proof.claim.id for _, proof in iterate_payable(each, PAYEE)] for each in (first, second))
    assert before == after
    assert len(set(after)) == 2


def test_S10_external_rollup_refuses_a_withdrawal() -> None:
    chain = ClaimsHarness(runs=frozenset([DELTA]))
    chain.enter(deposit(DELTA, 100))
    (failure,) = chain.engine.dry_run(chain.bundle(make_leg(DELTA, withdraw(1)))).failures
    assert failure.code == "NO_BRIDGE"


def test_S10_wallet_withdraws_from_an_evm_rollup_and_its_gas_goes_to_the_remainder() -> None:
    chain, funds = ClaimsHarness(), 10**9
    chain.enter(deposit(EVM, funds, evm.ALICE))
    to_payee, to_zero = (encode_call("withdraw(address)", payee) for payee in (PAYEE, bytes(20)))
    calls = [(3 * WEI_PER_GWEI, b""), (4 * WEI_PER_GWEI, b""), (9 * WEI_PER_GWEI, to_payee)]
    calls += [(WEI_PER_GWEI + 1, to_payee), (WEI_PER_GWEI, to_zero)]
    claims = chain.close(*(call_withdrawals(nonce, *call) for nonce, call in enumerate(calls)))
    transactions = chain.blocks[-1].evm_blocks[0].transactions
    assert [each.is_success for each in transactions] == [True, True, True, False, False]
    burned = -(-sum(each.gas_used for each in transactions) * MIN_BASE_FEE // WEI_PER_GWEI)
    assert list_payable(claims, evm.ALICE) == [(WITHDRAWAL, 7), (BALANCE, funds - 16 - burned)]
    assert list_payable(claims, PAYEE) == [(WITHDRAWAL, 9)]
    assert list_payable(claims, RECOVERY) == [(REMAINDER, burned)]


def test_S2_account_that_delegates_to_a_contract_keeps_its_claim() -> None:
    chain = ClaimsHarness()
    chain.enter(deposit(EVM, 10**9, evm.ALICE), deposit(EVM, 7, evm.BOB))
    fields = {"chain_id": evm.CHAIN_A, "gas": 100_000, "max_fee_per_gas": MIN_BASE_FEE, "to": PAYEE}
    sponsored = Transaction(sender=evm.ALICE, **fields, **evm.authorize(evm.BOB, PAYEE, nonce=0))  # type: ignore[arg-type]
    claims = chain.close(evm.encode_plain(sponsored))
    assert read_account(chain.engine.get_state(EVM), evm.BOB).code_hash != EMPTY_CODE_HASH
    assert list_payable(claims, evm.BOB) == [(BALANCE, 7)]


def test_S6_selfdestruct_tips_dust_and_borrowed_withdrawal_code_create_no_ether() -> None:
    chain, funds, predeploy = ClaimsHarness(), 10**9, "73" + WITHDRAWALS_ADDRESS.hex()
    chain.enter(deposit(EVM, funds, evm.ALICE), deposit(EVM, 5, WITHDRAWALS_ADDRESS), deposit(EVM, 7, bytes(20)))
    init_codes = [
        "30ff",  # SELFDESTRUCT to itself
        f"{predeploy}ff",  # SELFDESTRUCT to the predeploy
        f"73{PAYEE.hex()}ff",
        f"5f5f5f5f{predeploy}5af4" * 2,  # DELEGATECALL to the predeploy, which sees the same value twice
        f"5f5f5f5f34{predeploy}5af2" * 2,  # CALLCODE
    ]
    fields = {
        "chain_id": evm.CHAIN_A,
        "gas": 200_000,
        "max_fee_per_gas": MIN_BASE_FEE + 3,
        "max_priority_fee_per_gas": 3,
    }
    creations = (
        Transaction(sender=evm.ALICE, nonce=nonce, to=b"", value=2 * WEI_PER_GWEI, data=bytes.fromhex(code), **fields)  # type: ignore[arg-type]
        for nonce, code in enumerate(init_codes)
    )
    claims = chain.close(*map(evm.encode_plain, creations))
    assert [each.is_success for each in chain.blocks[-1].evm_blocks[0].transactions] == [True] * 5
    assert list_payable(claims, PAYEE) == [(BALANCE, 2)]
    assert [kind for kind, _ in list_payable(claims, evm.ALICE)] == [BALANCE]
    assert list_payable(claims, WITHDRAWALS_ADDRESS) == list_payable(claims, bytes(20)) == []


def test_S5_checkpoint_reports_the_ether_tree_also_after_a_restart() -> None:
    chain = ClaimsHarness()
    assert chain.enter(deposit(ALPHA, 5), deposit(99, 7)) == ["COMMIT", "BAD_DESTINATION"]
    claims = chain.close()
    assert list_payable(claims, L1_SENDER) == [(WITHDRAWAL, 7)]
    chain.restart()
    bridge = chain.engine.get_bridge_state()
    assert {proof.compute_root() for _, proof in iterate_payable(claims, RECOVERY)} == {(bridge.ether_root, 12)}
    assert bridge.ether_total == 12


def test_S2_executor_and_validator_agree_while_a_bundle_and_a_deposit_wait() -> None:
    roots = set()
    for chain in (ClaimsHarness(), ClaimsHarness(runs=frozenset([DELTA]))):
        chain.enter(deposit(ALPHA, 100), deposit(DELTA, 20))
        chain.send(make_leg(0, Operation("set_exit", (PAYEE,))))
        chain.send(make_leg(0, Operation("set_exit", (OTHER_PAYEE,)), signer=BOB))
        chain.send(make_leg(ALPHA, Operation("send", (BETA, "eth", BOB, 8))))
        access = declare(write=[f"balance/eth/{account.hex()}" for account in (ALICE, BOB)])
        assert chain.send(make_leg(ALPHA, transfer(BOB, 50, "eth"), access=access), write_leg(DELTA, "x")) == "PENDING"
        assert chain.enter(deposit(ALPHA, 3, BOB)) == ["PENDING"]
        claims = chain.close()
        assert list_payable(claims, PAYEE) == [(BALANCE, 92)]
        assert list_payable(claims, OTHER_PAYEE) == [(ClaimKind.BALANCE, 8), (IN_TRANSIT, 3)]
        assert list_payable(claims, RECOVERY) == [(REMAINDER, 20)]
        roots.add(chain.engine.commitment.claims_root)
    assert len(roots) == 1


def test_S9_payable_epochs_start_at_the_anchored_one_and_end_there_after_a_freeze() -> None:
    chain = ClaimsHarness()

    def list_payable_epochs() -> list[int]:
        return [
            epoch for epoch in range(5) if epoch in read_payable_epochs(chain.genesis, chain.engine.get_system_value)
        ]

    assert list_payable_epochs() == [0, 1, 2, 3, 4]
    chain.enter(AcceptedCheckpoint(2, 10))
    assert list_payable_epochs() == [2, 3, 4]
    chain.enter(Freeze())
    assert list_payable_epochs() == [2]
    assert not read_payable_epochs(GENESIS, chain.engine.get_system_value)


def test_large_state_is_assigned_in_several_steps() -> None:
    chain = ClaimsHarness(make_genesis([number.to_bytes(32) for number in range(1_000)]))
    assert [(each.asset, each.count) for each in chain.close().assets] == [("ETH", 2_001), ("USD", 2_001)]
    assert chain.steps > 4


@pytest.mark.parametrize("count", [SUBTREE_LEAVES, SUBTREE_LEAVES + 1, 3 * SUBTREE_LEAVES - 5])
def test_S4_tree_of_several_subtrees_matches_the_specification(count: int) -> None:
    rows = [(number.to_bytes(32), PAYEE, number) for number in range(count)]
    tree, expected = (
        SumTree.from_claims(Claim(BALANCE, *row) for row in rows),
        [spec.Claim(spec.ClaimKind.BALANCE, *row) for row in rows],
    )
    assert tuple(tree.root) == tuple(spec.compute_sum_root(expected))
    for index in (0, SUBTREE_LEAVES - 1, count - 1):
        assert [*map(tuple, tree.prove(index).path)] == [*map(tuple, spec.ClaimProof.build(expected, index).path)]


def test_search_for_a_payee_ignores_its_bytes_in_other_fields() -> None:
    decoy = Claim(BALANCE, PAYEE.ljust(32, b"\xa1"), PAYEE[:10] + bytes(10), 1)
    claims = [decoy, replace(decoy, payee=PAYEE), decoy, replace(decoy, payee=PAYEE)]
    assigned = AssetClaims("eth", bytes(32), 4, (0, 4, 0, 0), b"".join(claim.to_bytes() for claim in claims), b"")
    assert [list(assigned.find_payable(PAYEE, start)) for start in (0, 2, 4, 2**64 - 1)] == [[1, 3], [3], [], []]
