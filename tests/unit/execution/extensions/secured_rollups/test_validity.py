"""The steps and proofs of validity rollups in the engine (Z1, Z3, Z6, Z8, Z9)."""

import random
from collections.abc import Iterator
from dataclasses import replace

import pytest

from sequencer.execution.engine.secured_queries import find_final_state
from sequencer.execution.engine.startup import start_engine
from sequencer.execution.extensions.secured_rollups import segments
from sequencer.execution.extensions.staking.ledger import read_stake
from sequencer.node.extensions.validity_proofs.folding import SavedFold, fold_unproven_steps, make_ledger
from sequencer.protocol.chain.kinds import MIN_GAS_PER_SECOND
from sequencer.protocol.codec import decode, encode
from sequencer.protocol.errors import DecodeError, LocalError, VerificationError
from sequencer.protocol.items.assets import make_balance_key, make_withdrawn_key
from sequencer.protocol.items.bundle import AtLeast, HeightWindow, Leg, Operation, OutputReference
from sequencer.protocol.items.extensions.inbox import Deposit
from sequencer.protocol.items.extensions.payments import AMOUNT_LIMIT
from sequencer.protocol.items.extensions.steps import MIN_WITHDRAWAL_GWEI, Void
from sequencer.protocol.items.item import check_item
from sequencer.protocol.items.outcome import Reason, Rejection
from sequencer.protocol.secured_rollups import payments
from sequencer.protocol.secured_rollups.records import StepStatus, read_progress, read_step_status
from sequencer.protocol.secured_rollups.uploads import ProvenSegments, UploadContent, ValidityProof
from sequencer.protocol.validity_proofs.poseidon import FIELD_ORDER, pack
from sequencer.protocol.validity_proofs.state import make_domain
from sequencer.protocol.validity_proofs.step import UNFUNDED, hash_balance_key
from sequencer.testing.simulated_proofs import SimulatedCircuits, accept_simulated_proofs
from tests.support.core.execution import (
    ACCOUNTS,
    ALICE,
    ALPHA,
    BALANCE,
    BOB,
    GAMMA,
    UNFUNDED_ACCOUNT,
    make_leg,
    verify_token,
)
from tests.support.core.external_rollups import DELTA, EPSILON, EXECUTOR_SIGNERS, declare, yes_verdict
from tests.support.core.inbox import L1_SENDER, add_l1, certify_range, make_next_range
from tests.support.core.validity import VALIDITY_GENESIS, ValidityLog, pay
from tests.support.errors import raises
from tests.support.tools import needs_engine
from tests.support.validity import (
    AGGREGATE_PATH,
    EPSILON_STEPS,
    FIRST_STEPS,
    FOLD_PATH,
    LATER_STEPS,
    NETWORK_ID,
)
from tests.support.validity import make_ledger as make_recorded_ledger

pytestmark = needs_engine

TRANSFER = pay("transfer", "USD", BOB, 1)
RICH = tuple((account, 10**12) for account, _ in VALIDITY_GENESIS.fee_balances)


@pytest.fixture
def circuits() -> Iterator[SimulatedCircuits]:
    with accept_simulated_proofs():
        yield SimulatedCircuits()


def list_slashed(log: ValidityLog) -> list[int]:
    read = log.validator.engine.state.system.get
    return [seat for seat, each in enumerate(EXECUTOR_SIGNERS) if read_stake(read, each.public_key).is_slashed]


