"""Cases for validity.md, in which `delta` and `epsilon` are validity rollups.

Bob and Carol own the first two seats of delta, which sign by default. A step of block 1 can be proven in block 3.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from sequencer_spec.encoding import encode
from sequencer_spec.execution.security.execution import make_true_assertion
from sequencer_spec.execution.state import ChainState
from sequencer_spec.generators.execution.network import ALICE, ALPHA, BOB, CAROL, DELTA, EPSILON, GAMMA, ZETA, balance
from sequencer_spec.generators.execution.scenario import Scenario, Suite, leg, op, put, ref
from sequencer_spec.generators.execution.security.network import make_secured_genesis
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


def _escape(s: Scenario, *legs: Leg) -> None:
    """Commit each leg as a step, and go to the first block in which their segment is closed."""
    for payment in legs:
        s.bundle(payment, within=0)
    s.advance(2)


def prove(chain: ChainState, *rollups: RollupId, is_from_genesis: bool = False) -> ValidityProof:
    """Return the honest proof of all closed segments."""
    parts = []
    transitions = []
    for number in rollups or (DELTA,):
        rollup = chain.proven[number]
        state = ValidityState.from_genesis(chain.amended_genesis.network_id, number, dict(rollup.rollup.state))
        first_segment = 0 if is_from_genesis else rollup.final
        first = state.compute_digest()
        for index, segment in enumerate(rollup.segments[: rollup.closed]):
            first = state.compute_digest() if index == first_segment else first
            for step in range(segment.first_step, segment.first_step + len(segment.signers)):
                state.run(step, *rollup.payments[step][:3])
        tree = to_bytes(state.compute_root()), len(state.balances)
        parts.append(ProvenSegments(number, first_segment, rollup.closed, *tree, tuple(state.void_steps)))
        transitions.append((first, state.compute_digest()))
    return ValidityProof(tuple(parts), simulate_proof(transitions))


def _change(proof: ValidityProof, **changes: Any) -> ValidityProof:
    return replace(proof, rollups=(replace(proof.rollups[0], **changes), *proof.rollups[1:]))


def _upload(s: Scenario, proof: ValidityProof | Announcement, expect: str = "COMMIT", payer: bytes = ALICE) -> None:
    data = encode(proof)
    s.bundle(leg(0, op("upload", len(data), 0), signer=payer, entries=[data]), payer=payer, expect=expect)


def _expect(s: Scenario, proof: ValidityProof, *final: int) -> None:
    """Upload a proof, end the block, and check the number of final segments of delta and of epsilon."""
    _upload(s, proof)
    s.advance()
    assert tuple(proven.final for proven in s.state.proven.values())[: len(final)] == final


@VALIDITY.case("a bundle that is not one payment is inadmissible", "Z1.1")
def _(s: Scenario) -> None:
    transfer = PAY.operations[0]
    for legs in (
        [PAY, PAY],
        [leg(DELTA, transfer, transfer)],
        [leg(DELTA)],
        [put(DELTA)],
        [leg(DELTA, AtLeast(balance(ALICE), 1), transfer)],
        [leg(DELTA, op("transfer", "usd", "bob", 5))],
        [leg(DELTA, op("send", "usd", BOB, 5))],
        [leg(DELTA, op("transfer", "usd", BOB, 0))],
        [leg(DELTA, op("transfer", "usd", BOB, 2**62))],
        [leg(DELTA, op("withdraw", BOB[:20], 999_999))],
    ):
        s.bundle(*legs, expect="MALFORMED")
    s.bundle(leg(DELTA, op("burn", "usd", 5)), leg(ALPHA, op("mint", "usd", BOB, 5)), expect="NOT_FINAL")
    s.bundle(leg(DELTA, HeightWindow(0, 9), op("transfer", "usd", BOB, 2**62 - 1)), within=0)


@VALIDITY.case("a mint, an amount from another rollup and a delivery are payments", "Z3.2")
def _(s: Scenario) -> None:
    s.bundle(leg(ALPHA, op("send", DELTA, "usd", BOB, 6)))
    s.yes(s.bundle(leg(ALPHA, op("burn", "usd", 7)), leg(DELTA, op("mint", "usd", CAROL, 7))))
    s.yes(s.bundle(leg(ALPHA, op("transfer", "usd", BOB, 8)), leg(DELTA, op("transfer", "usd", BOB, ref(0, "amount")))))
    s.advance()
    s.advance(2, restart=True)
    _expect(s, prove(s.state), 1)


@VALIDITY.case("a step that fails whatever the balances is a payment from the key 1", "Z3.2", is_negative=True)
def _(s: Scenario) -> None:
    _escape(
        s,
        leg(DELTA, HeightWindow(5, 9), *PAY.operations),
        leg(DELTA, *PAY.operations, access={}),
        leg(DELTA, op("transfer", "no asset", BOB, 5)),
        leg(DELTA, op("transfer", "usd", b"bob", 5)),
        leg(DELTA, op("send", GAMMA, "usd", BOB, 5)),
        leg(DELTA, op("withdraw", BOB[:20], 1_000_000)),
    )
    assert prove(s.state).rollups[0].void_steps == tuple(range(6))
    _expect(s, prove(s.state), 1)


@VALIDITY.case("a proof releases a true transfer, and slashes those who certified a void one", "Z3.2 Z6.2 Z6.3")
def _(s: Scenario) -> None:
    s.yes(s.bundle(SEND))
    s.yes(s.bundle(OVERDRAFT), is_false=True)
    s.advance(2)
    _expect(s, proof := prove(s.state), 1)
    s.advance(restart=True)
    s.expected_credits = {4: [7]}
    _upload(s, proof, "UPLOAD_STALE")
    assert all(s.state.staking.stakes[account].is_slashed for account in (BOB, CAROL))


@VALIDITY.case("a proof with a false statement or invalid bytes loses its deposit", "Z6.2 Z6.4", is_negative=True)
def _(s: Scenario) -> None:
    _escape(s, SEND, OVERDRAFT, leg(EPSILON, *PAY.operations))
    _escape(s, PAY)
    proof = prove(s.state)
    for false in (
        *(_change(proof, void_steps=steps) for steps in ((), (0, 1), (1, 3), (1, 2**64 - 1))),
        _change(proof, end_segment=1),
        _change(proof, root=fill(1)),
        _change(proof, size=2),
        _change(proof, rollup=EPSILON, end_segment=1, void_steps=()),
        replace(proof, proof=proof.proof[1:]),
        replace(proof, proof=proof.proof[:-32] + fill(0)),
    ):
        _expect(s, false, 0, 0)
    _expect(s, proof, 2, 0)


@VALIDITY.case("a proof that cannot be decoded loses its deposit", "Z6")
def _(s: Scenario) -> None:
    _escape(s, OVERDRAFT)
    proof = prove(s.state)
    for malformed in (
        replace(proof, rollups=()),
        replace(proof, rollups=proof.rollups * 2),
        _change(proof, void_steps=(0, 0)),
        _change(proof, root=fill(255)),
        _change(proof, root=(2**64 - 2**32 + 1).to_bytes(32, "little")),  # The order of the field.
    ):
        _upload(s, malformed, "UPLOAD_MALFORMED")


@VALIDITY.case("a fold starts from the genesis or a proven state, and any other proof is stale", "Z6.1 Z6.2")
def _(s: Scenario) -> None:
    _escape(s, OVERDRAFT)
    _expect(s, prove(s.state), 1)
    _escape(s, PAY)
    _upload(s, prove(s.state))
    _upload(s, prove(s.state), payer=BOB)
    _escape(s, PAY)
    s.bundle(PAY, within=0)
    changes: dict[str, int]
    for changes in ({"first_segment": 3}, {"end_segment": 2}, {"end_segment": 4}, {"rollup": ALPHA}, {"rollup": 7}):
        _upload(s, _change(prove(s.state), **changes), "UPLOAD_STALE")
    _expect(s, prove(s.state, is_from_genesis=True), 3)


@VALIDITY.case("a fold stays current when a shorter proof replaces its first state", "Z6.1 Z6.2 Z6.3")
def _(s: Scenario) -> None:
    _escape(s, PAY)
    _expect(s, prove(s.state), 1)
    _escape(s, OVERDRAFT)
    _escape(s, SEND)
    short = prove(s.state)
    _escape(s, OVERDRAFT)
    longer = prove(s.state)
    _expect(s, short, 3)
    s.advance(restart=True)
    _upload(s, _change(longer, first_segment=2), "UPLOAD_STALE")
    _expect(s, longer, 4)


@VALIDITY.case("one aggregate covers both ends of a transfer between two rollups", "Z6.3 Z7.1")
def _(s: Scenario) -> None:
    _escape(s, SEND)
    _expect(s, prove(s.state), 1, 0)
    s.advance()
    _escape(s, PAY, leg(EPSILON, op("transfer", "usd", BOB, 7), signer=CAROL))
    proof = prove(s.state, DELTA, EPSILON, is_from_genesis=True)
    _expect(s, replace(proof, rollups=proof.rollups[:1]), 1, 0)
    _expect(s, proof, 2, 1)


@VALIDITY.case("a deposit is a credit, and a withdrawal leaves once it is proven", "Z3.2 Z6.3", has_l1=True)
def _(s: Scenario) -> None:
    with s.inbox_range():
        s.entry(deposit(DELTA, ALICE, 3_000_000), "deposit")
        s.entry(deposit(DELTA, BOB, 2**62), "deposit that no balance can hold")
    _escape(s, *[leg(DELTA, op("withdraw", BOB[:20], 2_000_000))] * 2)
    assert prove(s.state).rollups[0].void_steps == (1, 3)
    _expect(s, prove(s.state), 1)


@VALIDITY.case("an announced proof is paid although its copies arrive first", "W15.1 W15.2 W16.1 W16.2")
def _(s: Scenario) -> None:
    _escape(s, PAY, PAY)
    proof = prove(s.state)
    for payer, author in ((BOB, CAROL), (CAROL, CAROL), (BOB, BOB)):
        _upload(s, Announcement(hash_tagged(Tag.UPLOAD, author, encode(proof))), payer=payer)
    _upload(s, proof, payer=BOB)
    _expect(s, proof, 0)
    s.advance(restart=True)
    _upload(s, proof, payer=CAROL)
    s.advance(2)
    assert s.state.fee_balances[BOB] < 10**9 < s.state.fee_balances[CAROL]
    assert not s.state.uploads.open


@VALIDITY.case("a reserved place lapses, and is given up by an upload that is stale", "W16.2 W16.3")
def _(s: Scenario) -> None:
    _escape(s, PAY)
    _upload(s, Announcement(fill(1)))
    _expect(s, first := prove(s.state), 0)
    s.advance(16)
    _escape(s, PAY)
    _upload(s, Announcement(hash_tagged(Tag.UPLOAD, ALICE, encode(first))))
    _upload(s, first, "UPLOAD_STALE")
    _expect(s, prove(s.state), 2)


@VALIDITY.case("each payment takes 1,500,000 gas, whose price rises", "Z8.1 A54.4")
def _(s: Scenario) -> None:
    for _ in range(6):
        s.bundle(PAY, within=0)
    s.bundle(PAY, within=0, expect="GAS_FULL")
    s.advance()
    for _ in range(3):
        s.bundle(PAY, within=0, max_price=1)
    s.advance()
    for expect in ("COMMIT", "UNDERPRICED"):
        s.bundle(PAY, within=0, max_price=1, expect=expect)
    s.bundle(PAY, within=0)


@VALIDITY.case("1,024 steps that are not final admit only escapes", "Z8.2", has_l1=True, executes=None)
def _(s: Scenario) -> None:
    for count in (*[64] * 15, 62):
        with s.inbox_range():
            for _ in range(count):
                s.entry(deposit(DELTA, BOB, 1), "deposit")
        s.advance()
    s.bundle(leg(ALPHA, op("send", DELTA, "usd", BOB, 6)))
    s.advance()
    s.yes(s.bundle(PAY))
    s.bundle(PAY, expect="PENDING_FULL")
    s.bundle(leg(ALPHA, op("send", DELTA, "usd", BOB, 6)), expect="PENDING_FULL")
    s.bundle(PAY, within=0)


@VALIDITY.case("a bundle has at most five sends to a validity rollup", "W4.3")
def _(s: Scenario) -> None:
    send = op("send", DELTA, "usd", BOB, 1)
    s.bundle(leg(ALPHA, *[send] * 6), expect="OVERSIZE")
    s.bundle(leg(ALPHA, *[send] * 5))
    s.expected_credits = {1: [1] * 5}


@VALIDITY.case("a secured rollup's transfer waits while 512 steps are not final", "Z8.3", has_l1=True, executes=None)
def _(s: Scenario) -> None:
    for count in (*[64] * 7, 63):
        with s.inbox_range():
            for _ in range(count):
                s.entry(deposit(EPSILON, BOB, 1), "deposit")
        s.advance()
    _escape(s, SEND, SEND)
    _expect(s, prove(s.state), 1)
    s.advance(2)
    assert len(s.state.proven[EPSILON].payments) == 512


@VALIDITY.case("a validity rollup takes no assertion, and an optimistic one no proof", "W10.1 Z6.1")
def _(s: Scenario) -> None:
    _escape(s, PAY, put(ZETA))
    assertion = replace(make_true_assertion(s.state, DELTA, 0), start_root=s.state.secured[DELTA].asserted_root)
    s.certify(assertion, "assertion", expect="STALE")
    _upload(s, _change(prove(s.state), rollup=ZETA), "UPLOAD_STALE")


@VALIDITY.case("a void step just beyond the segments is refused even if the proof covers it", "Z6.2", is_negative=True)
def _(s: Scenario) -> None:
    _escape(s, PAY)
    rollup = s.state.proven[DELTA]
    proof = prove(s.state)
    last = rollup.compute_last_state(proof.rollups[0])
    assert last is not None
    last = last._replace(void_chain=hash_elements(*last.void_chain, 1))
    proof = replace(proof, proof=simulate_proof([rollup.compute_transition(proof.rollups[0], last)]))
    _expect(s, _change(proof, void_steps=(1,)), 0)


@VALIDITY.case("a balance that is emptied and credited again keeps its leaf", "Z9")
def _(s: Scenario) -> None:
    _escape(s, PAY, leg(DELTA, op("transfer", "usd", ALICE, 5), signer=BOB), PAY)
    _expect(s, prove(s.state), 1)


@VALIDITY.case("an earlier state does not stand for another segment with the same slot", "Z6.1")
def _(s: Scenario) -> None:
    for final in (1, 2):
        _escape(s, PAY)
        _expect(s, prove(s.state), final)
    _escape(s, PAY)
    _upload(s, _change(prove(s.state), first_segment=513), "UPLOAD_STALE")


def _make_four_rollups(**options: Any) -> Genesis:
    genesis = make_validity_genesis(**options)
    copies = (
        replace(genesis.get_rollup(EPSILON), id=key, name=name, executors=list_executors(f"{name}-", 1))
        for key, name in ((8, "eta"), (9, "theta"))
    )
    return replace(genesis, rollups=(*genesis.rollups, *copies))


@VALIDITY.case("an aggregate can cover four rollups", "Z7.1", make=_make_four_rollups)
def _(s: Scenario) -> None:
    _escape(s, *(replace(PAY, rollup=rollup) for rollup in s.state.proven))
    _expect(s, prove(s.state, *s.state.proven), 1, 1, 1, 1)
