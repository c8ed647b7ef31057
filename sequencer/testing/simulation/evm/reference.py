"""Join the executable specification's EVM rollups to its interpreter."""

from __future__ import annotations

from collections.abc import Callable

from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.item import CheckedItem
from sequencer.protocol.primitives import RollupId
from sequencer.testing.simulation.reference import ReferenceInterpreter
from sequencer_spec.evm_execution import EvmNetwork, Origin, SealedBlock
from sequencer_spec.evm_programs import ProgramRollup
from sequencer_spec.execution.entry import LogEntry
from sequencer_spec.execution.vm import BlockPosition
from sequencer_spec.types import item as spec
from sequencer_spec.types.inbox import DEPOSIT, ListedEntry
from sequencer_spec.types.outcome import ItemResult, Status


class EvmReferenceInterpreter(ReferenceInterpreter):
    """The reference interpreter of a network that has EVM rollups."""

    def __init__(self, network: Genesis, check_plaintext: Callable[[bytes, Bundle], CheckedItem]) -> None:
        super().__init__(network, check_plaintext)
        self.evm = EvmNetwork(self.genesis, ProgramRollup)
        self.evm.quotas = self.quotas
        self.sealed: dict[RollupId, SealedBlock] = {}
        """The blocks that the EVM rollups sealed at the latest height."""

    def get_encrypted_gas(self) -> int:
        return self.evm.get_encrypted_gas(self._block.time_ms)

    def apply_item(
        self, index: int, item: bytes, checked: spec.CheckedItem, is_forced: bool = False, is_decrypted: bool = False
    ) -> ItemResult:
        if not isinstance(checked, spec.EvmBundle):
            return super().apply_item(index, item, checked, is_forced, is_decrypted)
        self.items.append((item, checked))
        item_id = spec.compute_item_id(item, checked)
        origin = Origin.FORCED if is_forced else Origin.DECRYPTED if is_decrypted else Origin.ORDERED
        status, reason = self.evm.execute(checked, self._block.time_ms, origin)
        if status is not Status.INADMISSIBLE:
            self._decide(LogEntry(item_id, index, self._block, {}), status, reason, 0)
        return ItemResult(index, item_id, status, reason, 0)

    def _apply_entry(self, block: BlockPosition, index: int, listed: ListedEntry) -> ItemResult:
        message = listed.message if listed.entry[0] == DEPOSIT else None
        if message is None or message.destination not in self.evm.rollups or not message.amount or any(message.to[:12]):
            return super()._apply_entry(block, index, listed)
        entry = LogEntry(listed.id, index, block, {}, is_forced=True)
        self.reserves.held[message.destination, message.asset] += message.amount
        self._decide(entry, *self.evm.deposit(listed))
        return self._get_result(entry, "")

    def end_block(self) -> None:
        self.sealed = self.evm.end_block(self._block.time_ms)
        self.base |= {key: rollup.state for key, rollup in self.evm.rollups.items()}
        super().end_block()