@pytest.mark.parametrize("restarts", [False, True])
def test_Z6_recorded_proofs_release_the_honest_transfer_and_slash_for_the_forged_one(
    monkeypatch: pytest.MonkeyPatch, restarts: bool
) -> None:
    monkeypatch.setattr(payments, "make_domain", lambda _, rollup: make_domain(NETWORK_ID, rollup))
    log = ValidityLog()
    restart = log.restart if restarts else lambda: None
    log.escape(pay("transfer", "USD", BOB, 100), pay("send", EPSILON, "USD", UNFUNDED_ACCOUNT, 70))
    log.run(forged := log.bundle(pay("send", ALPHA, "USD", BOB, 500_000, signer=BOB), no_verdict=False))
    log.run(yes_verdict(forged))
    height = log.validator.engine.state.height
    log.escape()
    restart()
    assert log.get_unproven_steps().payments == FIRST_STEPS
    assert (log.deliver(), list_slashed(log)) == ([], [])

    state = make_recorded_ledger(DELTA, FIRST_STEPS).state
    honest = ProvenSegments(DELTA, 0, 2, state.root, state.size, (2,))
    for false in (
        replace(honest, void_steps=()),
        replace(honest, void_steps=(1, 2)),
        replace(honest, void_steps=(2, 2**64 - 1)),
        replace(honest, end_segment=1, void_steps=()),
        replace(honest, root=pack(1, 2, 3, 4)),
        replace(honest, size=state.size + 1),
    ):
        assert log.upload(ValidityProof((false,), FOLD_PATH.read_bytes())) == "refused"
    proof = ValidityProof((honest,), FOLD_PATH.read_bytes())
    assert log.upload(replace(proof, proof=b"\1" + proof.proof[1:-1] + b"\0" + proof.proof[-96:])) == "refused"
    assert log.upload(proof) == "accepted"
    restart()
    log.run()
    assert log.upload(proof) == "UPLOAD_STALE"
    assert (log.deliver(), log.deliver(), list_slashed(log)) == ([70], [], [0, 1])
    assert read_step_status(log.validator.engine.state.system.get, DELTA, forged.id, height) is StepStatus.VOID

    log.escape(
        pay("transfer", "USD", ALICE, 100_100, signer=BOB),
        pay("transfer", "USD", BOB, 30, signer=UNFUNDED_ACCOUNT, rollup=EPSILON),
    )
    restart()
    assert (log.get_unproven_steps().payments, log.get_unproven_steps(EPSILON).payments) == (LATER_STEPS, EPSILON_STEPS)
    delta = make_recorded_ledger(DELTA, FIRST_STEPS + LATER_STEPS).state
    epsilon = make_recorded_ledger(EPSILON, EPSILON_STEPS).state
    both = (
        ProvenSegments(DELTA, 2, 3, delta.root, delta.size, ()),
        ProvenSegments(EPSILON, 0, 1, epsilon.root, epsilon.size, ()),
    )
    assert (
        log.upload(ValidityProof((replace(both[0], first_segment=0), both[1]), AGGREGATE_PATH.read_bytes()))
        == "refused"
    )
    assert log.upload(ValidityProof(both, AGGREGATE_PATH.read_bytes())) == "accepted"
    assert (log.make_ledger().state, log.make_ledger(EPSILON).state) == (delta, epsilon)
    keys = [key for key, _ in log.validator.engine.state.latest.get_state(0).get_entries()]
    assert [key for key in keys if key.startswith(("payment/", "effect/", "segment/", "upload/"))] == []
    assert read_progress(log.validator.engine.state.system.get, DELTA).escapes == 0


@pytest.mark.parametrize(
    ("legs", "path"),
    [
        ((TRANSFER, TRANSFER), "legs[1]"),
        ((replace(TRANSFER, operations=TRANSFER.operations * 2),), "legs[0].operations"),
        ((replace(TRANSFER, operations=()),), "legs[0].operations"),
        ((pay("set", "kv/a", 1),), "legs[0].operations"),
        ((pay("transfer", "USD", "bob", 1),), "legs[0].operations"),
        ((replace(TRANSFER, conditions=(AtLeast("kv/a", 0),)),), "legs[0].conditions"),
        ((pay("transfer", "USD", BOB, AMOUNT_LIMIT),), "legs[0].operations[0].arguments"),
        ((pay("transfer", "USD", BOB, FIELD_ORDER - 5),), "legs[0].operations[0].arguments"),
        ((pay("send", ALPHA, "USD", BOB, 0),), "legs[0].operations[0].arguments"),
        ((pay("withdraw", BOB[:20], MIN_WITHDRAWAL_GWEI - 1),), "legs[0].operations[0].arguments"),
    ],
)
def test_Z1_bundle_that_is_not_one_payment_is_refused(legs: tuple[Leg, ...], path: str) -> None:
    harness = ValidityLog().validator
    rejection = harness.check(harness.bundle(*legs))[1]
    assert isinstance(rejection, Rejection)
    assert (rejection.reason, rejection.path) == (Reason.MALFORMED, f"item.body.{path}")


