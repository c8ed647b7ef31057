"""Use the bridge of a devnet that has an L1, and compare its contract with the network."""

import threading
from collections.abc import Callable, Sequence

from sequencer.api.encoding import to_hex
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.items.extensions.inbox import INBOX_COUNT_KEY
from sequencer.testing.checker.backing import BackingAudit
from sequencer.testing.checker.bridge_workload import BridgeWorkload
from sequencer.testing.checker.settlement import SettlementAudit
from sequencer.testing.devnet.ready import Ready
from sequencer.testing.invariants import ObservedChain, Sample, Violation, sum_withdrawals


class L1Audit:
    """The part of a checker that concerns the L1. It uses the bridge only if the L1 is the devnet's own anvil."""

    def __init__(self, ready: Ready, genesis: Genesis, chain: ObservedChain, urls: Sequence[str]) -> None:
        self._chain = chain
        self._settlement = SettlementAudit(genesis, ready["l1"]["rpc"])
        self._bridge = BridgeWorkload(ready, genesis, urls) if ready["l1"]["pid"] else None
        self.backing = None if self._bridge is None else BackingAudit(genesis)
        self._inbox_count = 0
        self._withdrawn: list[tuple[int, int]] = []
        """The height of each sample, and the gwei that the bridge's user had withdrawn by then."""

    def list_users(self) -> list[str]:
        """Return the Ethereum addresses with which it uses the bridge."""
        return [] if self._bridge is None else [to_hex(self._bridge.payee)]

    def use_bridge(self, draining: threading.Event, stopped: threading.Event) -> None:
        """Deposit and withdraw until `stopped` is set. After `draining`, only collect payments."""
        if self._bridge is not None and self._bridge.rollups:
            self._bridge.run(draining, stopped)

    def add_deposits(self, sample: Sample) -> None:
        """Read the contract, and give a sample the deposits that it has executed. Raise `CallError` if that fails."""
        self._settlement.update()
        sample.deposits = self._settlement.sum_deposits(sample.system)

    def check(self, sample: Sample) -> list[Violation]:
        """Compare the contract with a sample and with the blocks."""
        self._inbox_count = max(self._inbox_count, int(sample.system.get(INBOX_COUNT_KEY, 0)))
        if self._bridge is not None:
            self._withdrawn.append((sample.height, sum_withdrawals(sample)[self._bridge.payee.hex()]))
        return list(self._settlement.check(sample, self._chain))

    def require_settlement(self, epoch: int, require: Callable[[Callable[[], list[str]], str], None]) -> None:
        """Use `Checker.require` to wait for the L1's entries, the checkpoints before `epoch`, and their payments."""
        audit = self._settlement
        count = len(audit.entries)

        def require_unless_frozen(find_missing: Callable[[], list[str]], problem: str) -> None:
            require(lambda: [] if audit.is_frozen else find_missing(), problem)

        def find_unexecuted() -> list[str]:
            return [f"entry {self._inbox_count}"] * (self._inbox_count < count)

        def find_unanchored() -> list[str]:
            return [f"epoch {missing}" for missing in range(len(audit.checkpoints), epoch)]

        require_unless_frozen(find_unexecuted, "the network did not execute")
        require_unless_frozen(lambda: audit.find_undecided(self._chain, count), "there was no receipt for")
        require_unless_frozen(find_unanchored, "the L1 did not anchor")
        if (bridge := self._bridge) is None:
            return
        due = max((gwei for height, gwei in self._withdrawn if height <= audit.anchored_height), default=0)

        def find_unpaid() -> list[str]:
            unpaid = due - audit.sum_payments(audit.anchored_height)[bridge.payee.hex()]
            return [f"{unpaid} gwei (last error: {bridge.last_error or 'none'})"] * (unpaid > 0)

        require_unless_frozen(find_unpaid, "the contract did not pay")

    def count_operations(self) -> dict[str, int]:
        """Count the operations of the bridge and of the vaults."""
        return self._settlement.count_operations() | ({} if self.backing is None else self.backing.count_transfers())
