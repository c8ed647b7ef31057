"""Compare the settlement contract's events with the state of the network (specs/extensions/bridge/l1-inbox.md).

The events are read with plain JSON-RPC and without the bridge SDK, so that they are independent of what nodes report.
"""

from collections import Counter
from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

from sequencer.api.encoding import to_hex
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.items.extensions.inbox import (
    INBOX_COUNT_KEY,
    INBOX_EVENT_TOPIC,
    WEI_PER_GWEI,
    Deposit,
    Entry,
    ForcedItem,
    Freeze,
    compute_entry_id,
    decode_entry,
)
from sequencer.testing.invariants import Deposits, ObservedChain, Sample, State, Violation, sum_withdrawals
from sequencer.testing.rpc import CallError, call

MAX_LOG_BLOCKS = 500
CHECKPOINT_TOPIC = keccak(b"CheckpointAccepted(uint64,uint64,bytes32)")
PAYMENT_TOPIC = keccak(b"ClaimPaid(bytes32,address,uint128)")


class PaidWithdrawal(NamedTuple):
    """A withdrawal that the contract paid to a hex address against the checkpoint of `height`."""

    payee: str
    gwei: int
    height: int


class SettlementAudit:
    """The contract's events in finalized L1 blocks. Only one thread at a time may call `update`."""

    def __init__(self, genesis: Genesis, url: str) -> None:
        assert genesis.l1 is not None
        self.entries: list[Entry] = []
        self.checkpoints: list[tuple[int, str]] = []
        """The height and the commitment of each anchored epoch."""
        self.payments: list[PaidWithdrawal] = []
        self.is_frozen = False
        self._url = url
        self._contract = to_hex(genesis.l1.contract)
        self._evm_rollups = {rollup.id: rollup.name for rollup in genesis.rollups if rollup.is_embedded_evm}
        self._next_block: int | None = None
        self._shortfall_wei = 0
        self._first_entry: int | None = None
        """The number of entries that the network had executed in the first sample."""

    @property
    def anchored_height(self) -> int:
        return self.checkpoints[-1][0] if self.checkpoints else 0

    def update(self) -> None:
        """Read the newly finalized blocks, or raise `CallError`."""
        if self._next_block is None:
            query = {"to": self._contract, "data": to_hex(keccak(b"deploymentBlock()")[:4])}
            self._next_block = int(call(self._url, "eth_call", query, "latest"), 16)
        head = int(call(self._url, "eth_getBlockByNumber", "finalized", False)["number"], 16)
        while self._next_block <= head:
            last = min(head, self._next_block + MAX_LOG_BLOCKS - 1)
            query = {"address": self._contract, "fromBlock": hex(self._next_block), "toBlock": hex(last)}
            for log in call(self._url, "eth_getLogs", query):
                self._add(log)
            self._next_block = last + 1
        if self._next_block == head + 1 and not self.is_frozen:
            deposited = sum(entry.gwei for entry in self.entries if isinstance(entry, Deposit))
            owed = (deposited - sum(payment.gwei for payment in self.payments)) * WEI_PER_GWEI
            self._shortfall_wei = owed - int(call(self._url, "eth_getBalance", self._contract, hex(head)), 16)

    def sum_deposits(self, system: State) -> Deposits:
        """Sum the deposits that a system state has executed. Raise `CallError` if the contract lacks some entries."""
        count = int(system.get(INBOX_COUNT_KEY, 0))
        if count > len(self.entries):
            raise CallError(f"the network has executed {count} entries, but the L1 has {len(self.entries)}")
        if self._first_entry is None:
            self._first_entry = count
        totals: Counter[str | None] = Counter()
        for entry in self.entries[:count]:
            if isinstance(entry, Deposit):
                suits_evm = entry.evm_address is not None or entry.is_l1_message
                totals[self._evm_rollups.get(entry.rollup) if suits_evm else None] += entry.gwei
        return Deposits({name: totals[name] for name in self._evm_rollups.values()}, totals[None])

    def check(self, sample: Sample, chain: ObservedChain) -> Iterator[Violation]:
        """Check the checkpoints (B2), the receipts of deposits (B5) and the payments (B6)."""
        for height, commitment in self.checkpoints:
            if chain.get_commitment(height) not in (None, commitment):
                yield Violation("agreement", height, "the contract and the nodes have different execution results")
        for index, deposit_id in self._list_deposits(len(self.entries)):
            if deposit_id in chain.repeated:
                yield Violation("conservation", sample.height, f"deposit {index} was credited more than once")
        if self._shortfall_wei > 0:
            yield Violation("conservation", sample.height, f"the contract lacks {self._shortfall_wei} wei")
        withdrawn = sum_withdrawals(sample)
        if sample.is_complete:
            for payee, gwei in self.sum_payments(sample.height).items():
                if gwei > withdrawn[payee]:
                    detail = f"the contract paid {gwei} gwei to 0x{payee}, but only {withdrawn[payee]} were withdrawn"
                    yield Violation("conservation", sample.height, detail)

    def sum_payments(self, height: int) -> Counter[str]:
        """Return the gwei that each payee has received against checkpoints up to `height`."""
        totals: Counter[str] = Counter()
        for payment in self.payments:
            if payment.height <= height:
                totals[payment.payee] += payment.gwei
        return totals

    def find_undecided(self, chain: ObservedChain, count: int) -> list[str]:
        """Name the deposits among the first `count` entries that have no receipt yet."""
        return [f"deposit {index}" for index, deposit in self._list_deposits(count) if deposit not in chain.decisions]

    def count_operations(self) -> dict[str, int]:
        """Count the deposits and forced items since the first sample, and all paid withdrawals and checkpoints."""
        kinds = Counter(map(type, self.entries[self._first_entry :]))
        return {
            "deposits": kinds[Deposit],
            "forced_items": kinds[ForcedItem],
            "withdrawals": len(self.payments),
            "checkpoints": len(self.checkpoints),
        }

    def _list_deposits(self, count: int) -> Iterator[tuple[int, str]]:
        for index in range(self._first_entry or 0, count):
            if isinstance(entry := self.entries[index], Deposit):
                yield index, to_hex(compute_entry_id(index, entry))

    def _add(self, log: Mapping[str, Any]) -> None:
        topic = bytes.fromhex(log["topics"][0][2:])
        data = bytes.fromhex(log["data"][2:])
        if topic == INBOX_EVENT_TOPIC:
            # The data is the offset of the entry, the inbox hash, the entry's length and the entry.
            self.entries.append(entry := decode_entry(data[96 : 96 + int.from_bytes(data[64:96])]))
            self.is_frozen |= isinstance(entry, Freeze)
        elif topic == CHECKPOINT_TOPIC:
            self.checkpoints.append((int.from_bytes(data[:32]), to_hex(data[32:])))
        elif topic == PAYMENT_TOPIC and not self.is_frozen:  # A frozen contract also pays balances (B10).
            self.payments.append(PaidWithdrawal(log["topics"][2][-40:], int.from_bytes(data), self.anchored_height))