@pytest.mark.parametrize(
    ("rollup", "entry"), [(ALPHA, (make_balance_key("gold", BOB), AMOUNT_LIMIT)), (DELTA, ("leaves", 1))]
)
def test_Z1_genesis_with_a_large_supply_or_other_keys_than_balances_is_refused(
    rollup: int, entry: tuple[str, int]
) -> None:
    rollups = (replace(each, state=(entry,)) if each.id == rollup else each for each in VALIDITY_GENESIS.rollups)
    with pytest.raises(LocalError, match=r"genesis\.rollups"):
        start_engine(replace(VALIDITY_GENESIS, rollups=tuple(rollups)))


def draw_legs(rng: random.Random) -> tuple[Leg, ...]:
    """Return a payment on delta that may be unfunded, impossible, or have its amount from alpha."""
    signer, to = (rng.choice([*ACCOUNTS[:2], UNFUNDED_ACCOUNT, bytes(32), b"\1" * 32]) for _ in range(2))
    asset = rng.choice(["USD"] * 8 + ["gold", "no asset"])
    amount = rng.choice([1, 7, BALANCE // 2, BALANCE, AMOUNT_LIMIT - 1])
    access = declare(write=[make_balance_key("USD", ALICE)])
    if rng.random() < 0.15:
        burn = make_leg(ALPHA, Operation("burn", ("USD", 7)), access=access)
        return burn, pay("mint", "USD", to, 7)
    leg = rng.choice(
        [
            *[pay("transfer", asset, to, amount, signer=signer)] * 4,
            pay("transfer", asset, to[:5], amount, signer=signer),
            pay("send", rng.choice([ALPHA, ALPHA, EPSILON, DELTA, GAMMA, 99]), asset, to, amount, signer=signer),
            pay("withdraw", BOB[:20], MIN_WITHDRAWAL_GWEI, signer=signer),
        ]
    )
    if rng.random() < 0.15:
        read = make_leg(ALPHA, Operation("read_balance", (rng.choice(["USD", "ETH"]), ALICE)))
        reference = OutputReference(0, "balance")
        operation = Operation(leg.operations[0].name, (*leg.operations[0].arguments[:-1], reference))
        keys = declare(read=[make_balance_key(each, ALICE) for each in ("ETH", "USD")])
        return replace(read, access=keys), replace(leg, operations=(operation,))
    window = HeightWindow(0, rng.choice([1, 2**40]))
    return (rng.choice([*[leg] * 8, replace(leg, access=access), replace(leg, conditions=(window,))]),)


@pytest.mark.parametrize("seed", range(4))
def test_Z3_executors_vm_agrees_with_the_circuit_on_every_step(circuits: SimulatedCircuits, seed: int) -> None:
    """Lying executors certify everything, so every failure of the VM must be a void payment."""
    rng = random.Random(seed)
    log = ValidityLog()
    kinds = set()
    for _ in range(40):
        legs = draw_legs(rng)
        log.run(bundle := log.bundle(*legs, no_verdict=len(legs) == 1), step_ms=300)
        if len(legs) > 1:
            balance = log.validator.get_balance(ALPHA, ALICE, str(legs[0].operations[0].arguments[0]))
            assert isinstance(balance, int)
            log.run(yes_verdict(bundle, inputs=[(0, "balance", balance)] * bundle.has_references))
    log.escape()
    ledger = log.make_ledger()
    unproven = log.get_unproven_steps()
    logged = [
        each for steps in log.executor.engine.state.audits.get_step_log(DELTA).segments.values() for each in steps
    ]
    assert len(logged) == 40
    for payment, step in zip(unproven.payments, logged, strict=True):
        ledger.run(payment)
        is_void = payment.number in ledger.void_steps
        assert is_void == isinstance(step.result, Void)
        kinds.add((is_void, payment.payer == UNFUNDED))
    entries = log.executor.engine.state.latest.get_state(DELTA).get_entries()
    balances = {hash_balance_key(key): value for key, value in entries if key.startswith("balance/")}
    assert {leaf.key: leaf.balance for leaf in ledger.tree.leaves if leaf.balance} == balances
    assert len(kinds) == 3

    transfers = [each.result.transfer for each in logged if not isinstance(each.result, Void)]
    assert log.upload(log.fold(circuits)) == "accepted"
    assert sorted(log.deliver()) == sorted(each.amount for each in transfers if each)
    assert log.make_ledger().state == ledger.state


@pytest.mark.parametrize("asset", ["", "USD/" + BOB.hex()[:8], "a" * 128, "\u00fc" * 64])
def test_Z3_payment_of_an_impossible_asset_is_void(circuits: SimulatedCircuits, asset: str) -> None:
    log = ValidityLog()
    log.escape(pay("transfer", asset, BOB, 1), pay("send", ALPHA, asset, BOB, 1))
    folded = log.fold(circuits)
    assert (folded.segments.void_steps, log.upload(folded)) == ((0, 1), "accepted")


def test_Z3_deposit_is_a_credit_and_a_withdrawal_reaches_the_l1_once_it_is_proven(
    circuits: SimulatedCircuits,
) -> None:
    log = ValidityLog(add_l1(VALIDITY_GENESIS))
    payee = b"\7" * 20
    deposits = (Deposit(L1_SENDER, DELTA, ALICE, gwei) for gwei in (3 * MIN_WITHDRAWAL_GWEI, AMOUNT_LIMIT))
    item = certify_range(log.genesis, make_next_range(log.validator.engine, *deposits))
    for node in (log.validator, log.executor):
        node.execute_items([(item, check_item(item, log.genesis.item_rules, verify_token))])
    log.escape(*[pay("withdraw", payee, 2 * MIN_WITHDRAWAL_GWEI)] * 2)
    assert log.validator.get(0, make_withdrawn_key(payee)) is None
    folded = log.fold(circuits)
    assert (folded.segments.void_steps, log.upload(folded)) == ((1, 3), "accepted")
    assert log.validator.get(0, make_withdrawn_key(payee)) == 2 * MIN_WITHDRAWAL_GWEI
    assert log.executor.get_balance(DELTA, ALICE, "eth") == MIN_WITHDRAWAL_GWEI


def test_Z9_new_prover_gets_the_order_of_emptied_and_refilled_leaves(circuits: SimulatedCircuits) -> None:
    log = ValidityLog()
    first = b"\2" * 32
    second = b"\1" * 32
    log.escape(
        pay("transfer", "USD", first, BALANCE),
        pay("transfer", "USD", second, BALANCE, signer=first),
        pay("transfer", "USD", ALICE, 1, signer=second),
        pay("transfer", "USD", first, 1, signer=second),
    )
    folded = log.fold(circuits)
    log.escape(pay("transfer", "USD", b"\3" * 32, 1), pay("transfer", "USD", b"\4" * 32, 1, signer=first))
    assert log.upload(folded) == "accepted"
    later = log.fold(circuits)
    assert (later.segments.first_segment, log.upload(later)) == (1, "accepted")
    with raises(VerificationError, "prover.balances"):
        make_ledger(log.genesis.get_rollup(DELTA), log.get_unproven_steps(), ())


def test_Z9_executor_that_lacks_unproven_steps_serves_no_balances() -> None:
    log = ValidityLog()
    log.escape(TRANSFER, TRANSFER)
    del log.executor.engine.state.audits.get_step_log(DELTA).segments[0][0]  # State sync leaves such a log.
    assert find_final_state(log.executor.engine.state, DELTA) is None


def test_Z9_prover_continues_after_its_last_saved_batch(circuits: SimulatedCircuits) -> None:
    log = ValidityLog()
    saved = list[SavedFold]()
    log.escape(pay("transfer", "USD", BOB, BALANCE + 1), *[TRANSFER] * 39)
    log.escape(*[TRANSFER] * 40)
    rollup = log.genesis.get_rollup(DELTA)
    whole = fold_unproven_steps(circuits, rollup, log.get_unproven_steps(), log.make_ledger(), None, saved.append)
    assert ([each.end_step for each in saved], circuits.batches) == ([64, 80], 2)
    assert (log.fold(circuits, previous=saved[0]), circuits.batches) == (whole, 3)
    assert (log.fold(circuits, previous=saved[1]), circuits.batches) == (whole, 3)
    for useless in (replace(saved[0], fold=b"damaged"), replace(saved[0], end_step=63), replace(saved[0], end_step=81)):
        assert log.fold(circuits, previous=useless) == whole
    assert log.upload(whole) == "accepted"


def test_Z6_fold_may_start_from_the_genesis_or_a_proven_state_only(circuits: SimulatedCircuits) -> None:
    log = ValidityLog()
    log.escape(pay("transfer", "USD", BOB, BALANCE + 1))
    first = log.fold(circuits)
    assert log.upload(first) == "accepted"
    log.escape(TRANSFER)
    from_genesis = log.fold(circuits, previous=first.saved)
    from_proven = log.fold(circuits)
    assert (from_genesis.segments.first_segment, from_proven.segments.first_segment) == (0, 1)
    assert log.upload(from_proven) == "accepted"
    log.escape(TRANSFER)
    longer = log.fold(circuits, previous=from_genesis.saved)
    for stale in (
        replace(longer.segments, first_segment=3),
        replace(longer.segments, end_segment=4),
        replace(longer.segments, rollup=EPSILON),
        replace(longer.segments, rollup=ALPHA),
    ):
        assert log.upload(longer._replace(segments=stale)) == "UPLOAD_STALE"
    assert log.upload(longer._replace(segments=replace(longer.segments, void_steps=(0,)))) == "accepted"


def test_Z6_short_proofs_that_come_first_do_not_make_a_longer_one_stale(circuits: SimulatedCircuits) -> None:
    log = ValidityLog()
    overdraft = pay("send", ALPHA, "USD", BOB, BALANCE + 1)
    log.escape(TRANSFER)
    assert log.upload(log.fold(circuits)) == "accepted"
    log.escape(overdraft, pay("send", ALPHA, "USD", BOB, 5))
    short = log.fold(circuits)
    log.escape(TRANSFER)
    longer = log.fold(circuits)
    log.escape(overdraft, pay("send", ALPHA, "USD", BOB, 7))
    longest = log.fold(circuits)
    assert (log.upload(short), log.deliver(), log.upload(longer)) == ("accepted", [5], "accepted")
    log.restart()
    assert log.upload(longest._replace(segments=replace(longest.segments, first_segment=2))) == "refused"
    assert (log.upload(longest), log.deliver(), log.upload(longest)) == ("accepted", [7], "UPLOAD_STALE")


def test_Z6_proof_from_a_forgotten_state_keeps_its_deposit(
    circuits: SimulatedCircuits, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(payments, "EARLIER_STATE_SLOTS", 1)
    log = ValidityLog()
    for _ in range(3):
        log.escape(TRANSFER)
        assert log.upload(log.fold(circuits)) == "accepted"
    log.escape(TRANSFER)
    folded = log.fold(circuits)
    assert log.upload(folded._replace(segments=replace(folded.segments, first_segment=1))) == "UPLOAD_STALE"


def test_Z6_proof_for_another_rollup_is_refused(circuits: SimulatedCircuits) -> None:
    log = ValidityLog()
    log.escape(TRANSFER, replace(TRANSFER, rollup=EPSILON))
    delta = log.fold(circuits)
    epsilon = log.fold(circuits, EPSILON)
    assert replace(delta.segments, rollup=EPSILON) == epsilon.segments
    assert log.upload(delta._replace(segments=epsilon.segments)) == "refused"


def test_Z6_proof_that_another_overtakes_in_the_queue_keeps_its_deposit(circuits: SimulatedCircuits) -> None:
    log = ValidityLog()
    log.escape(pay("send", ALPHA, "USD", BOB, 5))
    folded = log.fold(circuits)
    balance = log.validator.engine.state.system.get_fee_balance(BOB)
    assert log.run(*log.make_upload(folded), *log.make_upload(folded, BOB)) == ["COMMIT", "COMMIT"]
    assert (log.deliver(), log.deliver()) == ([5], [])
    assert balance - log.validator.engine.state.system.get_fee_balance(BOB) < log.genesis.parameters.upload_deposit


def test_Z6_proof_with_a_repeated_rollup_or_void_step_or_an_unreduced_root_is_malformed() -> None:
    good = ProvenSegments(DELTA, 0, 1, pack(1, 2, 3, 4), 1, ())
    for rollups in ((good, good), (replace(good, void_steps=(1, 1)),), (replace(good, root=b"\xff" * 32),), ()):
        with pytest.raises(DecodeError):
            decode(encode(ValidityProof(rollups, b"")), UploadContent, "upload")


@pytest.mark.parametrize("count", [50, 1_500])
def test_Z6_mutated_uploads_change_nothing_but_the_senders_deposit_and_fee(
    circuits: SimulatedCircuits, count: int
) -> None:
    rng = random.Random(count)
    log = ValidityLog(replace(VALIDITY_GENESIS, fee_balances=RICH))
    log.escape(pay("send", ALPHA, "USD", BOB, BALANCE + 1), TRANSFER, replace(TRANSFER, rollup=EPSILON))
    folds = log.fold(circuits), log.fold(circuits, EPSILON)
    proof = ValidityProof(
        tuple(each.segments for each in folds), circuits.aggregate([each.saved.fold for each in folds])
    )
    data = encode(proof)
    harness = log.validator
    sender = ACCOUNTS[4]

    def read_other_keys() -> dict[str, object]:
        entries = harness.engine.state.latest.get_state(0).get_entries()
        own = (
            "burned",
            "state_bytes/0",
            "stored_bytes/0",
            "started/",
            "completed/",
            "service/",
            "meter/",
            "window_clock",
        )
        return {key: value for key, value in entries if sender.hex() not in key and not key.startswith(own)}

    before = read_other_keys()
    for _ in range(count):
        offset = rng.randrange(rng.choice([len(data) - len(proof.proof), len(data)]))
        mutated = (
            data[:offset] + bytes([data[offset] ^ rng.randrange(1, 256)]) + data[offset + rng.choice([1, 1, 1, 2]) :]
        )
        part = Leg(0, sender, (), (Operation("upload", (len(mutated), 0)),), None, (mutated,))
        harness.run(harness.bundle(part, payer=sender))
        assert {key for key, _ in read_other_keys().items() ^ before.items()} == set(), offset
    harness.run(*log.make_upload(proof))
    assert log.get_unproven_steps().record.proven_steps == 2


def test_Z8_rollup_with_too_many_unproven_steps_admits_only_escapes(
    circuits: SimulatedCircuits, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(segments, "MAX_UNPROVEN_STEPS", 2)
    monkeypatch.setattr(segments, "MAX_UNPROVEN_ESCAPES", 3)
    log = ValidityLog()
    send = pay("send", DELTA, "USD", BOB, 5, rollup=ALPHA)
    log.escape(*[send] * 4)
    log.escape(TRANSFER, TRANSFER)
    ordinary = log.bundle(TRANSFER, no_verdict=False, payer=BOB)
    escape = log.bundle(TRANSFER, payer=ACCOUNTS[3])
    assert log.run(ordinary, log.bundle(TRANSFER), escape) == ["PENDING_FULL", "COMMIT", "PENDING_FULL"]
    assert log.run(log.bundle(send)) == ["PENDING_FULL"]
    log.escape()
    assert log.upload(log.fold(circuits)) == "accepted"
    assert log.run(escape, ordinary) == ["COMMIT", "PENDING"]


def test_Z8_lowest_gas_rate_admits_six_escapes_at_once() -> None:
    rollups = (replace(each, gas_per_second=MIN_GAS_PER_SECOND * each.is_secured) for each in VALIDITY_GENESIS.rollups)
    log = ValidityLog(replace(VALIDITY_GENESIS, rollups=tuple(rollups)))
    assert log.run(*[log.bundle(TRANSFER) for _ in range(7)]) == ["COMMIT"] * 6 + ["GAS_FULL"]
