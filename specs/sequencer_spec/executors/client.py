"""Build, simulate and audit a rollup's blocks (A38), on the simple client that `executor_steps` defines."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from hashlib import sha256
from typing import Any

from sequencer_spec.client_records import BlockRecord, compute_block_hash, describe_bundle
from sequencer_spec.encoding import decode
from sequencer_spec.ethereum import Transaction
from sequencer_spec.execution.client_blocks import Block, Cursor, Item
from sequencer_spec.execution.layout import pack_u64
from sequencer_spec.execution.state import ChainState
from sequencer_spec.hashing import ZERO_DIGEST
from sequencer_spec.item_checks import judge_entries
from sequencer_spec.types.bundle import Bundle
from sequencer_spec.types.genesis import CLIENT_VM, VMS_WITH_CLIENTS, Genesis
from sequencer_spec.types.item import SignedBundle
from sequencer_spec.types.outcome import NO_FAILURE, FailureReason, Status
from sequencer_spec.types.primitives import Digest, RollupId
from sequencer_spec.wrappers import list_transactions

FAILING_TRANSACTION = b"fail"


@dataclass
class Chain:
    """What the client stores, which outlasts a restart of the node (A37)."""

    is_client_rollup: bool
    hashes: list[Digest]
    """The hash that executors certify for each block, from block 0 on."""
    is_responding: bool = True
    is_open: bool = True
    """False from an error until the client responds again (A37)."""
    transactions: list[Transaction] = field(default_factory=list)
    has_false_yes: bool = False
    """Whether a committed bundle has failed in the last block."""

    @property
    def head(self) -> int:
        """The number of the last block that the client has committed (A37)."""
        return len(self.hashes) - 1


def create_chain(genesis: Genesis, rollup: RollupId) -> Chain:
    """Return the chain of a rollup's client before its first block (A38, A58)."""
    if any(listed.id == rollup and listed.vm == CLIENT_VM for listed in genesis.rollups):
        return Chain(is_client_rollup=True, hashes=[ZERO_DIGEST])
    return Chain(is_client_rollup=False, hashes=[sha256().digest()])


