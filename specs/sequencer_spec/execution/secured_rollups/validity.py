"""What validators keep of one validity rollup: its payments and its proven state (Z3, Z6, Z8)."""

from typing import NamedTuple

from sequencer_spec.claims import ETHER
from sequencer_spec.encoding import encode
from sequencer_spec.execution.layout import make_balance_key, pack_u64
from sequencer_spec.execution.rollup_table import RollupTable
from sequencer_spec.execution.secured_rollups.rollup import AdmittedAssertion, SecuredRollup
from sequencer_spec.execution.secured_rollups.steps import list_legs, run_step
from sequencer_spec.execution.secured_rollups.witness import PartialTree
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
    compute_tree_key,
    extend_step_chain,
)

PAYMENT_GAS = 1_500_000
MAX_UNPROVEN_STEPS = 1_024
MAX_UNPROVEN_ESCAPES = 4_096
EARLIER_STATE_SLOTS = 512
TREE_KEY_BYTES = 24


class Payment(NamedTuple):
    """A step as the circuit sees it, with what validators hold back for it (Z3)."""

    payer: int
    recipient: int
    amount: int
    step_chain: Digest
    item_id: bytes
    transfer: Transfer | None


class ProvenState(NamedTuple):
    """The parts of a state's digest, other than the domain (Z4)."""

    root: Digest
    size: int
    step_chain: Digest
    void_chain: Digest


