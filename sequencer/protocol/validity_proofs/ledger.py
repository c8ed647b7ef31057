"""Run payment steps as the batch circuit does, and collect its private inputs (Z4)."""

from collections.abc import Mapping, Sequence

from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.primitives import Digest
from sequencer.protocol.validity_proofs.poseidon import pack
from sequencer.protocol.validity_proofs.state import ProvenState
from sequencer.protocol.validity_proofs.step import NOBODY, AccountKey, Payment, extend_step_chain, extend_void_chain
from sequencer.protocol.validity_proofs.tree import BalanceTree, Leaf

BATCH_STEPS = 64
_PADDING = pack(*[0] * 8)


class ValidityLedger:
    """The complete state of a validity rollup.

    Args:
        domain: The result of `make_domain`.
        balances: Every key that has ever had a balance, in the order of its leaf.
    """

    def __init__(
        self,
        domain: Digest,
        balances: Mapping[AccountKey, int],
        step_chain: Digest = ZERO_DIGEST,
        void_chain: Digest = ZERO_DIGEST,
    ) -> None:
        self.domain = domain
        self.tree = BalanceTree(balances)
        self._step_chain = step_chain
        self._void_chain = void_chain
        self.void_steps: list[int] = []
        """The numbers of the void steps that this object has run."""

    @property
    def state(self) -> ProvenState:
        return ProvenState(self.tree.root, len(self.tree.leaves), self._step_chain, self._void_chain)

    def copy(self) -> ValidityLedger:
        """Return an independent ledger in the same state. This hashes the whole tree."""
        balances = {leaf.key: leaf.balance for leaf in self.tree.leaves[1:]}
        return ValidityLedger(self.domain, balances, self._step_chain, self._void_chain)

    def run_batch(self, steps: Sequence[Payment], capacity: int = BATCH_STEPS) -> bytes:
        """Run at most `capacity` steps, and return the inputs of a circuit of that capacity."""
        if len(steps) > capacity:
            raise ValueError(f"steps: a batch holds at most {capacity}")
        before = self.state
        inputs = [self.run(step) for step in steps]
        padding = _PADDING + pack(False) + self._debit(NOBODY, None) + self._credit(NOBODY, None)
        digests = before.compute_digest(self.domain) + self.state.compute_digest(self.domain)
        return b"".join([digests, before.pack(self.domain), *inputs, padding * (capacity - len(steps))])

    def run(self, step: Payment) -> bytes:
        """Run one step, and return the circuit's inputs for it."""
        is_void = self._is_void(step)
        self._step_chain = extend_step_chain(self._step_chain, step)
        if is_void:
            self._void_chain = extend_void_chain(self._void_chain, step.number)
            self.void_steps.append(step.number)
        debit = self._debit(step.payer, None if is_void or step.payer == NOBODY else step.amount)
        credit = self._credit(step.recipient, None if is_void or step.recipient == NOBODY else step.amount)
        return step.pack() + pack(is_void) + debit + credit

    def _is_void(self, step: Payment) -> bool:
        return step.payer != NOBODY and self.tree.get_balance(step.payer) < step.amount

    def _open(self, key: AccountKey) -> tuple[int, Leaf, bytes]:
        position = self.tree.find(key)
        leaf = self.tree.leaves[position]
        return position, leaf, leaf.pack() + pack(position) + self.tree.get_path(position)

    def _debit(self, key: AccountKey, amount: int | None) -> bytes:
        """Return the proof of a key's balance, and then subtract `amount` unless it is None."""
        position, leaf, proof = self._open(key)
        if amount is not None:
            self.tree.write(position, leaf._replace(balance=leaf.balance - amount))
        return proof

    def _credit(self, key: AccountKey, amount: int | None) -> bytes:
        """Return the proofs of a key's balance and of the first empty position, and add `amount` unless it is None."""
        position, leaf, proof = self._open(key)
        size = len(self.tree.leaves)
        if amount is not None and leaf.key == key:
            self.tree.write(position, leaf._replace(balance=leaf.balance + amount))
        elif amount is not None:
            self.tree.write(position, leaf._replace(next_key=key))
            self.tree.write(size, Leaf(key, leaf.next_key, amount))
        return proof + self.tree.get_path(size)