class Client:
    """The sealed blocks of a rollup. It has none unless the rollup has an execution client (A38)."""

    def __init__(self, rollup: RollupId, chain: Chain) -> None:
        """Start to drive a client, which may already have committed blocks (A37)."""
        self.rollup = rollup
        self.chain = chain
        self.sealed: list[tuple[Block, list[Bundle]]] = []
        self.is_contradicted = False
        self._bundles: dict[Digest, Bundle] = {}
        self._committed_hashes: set[tuple[int, Digest]] = set()
        """The number and the hash of the certified block in each commitment so far."""

    def on_executed(self, state: ChainState) -> bool:
        """Record the block that the latest height has sealed, and return whether there is one (A38)."""
        for _, checked in state.items:
            if isinstance(checked, SignedBundle):
                self._bundles[checked.bundle.id] = checked.bundle

        if self.rollup in state.roots and state.amended_genesis.get_rollup(self.rollup).vm in VMS_WITH_CLIENTS:
            cursor = self._read(state, "cursor", Cursor) or Cursor()
            self._committed_hashes.add((cursor.certified, state.roots[self.rollup].receipt_root))

        block, bundles = self._read_next_block(state)
        if block is None or block.sealed_height == 0:
            return False

        self.sealed.append((block, bundles))
        return True

    def build_blocks(self, state: ChainState) -> None:
        """Have the client commit the sealed blocks, and audit them against verdicts and certified hashes (A38d)."""
        chain = self.chain
        for block, bundles in self.sealed[chain.head :]:
            if not chain.is_responding or self.is_contradicted or chain.has_false_yes:
                break
            self._commit(state, block, bundles)

        if chain.has_false_yes and len(self.sealed) >= chain.head:
            self.is_contradicted = True

        cursor = self._read(state, "cursor", Cursor) or Cursor()
        if 0 < cursor.certified <= chain.head and chain.hashes[cursor.certified] != cursor.certified_hash:
            self.is_contradicted = True
        for number, block_hash in self._committed_hashes:
            if number <= chain.head and chain.hashes[number] != block_hash:
                self.is_contradicted = True

    def _commit(self, state: ChainState, block: Block, bundles: list[Bundle]) -> None:
        """Commit a sealed block in the client, and store whether a bundle with a YES has failed in it (A37)."""
        chain = self.chain
        first_transaction = len(chain.transactions)
        for bundle in bundles:
            failure = self._run(state, bundle, chain.transactions)
            if failure:
                chain.has_false_yes = True

        if chain.is_client_rollup:
            record = BlockRecord(
                parent=chain.hashes[chain.head],
                number=chain.head + 1,
                time_ms=block.timestamp,
                bundles=tuple(describe_bundle(bundle, self.rollup) for bundle in bundles),
                client_hash=ZERO_DIGEST,
            )
            chain.hashes.append(compute_block_hash(record))
            return

        header = chain.hashes[chain.head] + pack_u64(block.timestamp) + block.extra_data
        contents = b"".join(transaction.raw for transaction in chain.transactions[first_transaction:])
        chain.hashes.append(sha256(header + contents).digest())

    def simulate(
        self, state: ChainState, bundle_id: Digest, predicted: Mapping[Digest, Status]
    ) -> FailureReason | None:
        """Find the verdict on a bundle in a trial of the open block, without the bundles predicted to abort (A38b).

        Return the reason for a NO, `NO_FAILURE` for a YES, or None if the executor may not vote yet.
        """
        if not self.chain.is_responding or self.chain.head != len(self.sealed):
            return None

        transactions = list(self.chain.transactions)
        _, bundles = self._read_next_block(state)
        for bundle in bundles:
            if bundle.id == bundle_id:
                return self._run(state, bundle, transactions)
            if predicted.get(bundle.id) is not Status.ABORT:
                self._run(state, bundle, transactions)
        return None

    def is_at_rest(self, state: ChainState) -> bool:
        """Return whether a client's rollup has no item or uncertified block that would affect its recovery (A49)."""
        return not any(key.startswith(("client/item/", "client/block/")) for key in state.base.get(self.rollup, ()))

    def _run(self, state: ChainState, bundle: Bundle, earlier: list[Transaction]) -> FailureReason:
        """Run a bundle after the `earlier` transactions, and return why the client gives NO, if it does (A38b)."""
        if not self.chain.is_client_rollup:
            return self._run_wrapper(state, bundle, earlier)

        described = describe_bundle(bundle, self.rollup)
        for leg in described.legs:
            if FAILING_TRANSACTION in leg.transactions and not described.is_plain:
                return f"REVERT@legs[{leg.position}]"
        return NO_FAILURE

    def _run_wrapper(self, state: ChainState, bundle: Bundle, earlier: list[Transaction]) -> FailureReason:
        """Append a wrapper's admitted transactions to `earlier`, and return why the client gives NO, if it does (A38e).

        In this simple client, a transaction reverts if it repeats the calldata of an earlier one.
        """
        reason = judge_entries(bundle, state.amended_genesis)
        if reason:
            return reason

        is_plain = bundle.no_verdict
        admitted_before = len(earlier)
        failures = []
        for leg in list_transactions(bundle, state.amended_genesis):
            if leg.rollup != self.rollup:
                continue

            transaction = leg.transaction
            next_nonce = sum(1 for other in earlier if other.sender == transaction.sender)
            if transaction.nonce == next_nonce:
                if transaction.data and any(other.data == transaction.data for other in earlier):
                    failures.append(f"REVERT@legs[{leg.position}]")
                earlier.append(transaction)
            elif not is_plain:
                del earlier[admitted_before:]
                return f"NONCE@legs[{leg.position}]"
        return failures[0] if failures and not is_plain else NO_FAILURE

    def _read_next_block(self, state: ChainState) -> tuple[Block | None, list[Bundle]]:
        """Return the client's block after the sealed ones, if any, and its bundles that have not aborted (A38)."""
        block = self._read(state, f"block/{len(self.sealed) + 1}", Block)
        numbers = range(block.first_item, block.last_item + 1) if block else ()
        items = [self._read(state, f"item/{number}", Item) for number in numbers]
        return block, [self._bundles[item.id] for item in items if item and item.status is not Status.ABORT]

    def _read(self, state: ChainState, name: str, layout: type) -> Any:
        """Decode the cursor, a block or an item under `client/`, or return None if it is absent (A38c)."""
        value = state.base.get(self.rollup, {}).get(f"client/{name}")
        return decode(value, layout) if isinstance(value, bytes) else None
