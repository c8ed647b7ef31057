"""Cases for validity-proofs.md, in which `delta` and `epsilon` are validity rollups.

Bob and Carol own the first two seats of delta, which sign by default. A step of block 1 can be proven in block 3.
"""

from dataclasses import replace
from typing import Any

from sequencer_spec.encoding import encode
from sequencer_spec.execution.secured_rollups.execution import make_true_assertion
from sequencer_spec.execution.state import ChainState
from sequencer_spec.generators.execution.network import (
    ALICE,
    ALPHA,
    BOB,
    CAROL,
    DELTA,
    EPSILON,
    GAMMA,
    ZETA,
    balance,
    change_rollup,
)
from sequencer_spec.generators.execution.scenario import Scenario, Suite, leg, op, put, ref
from sequencer_spec.generators.execution.secured_rollups.network import FAULTY, make_secured_genesis, upload
from sequencer_spec.generators.inbox import deposit
from sequencer_spec.generators.samples import fill, list_executors
from sequencer_spec.hashing import Tag, hash_tagged
from sequencer_spec.poseidon import hash_elements, to_bytes
from sequencer_spec.types.bundle import AtLeast, HeightWindow, Leg
from sequencer_spec.types.genesis import Genesis, Rollup, Security
from sequencer_spec.types.primitives import RollupId
from sequencer_spec.types.uploads import Announcement, ProvenSegments, ValidityProof
from sequencer_spec.validity import ValidityState, simulate_proof

PROOF_DESCRIPTION = """
    These cases replace the verifier. A proof is valid exactly if it is the ASCII text `simulated` followed by its
    public inputs (Z5, Z7).
    """
PAY = leg(DELTA, op("transfer", "usd", BOB, 5))
OVERDRAFT = leg(DELTA, op("send", ALPHA, "usd", BOB, 900), signer=BOB)
SEND = leg(DELTA, op("send", EPSILON, "usd", CAROL, 7))


def make_validity_genesis(**options: Any) -> Genesis:
    """Make delta and epsilon validity rollups."""
    genesis = make_secured_genesis(**options)

    def convert(rollup: Rollup) -> Rollup:
        state = ((balance(ALICE), 1000),) if rollup.id == DELTA else ()
        return replace(rollup, state=state, gas_per_second=4_000_000, security=Security.VALIDITY)

    rollups = (convert(rollup) if rollup.id in (DELTA, EPSILON) else rollup for rollup in genesis.rollups)
    return replace(genesis, rollups=tuple(rollups))


VALIDITY = Suite(make_validity_genesis, executes=DELTA)


def _add_segment(scenario: Scenario, *legs: Leg) -> None:
    """Commit each leg as a step, and go to the first block in which their segment is closed."""
    for payment in legs:
        scenario.bundle(payment, no_verdict=True)
    scenario.advance(2)


def _make_busy_genesis() -> Genesis:
    """Return a genesis with enough gas and funds for `_add_deliveries`."""
    genesis = change_rollup(make_validity_genesis(), ALPHA, {balance(ALICE): 2_000})
    for rollup in (DELTA, EPSILON):
        genesis = change_rollup(genesis, rollup, gas_per_second=50_000_000)
    return genesis


def _add_deliveries(scenario: Scenario, rollup: RollupId, count: int) -> None:
    """Add that many steps. A bundle has up to five sends (W4), and the gas budget refills after every ten bundles."""
    sends = [op("send", rollup, "usd", BOB, 1)] * count
    for start in range(0, count, 5):
        if start % 50 == 0:
            scenario.advance(interval_ms=4_000)
        scenario.bundle(leg(ALPHA, *sends[start : start + 5]))
    scenario.advance()


