"""A simulated L1 with the settlement contract's inbox, its users, a checkpoint relayer and each node's reader (B3-B8).

The chain reorganizes its unfinalized blocks. Readers of faulty validators take the latest block for final, so they sign
ranges that may later vanish. Until the faults end, the whole L1 or single endpoints can be unreachable.
"""

import random
from collections import Counter
from collections.abc import Callable, Container, Sequence
from hashlib import sha256

from sequencer.protocol.chain.epoch_change import EpochChange
from sequencer.protocol.chain.l1 import L1Config
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.ethereum.cross_chain import CALLS_ADDRESS
from sequencer.protocol.ethereum.transaction import Transaction, get_address, sign_transaction
from sequencer.protocol.host.effects import Effect, PersistEpochChange
from sequencer.protocol.host.events import L1EntriesFinalized
from sequencer.protocol.items.assets import ETHER
from sequencer.protocol.items.bundle import Bundle, Leg, Operation
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.extensions.evm_bundle import encode_evm_item
from sequencer.protocol.items.extensions.inbox import (
    FORCED_ONLY_HEIGHT,
    MAX_FORCED_GAS,
    MAX_FORCED_ITEM_BYTES,
    WEI_PER_GWEI,
    AcceptedCheckpoint,
    Deposit,
    Entry,
    ForcedItem,
    InboxRange,
    decode_entry,
    extend_inbox_hash,
)
from sequencer.protocol.primitives import Epoch
from sequencer.testing.simulation.allocation import GenesisAllocation
from sequencer.testing.simulation.checkers.history import RunHistory
from sequencer.testing.simulation.client import STOP_US
from sequencer.testing.simulation.evm.allocation import BALANCE, FORCING_KEY, FUNDED_KEYS
from sequencer.testing.simulation.evm.clients import GENEROUS_FEE
from sequencer.testing.simulation.optimistic.allocation import OPTIMISTIC_ROLLUP, USER_KEYS
from sequencer.testing.simulation.runtime.node import Observer, SimulatedNode
from sequencer.testing.simulation.runtime.scheduler import HEAL_US, MILLISECOND, SECOND, Scheduler
from sequencer.testing.simulation.runtime.signatures import SimulatedScheme
from sequencer.testing.simulation.validity.allocation import RHO
from sequencer_spec.generators.evm_programs import MARKER_BYTES, MARKER_CONTRACT, encode_crossing

L1_CONFIG = L1Config(1, b"\xc0" * 20)
BLOCK_US = 1_500 * MILLISECOND
FINALITY_DEPTH = 2
POLL_US = 700 * MILLISECOND
_SENDER = b"\x51" * 20
_EVM_SENDER = b"\x52" * 20


def make_l1_key(node: int) -> bytes:
    """Return the secp256k1 key with which a node starts."""
    return sha256(f"l1 key {node}".encode()).digest()


