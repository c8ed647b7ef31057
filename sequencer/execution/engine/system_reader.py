"""Read balances and the status of rollups from the latest system state."""

from sequencer.execution.atomicity import system_state
from sequencer.protocol.items.assets import make_fee_balance_key, make_sequence_key, make_size_key
from sequencer.protocol.items.attestation import make_certified_key, make_changed_key
from sequencer.protocol.primitives import Address, Height, RollupId, StateValue
from sequencer.protocol.state.journal import Journal
from sequencer.protocol.state.state_tree import StateTree


class SystemReader:
    """Reads the system state after the latest executed block."""

    def __init__(self, system: StateTree) -> None:
        self.journal = Journal(system)
        """A read cache, because admitting a transaction reads its payer's keys several times. Nothing writes to it."""

    def advance(self, system: StateTree) -> None:
        """Switch to the system state after the next block."""
        self.journal = Journal(system)

    def get(self, key: str) -> StateValue | None:
        """Return a key's latest value in the system state, or None if it is absent."""
        return self.journal.get(key)

    def get_sequence(self, payer: Address, nonce_key: int) -> int:
        """Return the next sequence number of a payer's nonce key (A6)."""
        return self.journal.get_amount(make_sequence_key(payer, nonce_key))

    def get_fee_balance(self, payer: Address) -> int:
        """Return the amount that the payer has available for fees."""
        return self.journal.get_amount(make_fee_balance_key(payer))

    def get_state_bytes(self, namespace: RollupId) -> int:
        """Return the size that counts towards the quota of the system state or of an embedded rollup (A28)."""
        return self.journal.get_amount(make_size_key(namespace))

    def is_suspended(self, rollup: RollupId) -> bool:
        """Return whether the rollup let a bundle time out, so that new ones on it abort immediately (A13b)."""
        return self.journal.get_amount(system_state.make_suspended_key(rollup)) > 0

    def awaits_first_roots(self, rollup: RollupId) -> bool:
        """Return whether a registered rollup has started, but takes nothing until it has certified roots (A53)."""
        return self.journal.get_amount(system_state.make_awaits_roots_key(rollup)) > 0

    def get_certified_height(self, rollup: RollupId) -> Height:
        """Return the height of an external rollup's latest certified roots, or 0 if there are none."""
        return self.journal.get_amount(make_certified_key(rollup))

    def get_changed_height(self, rollup: RollupId) -> Height:
        """Return the height of an external rollup's last change, or 0 if it has had none (A49b)."""
        return self.journal.get_amount(make_changed_key(rollup))
