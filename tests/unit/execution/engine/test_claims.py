"""Closing blocks assign deposits, withdrawals and balances to claims (S1-S10). The vectors cover the encodings."""

import random
from dataclasses import replace
from unittest.mock import Mock

import pytest

from sequencer.execution.engine.capture import capture_snapshot
from sequencer.execution.engine.epoch_end import read_bridge_state, read_payable_epochs
from sequencer.execution.engine.snapshot import iterate_omitted_states
from sequencer.execution.engine.snapshot_verification import verify_snapshot
from sequencer.execution.engine.startup import restore_engine
from sequencer.node.store.states import StateStore
from sequencer.protocol.chain.block import FLAG_CLOSING
from sequencer.protocol.ethereum.block import MIN_BASE_FEE
from sequencer.protocol.ethereum.state import EMPTY_CODE_HASH, read_account
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.protocol.ethereum.withdrawals import WITHDRAWALS_ADDRESS
from sequencer.protocol.items.bundle import Operation
from sequencer.protocol.items.extensions.inbox import WEI_PER_GWEI, AcceptedCheckpoint, Deposit, Freeze
from sequencer.protocol.results.claims import ClaimKind
from sequencer.protocol.state.journal import Journal
from sequencer.protocol.state.solvency_proof import iterate_payable
from sequencer.protocol.state.state_tree import StateTree
from sequencer.protocol.state.sum_tree import HEAD_BYTES, SumTree, compute_position
from sequencer.sdk.abi import encode_call
from sequencer.testing.simulation.runtime.database import SimulatedDatabase
from sequencer.vm.extensions.ethereum.execution import run_to_end
from sequencer_spec import claims as spec
from tests.support.core import evm
from tests.support.core.claims import EVM, OTHER_PAYEE, PAYEE, RECOVERY, ClaimsHarness, list_payable
from tests.support.core.execution import ALICE, ALPHA, BETA, BOB, GENESIS, make_genesis, make_leg, transfer
from tests.support.core.external_rollups import DELTA, declare, write_leg
from tests.support.core.inbox import L1_SENDER
from tests.support.tools import needs_engine

WITHDRAWAL, BALANCE, IN_TRANSIT, REMAINDER = ClaimKind


def deposit(rollup: int, gwei: int, recipient: bytes = ALICE) -> Deposit:
    return Deposit(L1_SENDER, rollup, recipient.rjust(32, b"\0"), gwei)


def withdraw(gwei: int, payee: bytes = PAYEE) -> Operation:
    return Operation("withdraw", (payee, gwei))


def call_withdrawals(nonce: int, wei: int, data: bytes = b"") -> bytes:
    fields = {"chain_id": evm.CHAIN_A, "nonce": nonce, "gas": 100_000, "max_fee_per_gas": MIN_BASE_FEE, "value": wei}
    return evm.encode_plain(Transaction(sender=evm.ALICE, to=WITHDRAWALS_ADDRESS, data=data, **fields))  # type: ignore[arg-type]


@needs_engine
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
    before, after = ([proof.claim.id for proof in iterate_payable(each, PAYEE)] for each in (first, second))
    assert before == after
    assert len(set(after)) == 2


@needs_engine
def test_S10_external_rollup_refuses_a_withdrawal() -> None:
    chain = ClaimsHarness(runs=frozenset([DELTA]))
    chain.enter(deposit(DELTA, 100))
    (failure,) = chain.engine.predictor.dry_run(chain.bundle(make_leg(DELTA, withdraw(1)))).failures
    assert failure.code == "NO_BRIDGE"


@needs_engine
def test_S10_wallet_withdraws_from_an_evm_rollup_and_its_gas_goes_to_the_remainder() -> None:
    chain = ClaimsHarness()
    funds = 10**9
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


@needs_engine
def test_S2_account_that_delegates_to_a_contract_keeps_its_claim() -> None:
    chain = ClaimsHarness()
    chain.enter(deposit(EVM, 10**9, evm.ALICE), deposit(EVM, 7, evm.BOB))
    fields = {"chain_id": evm.CHAIN_A, "gas": 100_000, "max_fee_per_gas": MIN_BASE_FEE, "to": PAYEE}
    sponsored = Transaction(sender=evm.ALICE, **fields, **evm.authorize(evm.BOB, PAYEE, nonce=0))  # type: ignore[arg-type]
    claims = chain.close(evm.encode_plain(sponsored))
    assert read_account(chain.engine.state.latest.get_state(EVM), evm.BOB).code_hash != EMPTY_CODE_HASH
    assert list_payable(claims, evm.BOB) == [(BALANCE, 7)]


@needs_engine
def test_S6_selfdestruct_tips_dust_and_borrowed_withdrawal_code_create_no_ether() -> None:
    chain = ClaimsHarness()
    funds = 10**9
    predeploy = "73" + WITHDRAWALS_ADDRESS.hex()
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


@needs_engine
def test_S5_checkpoint_reports_the_ether_tree_also_after_a_restart() -> None:
    chain = ClaimsHarness()
    assert chain.enter(deposit(ALPHA, 5), deposit(99, 7)) == ["COMMIT", "BAD_DESTINATION"]
    claims = chain.close()
    assert list_payable(claims, L1_SENDER) == [(WITHDRAWAL, 7)]
    chain.restart()
    bridge = read_bridge_state(chain.engine.state.system.get)
    assert {proof.compute_root() for proof in iterate_payable(claims, RECOVERY)} == {(bridge.ether_root, 12)}
    assert bridge.ether_total == 12