def prove(chain: ChainState, *rollups: RollupId, is_from_genesis: bool = False) -> ValidityProof:
    """Return the honest proof of all closed segments of these rollups, or else of delta."""
    parts = []
    transitions = []
    for rollup_id in rollups or (DELTA,):
        proven = chain.proven[rollup_id]
        state = ValidityState.from_genesis(chain.amended_genesis.network_id, rollup_id, dict(proven.rollup.state))
        first_segment = 0 if is_from_genesis else proven.final
        first_digest = state.compute_digest()
        for index, segment in enumerate(proven.segments[: proven.closed]):
            if index == first_segment:
                first_digest = state.compute_digest()
            for step in range(segment.first_step, segment.first_step + len(segment.signers)):
                payment = proven.payments[step]
                state.run(step, payment.payer, payment.recipient, payment.amount)
        part = ProvenSegments(
            rollup=rollup_id,
            first_segment=first_segment,
            end_segment=proven.closed,
            root=to_bytes(state.compute_root()),
            size=len(state.balances),
            void_steps=tuple(state.void_steps),
        )
        parts.append(part)
        transitions.append((first_digest, state.compute_digest()))
    return ValidityProof(tuple(parts), simulate_proof(transitions))


def _change(proof: ValidityProof, **changes: Any) -> ValidityProof:
    """Change what a proof states about its first rollup."""
    return replace(proof, rollups=(replace(proof.rollups[0], **changes), *proof.rollups[1:]))


def _announce(proof: ValidityProof, author: bytes) -> Announcement:
    return Announcement(hash_tagged(Tag.UPLOAD, author, encode(proof)))


def _submit(scenario: Scenario, proof: ValidityProof, *, final_segments: dict[RollupId, int]) -> None:
    """Upload a proof, end the block, and check the number of final segments of each listed rollup."""
    upload(scenario, proof)
    scenario.advance()
    for rollup, count in final_segments.items():
        assert scenario.state.proven[rollup].final == count


@VALIDITY.case("one payment commits with a certified YES", "Z1.1")
def _(scenario: Scenario) -> None:
    payment = scenario.bundle(PAY)
    scenario.yes(payment)


@VALIDITY.case("a bundle that is not one payment is inadmissible", "Z1.1")
def _(scenario: Scenario) -> None:
    transfer = PAY.operations[0]
    scenario.bundle(PAY, PAY, expect="MALFORMED")
    for malformed in (
        leg(DELTA, transfer, transfer),
        leg(DELTA),
        put(DELTA),
        leg(DELTA, AtLeast(balance(ALICE), 1), transfer),
        leg(DELTA, op("transfer", "usd", "bob", 5)),
        leg(DELTA, op("send", "usd", BOB, 5)),
        leg(DELTA, op("transfer", "usd", BOB, 0)),
        leg(DELTA, op("transfer", "usd", BOB, 2**62)),  # An amount must be below 2^62.
        leg(DELTA, op("withdraw", BOB[:20], 999_999)),  # The smallest withdrawal is 1,000,000 gwei.
    ):
        scenario.bundle(malformed, expect="MALFORMED")
    scenario.bundle(leg(DELTA, op("burn", "usd", 5)), leg(ALPHA, op("mint", "usd", BOB, 5)), expect="NOT_FINAL")
    scenario.bundle(leg(DELTA, HeightWindow(0, 9), op("transfer", "usd", BOB, 2**62 - 1)), no_verdict=True)


@VALIDITY.case("a mint, an amount from another rollup and a delivery are payments", "Z3.2")
def _(scenario: Scenario) -> None:
    scenario.bundle(leg(ALPHA, op("send", DELTA, "usd", BOB, 6)))
    mint = scenario.bundle(leg(ALPHA, op("burn", "usd", 7)), leg(DELTA, op("mint", "usd", CAROL, 7)))
    scenario.yes(mint)
    with_reference = scenario.bundle(
        leg(ALPHA, op("transfer", "usd", BOB, 8)), leg(DELTA, op("transfer", "usd", BOB, ref(0, "amount")))
    )
    scenario.yes(with_reference)
    scenario.advance()
    scenario.advance(2, restart=True)
    _submit(scenario, prove(scenario.state), final_segments={DELTA: 1})


@VALIDITY.case("a step that fails whatever the balances is a payment from the key 1", "Z3.2", is_negative=True)
def _(scenario: Scenario) -> None:
    _add_segment(
        scenario,
        leg(DELTA, HeightWindow(5, 9), *PAY.operations),
        leg(DELTA, *PAY.operations, access={}),
        leg(DELTA, op("transfer", "no asset", BOB, 5)),
        leg(DELTA, op("transfer", "usd", b"bob", 5)),
        leg(DELTA, op("send", GAMMA, "usd", BOB, 5)),
        leg(DELTA, op("withdraw", BOB[:20], 1_000_000)),
    )
    proof = prove(scenario.state)
    assert proof.rollups[0].void_steps == tuple(range(6))
    _submit(scenario, proof, final_segments={DELTA: 1})