class ValidityRollup(SecuredRollup):
    """A secured rollup on which an accepted proof counts as assertions that are final at once (Z6)."""

    def __init__(self, rollup: Rollup, network_id: bytes) -> None:
        """Start with the tree of the genesis balances as the proven state, and with empty chains (Z2, Z4)."""
        genesis = ValidityState.from_genesis(network_id, rollup.id, dict(rollup.state))
        super().__init__(rollup, to_bytes(genesis.compute_root()))
        self.domain = genesis.domain
        self.genesis_digest = genesis.compute_digest()
        self.proven = ProvenState(genesis.compute_root(), size=len(genesis.balances), step_chain=ZERO, void_chain=ZERO)
        self.payments: list[Payment] = []
        """All payments, including the final ones."""
        self.earlier: dict[int, tuple[int, Digest]] = {}
        """The number of final segments and the digest of replaced proven states, by slot."""

    @property
    def proven_steps(self) -> int:
        """The number of steps that accepted proofs have made final (Z6)."""
        return self._count_steps(self.final)

    @property
    def step_chain(self) -> Digest:
        """The step chain after the latest payment (Z3)."""
        return self.payments[-1].step_chain if self.payments else ZERO

    @property
    def effects(self) -> dict[int, StepResult]:
        """The transfers of the payments that are not final, by step (Z3)."""
        unproven = enumerate(self.payments[self.proven_steps :], self.proven_steps)
        return {step: Applied(ZERO_DIGEST, payment.transfer) for step, payment in unproven if payment.transfer}

    @property
    def entries(self) -> State:
        """The system keys of a secured rollup, and those of the proven states and the later payments (W6, Z9)."""
        state = super().entries

        root, size, step_chain, void_chain = self.proven
        proven_state = (to_bytes(root), size, to_bytes(step_chain), to_bytes(void_chain))
        record = (
            to_bytes(self.domain),
            to_bytes(self.genesis_digest),
            proven_state,
            self.proven_steps,
            to_bytes(self.step_chain),
            len(self.payments),
        )
        state[f"proven/{self.rollup.id}"] = encode(record)

        for step, payment in enumerate(self.payments[self.proven_steps :], self.proven_steps):
            payer = payment.payer.to_bytes(TREE_KEY_BYTES)
            recipient = payment.recipient.to_bytes(TREE_KEY_BYTES)
            fields = (payment.item_id, payer, recipient, payment.amount, to_bytes(payment.step_chain))
            state[f"payment/{self.rollup.id}/{step}"] = encode(fields)

        for slot, (segment, digest) in self.earlier.items():
            state[f"proven/{self.rollup.id}/{slot}"] = pack_u64(segment) + to_bytes(digest)
        return state

    def refuses(self, is_escape: bool) -> bool:
        """Return whether too many steps, or for an escape too many escapes, are unproven to admit a bundle (Z8)."""
        if is_escape:
            return self.escapes >= MAX_UNPROVEN_ESCAPES
        return len(self.payments) - self.proven_steps >= MAX_UNPROVEN_STEPS

    def close_if_due(self, block: BlockPosition) -> None:
        """Close the open segment if it is a second old, even if earlier segments are unproven (Z8)."""
        if self._has_old_open_segment(block):
            self.closed += 1

    def add_payment(self, step: Step, rollups: RollupTable) -> None:
        """Make the payment of a committed step, and extend the step chain with it (Z3)."""
        payer_key, recipient_key, amount = _read_payment(step, self.rollup.id)

        # A step that is void although its payer has the greatest balance is void in every state.
        funded_state: State = {payer_key: AMOUNT_LIMIT - 1} if payer_key else {}
        tree = PartialTree.from_state(funded_state)
        result = run_step(tree, step, self.rollup.id, rollups, is_validity=True).result
        if isinstance(result, Void):
            payer = UNFUNDED
            recipient = NOBODY
            amount = 1
            transfer = None
        else:
            payer = compute_tree_key(payer_key) if payer_key else NOBODY
            recipient = compute_tree_key(recipient_key) if recipient_key else NOBODY
            transfer = result.transfer

        number = len(self.payments)
        step_chain = extend_step_chain(self.step_chain, number, payer, recipient, amount)
        self.payments.append(Payment(payer, recipient, amount, step_chain, item_id=step.item_id, transfer=transfer))

    @property
    def known_states(self) -> dict[int, Digest]:
        """The digests of the states at which a fold may start, by the segment that follows each (Z6)."""
        known = dict(self.earlier.values())
        known[0] = self.genesis_digest
        known[self.final] = self._hash_state(self.proven)
        return known

    def _hash_state(self, state: ProvenState) -> Digest:
        """Return the digest of a state, as the public inputs of a batch have it (Z4)."""
        return hash_elements(*self.domain, *state.root, state.size, *state.step_chain, *state.void_chain)

    def is_current(self, proven: ProvenSegments) -> bool:
        """Return whether a proof starts at a known state and ends with a closed segment that is not final (Z6)."""
        return proven.first_segment in self.known_states and self.final < proven.end_segment <= self.closed

    def compute_last_state(self, proven: ProvenSegments) -> ProvenState | None:
        """Return the state in which a current proof must end, or None if a void step lies beyond it (Z6)."""
        end_step = self._count_steps(proven.end_segment)
        void_chain = self.proven.void_chain
        if any(step >= end_step for step in proven.void_steps):
            return None

        for step in proven.void_steps:
            if step >= self.proven_steps:
                void_chain = hash_elements(*void_chain, step)
        return ProvenState(from_bytes(proven.root), proven.size, self.payments[end_step - 1].step_chain, void_chain)

    def compute_transition(self, proven: ProvenSegments, last: ProvenState) -> tuple[Digest, Digest]:
        """Return a proof's public inputs for this rollup: the digests of its first and its last state (Z6)."""
        return self.known_states[proven.first_segment], self._hash_state(last)

    def accept(self, proven: ProvenSegments, last: ProvenState, block: BlockPosition, prover: Address) -> None:
        """Adopt a valid proof's last state, and record its segments' results for the caller to finalize (Z6)."""
        if self.final > 0:
            self.earlier[self.final % EARLIER_STATE_SLOTS] = (self.final, self._hash_state(self.proven))
        self.proven = last

        for number in range(self.final, proven.end_segment):
            results: list[StepResult] = []
            for step in range(self._count_steps(number), self._count_steps(number + 1)):
                payment = self.payments[step]
                if step in proven.void_steps:
                    results.append(Void(payment.item_id))
                else:
                    results.append(Applied(proven.root, payment.transfer))

            assertion = Assertion(
                rollup=self.rollup.id,
                height=block.height,
                segment=number,
                start_root=proven.root,
                results=tuple(results),
            )
            self.assertions.append(AdmittedAssertion(assertion, block, accounts=[prover]))


def _read_payment(step: Step, rollup: int) -> tuple[str | None, str | None, int]:
    """Return the state keys of the payer and the recipient of a step's payment, and its amount (Z3).

    A key is None if the payment has no payer or no recipient.
    """
    if step.bundle is None:
        assert step.transfer is not None
        return None, make_balance_key(step.transfer.asset, step.transfer.to), step.transfer.amount

    (leg_index,) = list_legs(step, rollup)
    leg = step.bundle.legs[leg_index]
    (operation,) = leg.operations

    *arguments, amount = operation.arguments
    if isinstance(amount, OutputReference):
        inputs = {(index, name): value for index, name, value in step.inputs}
        amount = inputs.get((amount.leg, amount.name), 0)
    assert isinstance(amount, int)

    match operation.name, arguments:
        case "transfer", [str(asset), bytes(recipient)]:
            return make_balance_key(asset, leg.signer), make_balance_key(asset, recipient), amount
        case "send", [_, str(asset), _]:
            return make_balance_key(asset, leg.signer), None, amount
        case "withdraw", _:
            return make_balance_key(ETHER, leg.signer), None, amount
        case "mint", [str(asset), bytes(recipient)]:
            return None, make_balance_key(asset, recipient), amount
        case _:
            raise AssertionError("a validity rollup has only payments (Z1)")