@needs_engine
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
        roots.add(chain.engine.state.commitment.claims_root)
    assert len(roots) == 1


@needs_engine
def test_S9_payable_epochs_start_at_the_anchored_one_and_end_there_after_a_freeze() -> None:
    chain = ClaimsHarness()

    def list_payable_epochs() -> list[int]:
        return [
            epoch for epoch in range(5) if epoch in read_payable_epochs(chain.genesis, chain.engine.state.system.get)
        ]

    assert list_payable_epochs() == [0, 1, 2, 3, 4]
    chain.enter(AcceptedCheckpoint(2, 10))
    assert list_payable_epochs() == [2, 3, 4]
    chain.enter(Freeze())
    assert list_payable_epochs() == [2]
    assert not read_payable_epochs(GENESIS, chain.engine.state.system.get)


def test_large_state_is_assigned_in_several_steps() -> None:
    chain = ClaimsHarness(make_genesis([number.to_bytes(32) for number in range(1_000)]))
    assert [(each.asset, each.count) for each in chain.close().assets] == [("ETH", 2_001), ("USD", 2_001)]
    assert chain.steps > 4


@needs_engine
def test_S12_new_exit_address_redirects_unchanged_balances_and_deposits_across_restarts() -> None:
    chain = ClaimsHarness()
    chain.enter(deposit(ALPHA, 100), deposit(BETA, 20))
    access = declare(write=[f"balance/eth/{account.hex()}" for account in (ALICE, BOB)])
    assert chain.send(make_leg(ALPHA, transfer(BOB, 50, "eth"), access=access), write_leg(DELTA, "x")) == "PENDING"
    assert chain.enter(deposit(ALPHA, 3)) == ["PENDING"]
    chain.close()
    for old, new, on_beta in (RECOVERY, PAYEE, 21), (PAYEE, OTHER_PAYEE, 22):
        chain.send(make_leg(0, Operation("set_exit", (new,))))
        chain.enter(deposit(BETA, 1))
        chain.restart()
        claims = chain.close()
        assert list_payable(claims, new) == [(BALANCE, on_beta), (BALANCE, 100), (IN_TRANSIT, 3)]
        assert list_payable(claims, old) == []
    while chain.engine.state.latest.pending:
        chain.run_bytes()
    assert list_payable(chain.close(), OTHER_PAYEE) == [(BALANCE, 22), (BALANCE, 103)]


def test_S12_epoch_end_after_state_sync_reads_only_what_has_changed(monkeypatch: pytest.MonkeyPatch) -> None:
    chain = ClaimsHarness(make_genesis([ALICE, *(number.to_bytes(32) for number in range(2_000))]))
    chain.close()
    assert chain.send(make_leg(ALPHA, transfer(BOB, 1))) == "COMMIT"
    data, states = capture_snapshot(chain.engine.state).split(0)
    verify_snapshot(data, chain.engine.state.commitment)
    store = StateStore(database := SimulatedDatabase(), max_inline_bytes=0)
    served = {each.root: each for _, each in states}
    for namespace, root in iterate_omitted_states(data, chain.genesis, store):
        store.save([(namespace, served[root])])
    synced = ClaimsHarness(chain.genesis)
    cold = StateStore(database, max_inline_bytes=0)
    monkeypatch.setattr(database, "read", read := Mock(wraps=database.read))
    synced.engine = restore_engine(chain.genesis, data, chain.engine.state.header, storage=cold)
    synced.run_bytes(flags=FLAG_CLOSING)
    chain.close()
    assert synced.engine.state.commitment == chain.engine.state.commitment
    assert 0 < read.call_count < len(database.records) / 20


def test_S4_tree_matches_the_specification_while_it_grows_and_shrinks() -> None:
    rng = random.Random(1)
    index = Journal(StateTree())
    tree = SumTree(index, "eth")
    payees = (rng.choice([PAYEE, rng.randbytes(20)]) for _ in range(400))
    candidates = [spec.Claim(rng.choice([*spec.ClaimKind]), rng.randbytes(32), payee, 0) for payee in payees]
    held: set[spec.Claim] = set()
    for count in 1, 14, 15, 14, 300, 310, 40, 15, 3, 0:
        wanted = sorted(replace(each, amount=rng.randint(1, 2)) for each in rng.sample(candidates[: count + 20], count))
        changes = {(head := each.to_bytes()[:HEAD_BYTES]): head for each in held.difference(wanted)}
        changes |= {each.to_bytes()[:HEAD_BYTES]: each.to_bytes() for each in wanted if each not in held}
        run_to_end(tree.update([(compute_position(each), each) for each in changes.values()]))
        held = set(wanted)
        root, pages = spec.encode_pages(wanted)
        assert dict(index.compute_state().get_entries()) == {
            f"page/eth/{at}": page for at, page in pages.items() if page
        }
        own = [each.to_bytes() for each in wanted if each.payee == PAYEE][2:]
        proofs = list(tree.iterate(PAYEE, own[0][:33] if own else b"\xff"))
        assert [each.claim.to_bytes() for each in proofs] == own
        assert all(each.compute_root() == tuple(root) for each in proofs)