@VALIDITY.case("a proof releases a true transfer, and slashes those who certified a void one", "Z3.2 Z6.2 Z6.3")
def _(scenario: Scenario) -> None:
    funded = scenario.bundle(SEND)
    scenario.yes(funded)
    overdraft = scenario.bundle(OVERDRAFT)
    scenario.yes(overdraft, is_false=True)
    scenario.advance(2)
    proof = prove(scenario.state)
    _submit(scenario, proof, final_segments={DELTA: 1})
    scenario.advance(restart=True)
    scenario.expected_credits = {4: [7]}
    upload(scenario, proof, expect="UPLOAD_STALE")
    assert all(scenario.state.staking.stakes[account].is_slashed for account in FAULTY)


@VALIDITY.case("a proof with a false statement or invalid bytes loses its deposit", "Z6.2 Z6.4", is_negative=True)
def _(scenario: Scenario) -> None:
    _add_segment(scenario, SEND, OVERDRAFT, leg(EPSILON, *PAY.operations))
    _add_segment(scenario, PAY)
    proof = prove(scenario.state)
    for false_proof in (
        _change(proof, void_steps=()),
        _change(proof, void_steps=(0, 1)),
        _change(proof, void_steps=(1, 3)),
        _change(proof, void_steps=(1, 2**64 - 1)),
        _change(proof, end_segment=1),
        _change(proof, root=fill(1)),
        _change(proof, size=2),
        _change(proof, rollup=EPSILON, end_segment=1, void_steps=()),
        replace(proof, proof=proof.proof[1:]),
        replace(proof, proof=proof.proof[:-32] + fill(0)),
    ):
        _submit(scenario, false_proof, final_segments={DELTA: 0, EPSILON: 0})
    _submit(scenario, proof, final_segments={DELTA: 2, EPSILON: 0})


@VALIDITY.case("a proof that cannot be decoded loses its deposit", "Z6")
def _(scenario: Scenario) -> None:
    _add_segment(scenario, OVERDRAFT)
    proof = prove(scenario.state)
    field_order = 2**64 - 2**32 + 1
    for malformed in (
        replace(proof, rollups=()),
        replace(proof, rollups=proof.rollups * 2),
        _change(proof, void_steps=(0, 0)),
        _change(proof, root=fill(255)),
        _change(proof, root=field_order.to_bytes(32, "little")),
    ):
        upload(scenario, malformed, expect="UPLOAD_MALFORMED")


@VALIDITY.case("a fold starts from the genesis or a proven state, and any other proof is stale", "Z6.1 Z6.2")
def _(scenario: Scenario) -> None:
    _add_segment(scenario, OVERDRAFT)
    _submit(scenario, prove(scenario.state), final_segments={DELTA: 1})
    _add_segment(scenario, PAY)
    upload(scenario, prove(scenario.state))
    upload(scenario, prove(scenario.state), payer=BOB)
    _add_segment(scenario, PAY)
    scenario.bundle(PAY, no_verdict=True)
    proof = prove(scenario.state)
    for stale in (
        _change(proof, first_segment=3),
        _change(proof, end_segment=2),
        _change(proof, end_segment=4),
        _change(proof, rollup=ALPHA),
        _change(proof, rollup=ZETA),
    ):
        upload(scenario, stale, expect="UPLOAD_STALE")
    _submit(scenario, prove(scenario.state, is_from_genesis=True), final_segments={DELTA: 3})


@VALIDITY.case("a fold stays current when a shorter proof replaces its first state", "Z6.1 Z6.2 Z6.3")
def _(scenario: Scenario) -> None:
    _add_segment(scenario, PAY)
    _submit(scenario, prove(scenario.state), final_segments={DELTA: 1})
    _add_segment(scenario, OVERDRAFT)
    _add_segment(scenario, SEND)
    shorter = prove(scenario.state)
    _add_segment(scenario, OVERDRAFT)
    longer = prove(scenario.state)
    _submit(scenario, shorter, final_segments={DELTA: 3})
    scenario.advance(restart=True)
    upload(scenario, _change(longer, first_segment=2), expect="UPLOAD_STALE")
    _submit(scenario, longer, final_segments={DELTA: 4})


