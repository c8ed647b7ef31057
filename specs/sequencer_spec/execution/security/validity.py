"""What validators keep of one validity rollup: its payments and its proven state (Z3, Z6, Z8)."""

from __future__ import annotations

from typing import NamedTuple

from sequencer_spec.claims import ETHER
from sequencer_spec.encoding import encode
from sequencer_spec.execution.rollup_table import RollupTable
from sequencer_spec.execution.security.rollup import SEGMENT_MS, AdmittedAssertion, SecuredRollup
from sequencer_spec.execution.security.steps import list_legs, run_step
from sequencer_spec.execution.security.witness import PartialTree
from sequencer_spec.execution.vm import BlockPosition, State
from sequencer_spec.hashing import ZERO_DIGEST
from sequencer_spec.poseidon import from_bytes, hash_elements, to_bytes
from sequencer_spec.types.attestation import Assertion
from sequencer_spec.types.bundle import OutputReference
from sequencer_spec.types.genesis import Rollup
from sequencer_spec.types.primitives import Address
from sequencer_spec.types.steps import Applied, Step, StepResult, Void
from sequencer_spec.types.transfer import Transfer
from sequencer_spec.types.uploads import ProvenSegments
from sequencer_spec.validity import (
    AMOUNT_LIMIT,
    NOBODY,
    UNFUNDED,
    ZERO,
    Digest,
    ValidityState,
    extend_step_chain,
    make_account_key,
)

PAYMENT_GAS = 1_500_000
MAX_UNPROVEN_STEPS, MAX_UNPROVEN_ESCAPES = 1_024, 4_096
EARLIER_STATE_SLOTS = 512


class Payment(NamedTuple):
    """A step as the circuit sees it, with what validators hold back for it."""

    payer: int
    recipient: int
    amount: int
    step_chain: Digest
    item_id: bytes
    transfer: Transfer | None


class ProvenState(NamedTuple):
    """The parts of a state's digest, other than the domain."""

    root: Digest
    size: int
    step_chain: Digest
    void_chain: Digest


