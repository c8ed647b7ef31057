"""The state of a validity rollup, as a proof sees it."""

from collections.abc import Iterable

from sequencer.protocol.codec import U32, WireStruct
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.items.assets import BALANCE_PREFIX
from sequencer.protocol.primitives import Digest, RollupId, StateValue
from sequencer.protocol.validity_proofs.poseidon import hash_elements, pack
from sequencer.protocol.validity_proofs.step import AccountKey, hash_balance_key
from sequencer.protocol.validity_proofs.tree import BalanceTree


def make_domain(network_id: Digest, rollup: RollupId) -> Digest:
    """Return the digest that keeps a proof from counting for another network or rollup."""
    words = (int.from_bytes(network_id[start : start + 4], "little") for start in range(0, len(network_id), 4))
    return hash_elements(pack(*words, rollup))


def list_genesis_balances(entries: Iterable[tuple[str, StateValue]]) -> dict[AccountKey, int]:
    """Return the balances in a rollup's initial state, in the order of their leaves (Z2)."""
    amounts = ((key, value) for key, value in entries if key.startswith(BALANCE_PREFIX) and isinstance(value, int))
    return dict(sorted((hash_balance_key(key), amount) for key, amount in amounts))


class ProvenState(WireStruct, frozen=True):
    """A rollup's balances and history after some number of steps."""

    root: Digest
    size: U32
    """The number of leaves in the tree."""
    step_chain: Digest = ZERO_DIGEST
    void_chain: Digest = ZERO_DIGEST

    @classmethod
    def from_genesis(cls, entries: Iterable[tuple[str, StateValue]]) -> ProvenState:
        tree = BalanceTree(list_genesis_balances(entries))
        return cls(tree.root, len(tree.leaves))

    def pack(self, domain: Digest) -> bytes:
        return domain + self.root + pack(self.size) + self.step_chain + self.void_chain

    def compute_digest(self, domain: Digest) -> Digest:
        """Return the digest that proofs have as a public input. Raise `ValueError` if a field is not canonical."""
        return hash_elements(self.pack(domain))