@VALIDITY.case("one aggregate covers both ends of a transfer between two rollups", "Z6.3 Z7.1")
def _(scenario: Scenario) -> None:
    _add_segment(scenario, SEND)
    _submit(scenario, prove(scenario.state), final_segments={DELTA: 1, EPSILON: 0})
    scenario.advance()
    _add_segment(scenario, PAY, leg(EPSILON, op("transfer", "usd", BOB, 7), signer=CAROL))
    proof = prove(scenario.state, DELTA, EPSILON, is_from_genesis=True)
    _submit(scenario, replace(proof, rollups=proof.rollups[:1]), final_segments={DELTA: 1, EPSILON: 0})
    _submit(scenario, proof, final_segments={DELTA: 2, EPSILON: 1})


@VALIDITY.case("a deposit is a credit, and a withdrawal leaves once it is proven", "Z3.2 Z6.3", has_l1=True)
def _(scenario: Scenario) -> None:
    with scenario.inbox_range():
        scenario.entry(deposit(DELTA, ALICE, 3_000_000), "deposit")
        scenario.entry(deposit(DELTA, BOB, 2**62), "deposit that no balance can hold")
    withdrawal = leg(DELTA, op("withdraw", BOB[:20], 2_000_000))
    _add_segment(scenario, withdrawal, withdrawal)
    proof = prove(scenario.state)
    assert proof.rollups[0].void_steps == (1, 3)
    _submit(scenario, proof, final_segments={DELTA: 1})


@VALIDITY.case("an announced proof is paid although its copies arrive first", "W15.1 W15.2 W16.1 W16.2")
def _(scenario: Scenario) -> None:
    _add_segment(scenario, PAY, PAY)
    proof = prove(scenario.state)
    upload(scenario, _announce(proof, author=CAROL), payer=BOB)
    upload(scenario, _announce(proof, author=CAROL), payer=CAROL)
    upload(scenario, _announce(proof, author=BOB), payer=BOB)
    upload(scenario, proof, payer=BOB)
    _submit(scenario, proof, final_segments={DELTA: 0})
    scenario.advance(restart=True)
    upload(scenario, proof, payer=CAROL)
    scenario.advance(2)
    assert scenario.state.fee_balances[BOB] < 10**9 < scenario.state.fee_balances[CAROL]
    assert not scenario.state.uploads.open


@VALIDITY.case("a reserved place lapses, and is given up by an upload that is stale", "W16.2 W16.3")
def _(scenario: Scenario) -> None:
    _add_segment(scenario, PAY)
    upload(scenario, Announcement(fill(1)))
    first_proof = prove(scenario.state)
    _submit(scenario, first_proof, final_segments={DELTA: 0})
    scenario.advance(16)
    _add_segment(scenario, PAY)
    upload(scenario, _announce(first_proof, author=ALICE))
    upload(scenario, first_proof, expect="UPLOAD_STALE")
    _submit(scenario, prove(scenario.state), final_segments={DELTA: 2})


@VALIDITY.case("each payment takes 1,500,000 gas, whose price rises", "Z8.1 A54c.1")
def _(scenario: Scenario) -> None:
    # Escapes may overdraw the budget of 8,000,000 gas by an eighth, which six payments do exactly.
    for _ in range(6):
        scenario.bundle(PAY, no_verdict=True)
    scenario.bundle(PAY, no_verdict=True, expect="GAS_FULL")
    scenario.advance()
    for _ in range(3):
        scenario.bundle(PAY, no_verdict=True, max_price=1)
    scenario.advance()
    scenario.bundle(PAY, no_verdict=True, max_price=1)
    scenario.bundle(PAY, no_verdict=True, max_price=1, expect="UNDERPRICED")
    scenario.bundle(PAY, no_verdict=True)


