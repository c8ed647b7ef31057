"""Build, simulate and audit the blocks of a geth rollup (A38), on the simple client that `executor_steps` defines."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from hashlib import sha256
from typing import Any

from sequencer_spec.encoding import decode
from sequencer_spec.ethereum import Transaction
from sequencer_spec.execution.evm.geth import Block, Cursor, Item
from sequencer_spec.execution.state import ChainState
from sequencer_spec.item_checks import judge_entries
from sequencer_spec.types.bundle import Bundle
from sequencer_spec.types.item import SignedBundle
from sequencer_spec.types.outcome import Status
from sequencer_spec.types.primitives import Digest, RollupId
from sequencer_spec.wrappers import list_transactions


@dataclass
class Chain:
    """What the client stores, which outlasts a restart of the node."""

    is_responding: bool = True
    is_open: bool = True
    """False from an error until the client responds again (A37)."""
    hashes: list[Digest] = field(default_factory=lambda: [sha256().digest()])
    transactions: list[Transaction] = field(default_factory=list)
    has_false_yes: bool = False
    """Whether a committed bundle has failed in the last block."""


class Client:
    """The sealed blocks of a rollup. It has none unless the rollup runs on geth."""

    def __init__(self, rollup: RollupId, chain: Chain) -> None:
        self.rollup, self.chain = rollup, chain
        self.sealed: list[tuple[Block, list[Bundle]]] = []
        self.is_contradicted = False
        self._bundles: dict[Digest, Bundle] = {}

    def on_executed(self, state: ChainState) -> bool:
        """Record the block that the latest height has sealed, and return whether there is one."""
        self._bundles |= {each.bundle.id: each.bundle for _, each in state.items if isinstance(each, SignedBundle)}
        block, bundles = self._read_next_block(state)
        if block is None or not block.sealed_height:
            return False
        self.sealed.append((block, bundles))
        return True

    def build_blocks(self, state: ChainState) -> None:
        """Build the sealed blocks, and compare them with the verdicts and the certified hash."""
        chain = self.chain
        for block, bundles in self.sealed[len(chain.hashes) - 1 :]:
            if chain.is_responding and not (self.is_contradicted or chain.has_false_yes):
                start = len(chain.transactions)
                for bundle in bundles:
                    chain.has_false_yes |= bool(self._run(state, bundle, chain.transactions))
                contents = b"".join(each.raw for each in chain.transactions[start:])
                header = chain.hashes[-1] + block.timestamp.to_bytes(8) + block.extra_data
                chain.hashes.append(sha256(header + contents).digest())
        self.is_contradicted |= chain.has_false_yes and len(self.sealed) >= len(chain.hashes) - 1
        cursor = self._read(state, "cursor", Cursor) or Cursor()
        if 0 < cursor.certified < len(chain.hashes):
            self.is_contradicted |= chain.hashes[cursor.certified] != cursor.certified_hash

    def simulate(self, state: ChainState, bundle_id: Digest, predicted: Mapping[Digest, Status]) -> str | None:
        """Return the reason for a NO, an empty string for a YES, or None if the executor may not vote yet."""
        if self.chain.is_responding and len(self.chain.hashes) - 1 == len(self.sealed):
            transactions = list(self.chain.transactions)
            for bundle in self._read_next_block(state)[1]:
                if bundle.id == bundle_id:
                    return self._run(state, bundle, transactions)
                if predicted.get(bundle.id) is not Status.ABORT:
                    self._run(state, bundle, transactions)
        return None

    def is_at_rest(self, state: ChainState) -> bool:
        """Return whether the rollup has neither a waiting item nor an uncertified block (A49)."""
        return not any(key.startswith(("geth/item/", "geth/block/")) for key in state.base.get(self.rollup, ()))

    def _run(self, state: ChainState, bundle: Bundle, earlier: list[Transaction]) -> str:
        """Append the admitted transactions of a wrapper to `earlier`, and return why it gets a NO, if it does."""
        if reason := judge_entries(bundle, state.genesis):
            return reason
        start, reasons = len(earlier), []
        for position, rollup, transaction, _ in list_transactions(bundle, state.genesis):
            if rollup != self.rollup:
                continue
            if transaction.nonce == sum(each.sender == transaction.sender for each in earlier):
                if transaction.data and any(each.data == transaction.data for each in earlier):
                    reasons.append(f"REVERT@legs[{position}]")
                earlier.append(transaction)
            elif bundle.decide_within:
                del earlier[start:]
                return f"NONCE@legs[{position}]"
        return reasons[0] if reasons and bundle.decide_within else ""

    def _read_next_block(self, state: ChainState) -> tuple[Block | None, list[Bundle]]:
        block = self._read(state, f"block/{len(self.sealed) + 1}", Block)
        numbers = range(block.first_item, block.last_item + 1) if block else ()
        items = [self._read(state, f"item/{number}", Item) for number in numbers]
        return block, [self._bundles[each.id] for each in items if each and each.status is not Status.ABORT]

    def _read(self, state: ChainState, name: str, layout: type) -> Any:
        value = state.base.get(self.rollup, {}).get(f"geth/{name}")
        return decode(value, layout) if isinstance(value, bytes) else None