class ValidityRollup(SecuredRollup):
    """An accepted proof counts as assertions on its segments that are final at once."""

    def __init__(self, rollup: Rollup, network_id: bytes) -> None:
        genesis = ValidityState.from_genesis(network_id, rollup.id, dict(rollup.state))
        super().__init__(rollup, to_bytes(genesis.compute_root()))
        self.domain, self.genesis_digest = genesis.domain, genesis.compute_digest()
        self.proven = ProvenState(genesis.compute_root(), len(genesis.balances), ZERO, ZERO)
        self.payments: list[Payment] = []
        """All payments, including the final ones."""
        self.earlier: dict[int, tuple[int, Digest]] = {}
        """The number of final segments and the digest of replaced proven states, by slot."""

    @property
    def proven_steps(self) -> int:
        return self._count_steps(self.final)

    @property
    def step_chain(self) -> Digest:
        return self.payments[-1].step_chain if self.payments else ZERO

    @property
    def effects(self) -> dict[int, StepResult]:
        unproven = enumerate(self.payments[self.proven_steps :], self.proven_steps)
        return {step: Applied(ZERO_DIGEST, each.transfer) for step, each in unproven if each.transfer}

    @property
    def entries(self) -> State:
        root, size, step_chain, void_chain = self.proven
        proven = to_bytes(root), size, to_bytes(step_chain), to_bytes(void_chain)
        record = to_bytes(self.domain), to_bytes(self.genesis_digest), proven, self.proven_steps
        state: State = {f"proven/{self.rollup.id}": encode((*record, to_bytes(self.step_chain), len(self.payments)))}
        for step, each in enumerate(self.payments[self.proven_steps :], self.proven_steps):
            fields = each.item_id, each.payer.to_bytes(24), each.recipient.to_bytes(24), each.amount
            state[f"payment/{self.rollup.id}/{step}"] = encode((*fields, to_bytes(each.step_chain)))
        for slot, (segment, digest) in self.earlier.items():
            state[f"proven/{self.rollup.id}/{slot}"] = segment.to_bytes(8) + to_bytes(digest)
        return super().entries | state

    def refuses(self, is_escape: bool) -> bool:
        """Z8."""
        if is_escape:
            return self.escapes >= MAX_UNPROVEN_ESCAPES
        return len(self.payments) - self.proven_steps >= MAX_UNPROVEN_STEPS

    def close_if_due(self, block: BlockPosition) -> None:
        """Z8."""
        if self.closed < len(self.segments):
            self.closed += block.time_ms >= self.segments[-1].opened.time_ms + SEGMENT_MS

    def add_payment(self, step: Step, rollups: RollupTable) -> None:
        """Z3."""
        payer, recipient, amount = _read_payment(step, self.rollup.id)
        rich = PartialTree.from_state({payer: AMOUNT_LIMIT - 1} if payer else {})
        result = run_step(rich, step, self.rollup.id, rollups, is_validity=True).result
        keys = [make_account_key(key) if key else NOBODY for key in (payer, recipient)]
        payment = (UNFUNDED, NOBODY, 1) if isinstance(result, Void) else (keys[0], keys[1], amount)
        chain = extend_step_chain(self.step_chain, len(self.payments), *payment)
        self.payments.append(
            Payment(*payment, chain, step.item_id, None if isinstance(result, Void) else result.transfer)
        )

    @property
    def known_states(self) -> dict[int, Digest]:
        """The digests of the states at which a fold may start, by the segment that follows each (Z6)."""
        return dict(self.earlier.values()) | {0: self.genesis_digest, self.final: self._hash_state(self.proven)}

    def _hash_state(self, state: ProvenState) -> Digest:
        return hash_elements(*self.domain, *state.root, state.size, *state.step_chain, *state.void_chain)

    def is_current(self, proven: ProvenSegments) -> bool:
        """Z6."""
        return proven.first_segment in self.known_states and self.final < proven.end_segment <= self.closed

    def compute_last_state(self, proven: ProvenSegments) -> ProvenState | None:
        """Return the state in which a current proof must end, or None if a void step lies beyond it (Z6)."""
        end, void_chain = self._count_steps(proven.end_segment), self.proven.void_chain
        if any(step >= end for step in proven.void_steps):
            return None
        for step in proven.void_steps:
            void_chain = hash_elements(*void_chain, step) if step >= self.proven_steps else void_chain
        return ProvenState(from_bytes(proven.root), proven.size, self.payments[end - 1].step_chain, void_chain)

    def compute_transition(self, proven: ProvenSegments, last: ProvenState) -> tuple[Digest, Digest]:
        """Z6."""
        return self.known_states[proven.first_segment], self._hash_state(last)

    def accept(self, proven: ProvenSegments, last: ProvenState, block: BlockPosition, prover: Address) -> None:
        """Record the results of the covered segments, which the caller then makes final (Z6)."""
        if self.final:
            self.earlier[self.final % EARLIER_STATE_SLOTS] = self.final, self._hash_state(self.proven)
        self.proven = last
        for number in range(self.final, proven.end_segment):
            steps = range(self._count_steps(number), self._count_steps(number + 1))
            results = tuple(
                Void(self.payments[step].item_id)
                if step in proven.void_steps
                else Applied(proven.root, self.payments[step].transfer)
                for step in steps
            )
            assertion = Assertion(self.rollup.id, block.height, number, proven.root, results)
            self.assertions.append(AdmittedAssertion(assertion, block, [prover]))


def _read_payment(step: Step, rollup: int) -> tuple[str, str, int]:
    """Return the state keys of the payer and the recipient, which may be empty, and the amount."""
    if step.bundle is None:
        assert step.transfer is not None
        return "", f"balance/{step.transfer.asset}/{step.transfer.to.hex()}", step.transfer.amount
    leg = step.bundle.legs[list_legs(step, rollup)[0]]
    name, (*arguments, amount) = leg.operations[0].name, leg.operations[0].arguments
    if isinstance(amount, OutputReference):
        amount = {(index, output): value for index, output, value in step.inputs}.get((amount.leg, amount.name), 0)
    asset, to = ETHER if name == "withdraw" else arguments[-2], arguments[-1]
    assert isinstance(asset, str)
    assert isinstance(to, bytes)
    assert isinstance(amount, int)
    payer = f"balance/{asset}/{leg.signer.hex()}" if name != "mint" else ""
    return payer, f"balance/{asset}/{to.hex()}" if name in ("transfer", "mint") else "", amount