@VALIDITY.case("1,024 steps that are not final admit only escapes", "Z8.2", make=_make_busy_genesis, executes=None)
def _(scenario: Scenario) -> None:
    # The delivery and the payment below bring the steps to 1,024.
    _add_deliveries(scenario, DELTA, count=1_022)
    send = leg(ALPHA, op("send", DELTA, "usd", BOB, 6))
    scenario.bundle(send)
    scenario.advance()
    last_admitted = scenario.bundle(PAY)
    scenario.yes(last_admitted)
    scenario.bundle(PAY, expect="PENDING_FULL")
    scenario.bundle(send, expect="PENDING_FULL")
    scenario.bundle(PAY, no_verdict=True)


@VALIDITY.case("a bundle has at most five sends to a validity rollup", "W4.3")
def _(scenario: Scenario) -> None:
    send = op("send", DELTA, "usd", BOB, 1)
    scenario.bundle(leg(ALPHA, *[send] * 6), expect="OVERSIZE")
    scenario.bundle(leg(ALPHA, *[send] * 5))
    scenario.expected_credits = {1: [1] * 5}


@VALIDITY.case(
    "a secured rollup's transfer waits while 512 steps are not final", "Z8.3", make=_make_busy_genesis, executes=None
)
def _(scenario: Scenario) -> None:
    _add_deliveries(scenario, EPSILON, count=511)
    _add_segment(scenario, SEND, SEND)
    _submit(scenario, prove(scenario.state), final_segments={DELTA: 1})
    scenario.advance(2)
    assert len(scenario.state.proven[EPSILON].payments) == 512


@VALIDITY.case("a validity rollup takes no assertion, and an optimistic one no proof", "W10.1 Z6.1")
def _(scenario: Scenario) -> None:
    _add_segment(scenario, PAY, put(ZETA))
    start_root = scenario.state.secured[DELTA].asserted_root
    assertion = replace(make_true_assertion(scenario.state, DELTA, 0), start_root=start_root)
    scenario.certify(assertion, "assertion", expect="STALE")
    upload(scenario, _change(prove(scenario.state), rollup=ZETA), expect="UPLOAD_STALE")


@VALIDITY.case("a void step just beyond the segments is refused even if the proof covers it", "Z6.2", is_negative=True)
def _(scenario: Scenario) -> None:
    _add_segment(scenario, PAY)
    rollup = scenario.state.proven[DELTA]
    (segments,) = prove(scenario.state).rollups
    true_state = rollup.compute_last_state(segments)
    assert true_state is not None
    false_state = true_state._replace(void_chain=hash_elements(*true_state.void_chain, 1))
    transition = rollup.compute_transition(segments, false_state)
    proof = ValidityProof((replace(segments, void_steps=(1,)),), simulate_proof([transition]))
    _submit(scenario, proof, final_segments={DELTA: 0})


@VALIDITY.case("a balance that is emptied and credited again keeps its leaf", "Z9")
def _(scenario: Scenario) -> None:
    _add_segment(scenario, PAY, leg(DELTA, op("transfer", "usd", ALICE, 5), signer=BOB), PAY)
    _submit(scenario, prove(scenario.state), final_segments={DELTA: 1})


@VALIDITY.case("an earlier state does not stand for another segment with the same slot", "Z6.1")
def _(scenario: Scenario) -> None:
    for count in (1, 2):
        _add_segment(scenario, PAY)
        _submit(scenario, prove(scenario.state), final_segments={DELTA: count})
    _add_segment(scenario, PAY)
    # Earlier states are kept in 512 slots, so segment 513 shares the slot of segment 1.
    upload(scenario, _change(prove(scenario.state), first_segment=513), expect="UPLOAD_STALE")


def _make_four_rollups(**options: Any) -> Genesis:
    genesis = make_validity_genesis(**options)
    epsilon = genesis.get_rollup(EPSILON)
    eta = replace(epsilon, id=8, name="eta", executors=list_executors("eta-", 1))
    theta = replace(epsilon, id=9, name="theta", executors=list_executors("theta-", 1))
    return replace(genesis, rollups=(*genesis.rollups, eta, theta))


@VALIDITY.case("an aggregate can cover four rollups", "Z7.1", make=_make_four_rollups)
def _(scenario: Scenario) -> None:
    rollups = list(scenario.state.proven)
    assert len(rollups) == 4
    _add_segment(scenario, *(replace(PAY, rollup=rollup) for rollup in rollups))
    _submit(scenario, prove(scenario.state, *rollups), final_segments=dict.fromkeys(rollups, 1))