class SimulatedL1(Observer):
    """The chain, and everything that reads from it or writes to it."""

    effect_types = (PersistEpochChange,)

    def __init__(
        self,
        scheduler: Scheduler,
        rng: random.Random,
        history: RunHistory,
        scheme: SimulatedScheme,
        allocation: GenesisAllocation,
        make_client_item: Callable[[], bytes],
    ) -> None:
        """Create an empty L1.

        `make_client_item` returns a transaction that the clients may also send to the mempools.
        """
        self._scheduler = scheduler
        self._rng = rng
        self._history = history
        self._make_client_item = make_client_item
        self._user = scheme.make_signer("l1 user")
        """An account without a fee balance, so every mempool refuses its bundles."""
        self._recipients = (self._user.public_key, *allocation.accounts[:1])
        self._blocks: list[InboxRange] = []
        self._finalized = 0
        """The number of finalized blocks."""
        self._changes: dict[Epoch, EpochChange] = {}
        self._down_until_us: Counter[int | None] = Counter()
        """The end of each node's outage. The key None stands for the whole L1."""
        self.fired: Counter[str] = Counter()

    @property
    def finalized_entries(self) -> list[bytes]:
        """The inbox as of the latest finalized block."""
        return [entry for block in self._blocks[: self._finalized] for entry in block.entries]

    def count_entries(self) -> int:
        """Return the length of the inbox, including the entries that are not final yet."""
        return self._blocks[-1].end_index if self._blocks else 0

    def start(self, nodes: Sequence[SimulatedNode], faulty: Container[int]) -> None:
        """Schedule the first block, and the first poll of each node."""
        self._scheduler.call_after(BLOCK_US, self._mine, len(nodes))
        for node in nodes:
            self._scheduler.call_after(self._rng.randint(1, POLL_US), self._poll, node, node.index in faulty)

    def on_effect(self, node: SimulatedNode, effect: Effect) -> None:
        """Check a new checkpoint as the contract would (B2), and keep it for the relayer."""
        assert isinstance(effect, PersistEpochChange)
        if self._changes.setdefault(effect.change.epoch, effect.change) is not effect.change:
            return
        assert effect.change.l1_certificate is not None
        bridge = effect.change.l1_certificate.bridge
        covered = self.finalized_entries[: bridge.inbox_count]
        if (bridge.inbox_hash, bridge.ether_total) != (extend_inbox_hash(ZERO_DIGEST, covered), sum_deposits(covered)):
            self._history.report_shared("B2", effect.change.epoch, "the contract would refuse this checkpoint", "epoch")

    def _mine(self, node_count: int) -> None:
        now_us = self._scheduler.now_us
        self._scheduler.call_after(BLOCK_US, self._mine, node_count)
        if now_us < HEAL_US and self._rng.random() < 0.2:
            target = self._rng.choice((None, *range(node_count)))
            self._down_until_us[target] = min(HEAL_US, now_us + self._rng.randint(SECOND, 10 * SECOND))
            self.fired["l1_outage"] += 1
        if now_us < STOP_US and self._rng.random() < 0.15:
            self.fired["l1_reorganization"] += any(block.entries for block in self._blocks[self._finalized :])
            del self._blocks[self._finalized :]
        last = self._blocks[-1] if self._blocks else InboxRange(0, ZERO_DIGEST, ())
        entries = self._draw_entries() if now_us < STOP_US else []
        self._blocks.append(InboxRange(last.end_index, last.inbox_hash, tuple(entry.to_bytes() for entry in entries)))
        self._finalized = max(self._finalized, len(self._blocks) - FINALITY_DEPTH)

    def _draw_entries(self) -> list[Entry]:
        """Return the entries of the next block. What a reorganization has removed is derived again from the chain."""
        rng = self._rng
        earlier = [decode_entry(entry) for block in self._blocks for entry in block.entries]
        chains = self._history.genesis.item_rules.embedded_evm_by_chain_id
        # The first entries fit one range, so all EVM users have their ether before any of them sends a transaction.
        users = [get_address(key).rjust(32, b"\0") for key in (*FUNDED_KEYS, FORCING_KEY) if chains and not earlier]
        entries: list[Entry] = [
            Deposit(_SENDER, rollup, user, BALANCE // WEI_PER_GWEI) for rollup in chains.values() for user in users
        ]
        if not earlier and RHO in self._history.genesis.item_rules.secured_kinds:
            entries.append(Deposit(_SENDER, RHO, self._recipients[-1], BALANCE // WEI_PER_GWEI))
        if not earlier and OPTIMISTIC_ROLLUP in self._history.genesis.item_rules.secured_kinds:
            is_evm = OPTIMISTIC_ROLLUP in self._history.genesis.item_rules.chain_ids
            if is_evm:
                users = [get_address(key).rjust(32, b"\0") for key in USER_KEYS]
            else:
                users = [self._recipients[-1]]
            entries += [Deposit(_SENDER, OPTIMISTIC_ROLLUP, user, BALANCE // WEI_PER_GWEI) for user in users]
        epoch = sum(isinstance(entry, AcceptedCheckpoint) for entry in earlier)
        if epoch in self._changes:
            entries.append(AcceptedCheckpoint(epoch, self._changes[epoch].commitment.height))
        if rng.random() < 0.4:
            rollups = (0, 1, 1, *(rollup.id for rollup in self._history.genesis.rollups))
            for _ in range(rng.choices((1, 3, 70), (20, 10, 1))[0]):
                entries.append(Deposit(_SENDER, rng.choice(rollups), rng.choice(self._recipients), rng.randint(1, 999)))
            payee = self._user.public_key[:20]
            sequence = sum(isinstance(entry, ForcedItem) and entry.sender == payee for entry in earlier)
            entries.append(ForcedItem(payee, self._make_forced_bundle(sequence)))
            item = self._make_client_item() if rng.random() < 0.7 else rng.randbytes(rng.randint(1, 99))
            entries.append(ForcedItem(_SENDER, item[:MAX_FORCED_ITEM_BYTES]))
            if chains:
                nonce = sum(isinstance(entry, ForcedItem) and entry.sender == _EVM_SENDER for entry in earlier)
                entries.append(ForcedItem(_EVM_SENDER, self._make_forced_transaction(min(chains), nonce)))
        return entries

    def _make_forced_bundle(self, sequence: int) -> bytes:
        """Return a bundle that moves some ether from one rollup to another and withdraws a part of it."""
        user = self._user.public_key
        amount = self._rng.randint(2, 300)
        arrival = (Operation("mint", (ETHER, user, amount)), Operation("withdraw", (_SENDER, amount // 2)))
        legs = (Leg(1, user, (), (Operation("burn", (ETHER, amount)),), None), Leg(2, user, (), arrival, None))
        bundle = Bundle(
            network_id=self._history.genesis.network_id,
            payer=user,
            nonce_key=0,
            sequence=sequence,
            valid_from=FORCED_ONLY_HEIGHT,
            valid_until=FORCED_ONLY_HEIGHT,
            deps=(),
            legs=legs,
        )
        return SignedBundle(bundle, (self._user.sign(bundle.signing_bytes),)).item_bytes

    def _make_forced_transaction(self, chain_id: int, nonce: int) -> bytes:
        """Return an Ethereum transaction that writes a marker on its own chain, or on the other if its nonce is odd."""
        to = MARKER_CONTRACT
        data = self._rng.randbytes(MARKER_BYTES)
        if nonce % 2:
            (other,) = self._history.genesis.item_rules.embedded_evm_by_chain_id.keys() - {chain_id}
            to = CALLS_ADDRESS
            data = encode_crossing(other, data)
        transaction = Transaction(
            chain_id=chain_id, nonce=nonce, max_fee_per_gas=GENEROUS_FEE, gas=MAX_FORCED_GAS, to=to, data=data
        )
        return encode_evm_item([sign_transaction(transaction, FORCING_KEY).raw])

    def _poll(self, node: SimulatedNode, is_faulty: bool) -> None:
        self._scheduler.call_after(POLL_US, self._poll, node, is_faulty)
        is_down = self._scheduler.now_us < max(self._down_until_us[None], self._down_until_us[node.index])
        if is_down or node.replica is None or not node.replica.inbox.room:
            return
        count = node.replica.inbox.position.entry_count
        for block in self._blocks[: None if is_faulty else self._finalized]:
            if block.entries and block.end_index > count:
                node.handle(L1EntriesFinalized(block))


def sum_deposits(entries: Sequence[bytes]) -> int:
    """Return the gwei that the entries deposit."""
    return sum(entry.gwei for entry in map(decode_entry, entries) if isinstance(entry, Deposit))
