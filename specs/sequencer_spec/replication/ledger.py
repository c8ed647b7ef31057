"""Execute finalized blocks, and read from the result what replication needs."""

from __future__ import annotations

from collections.abc import Sequence

from sequencer_spec.claims import SumNode
from sequencer_spec.encoding import decode
from sequencer_spec.execution.block import admit_encrypted_bundles, apply_items, begin_block, end_block
from sequencer_spec.execution.commitment import compute_commitment, list_execution_entries
from sequencer_spec.execution.decryption import Decryption
from sequencer_spec.execution.genesis import make_genesis_state
from sequencer_spec.execution.state import Environment
from sequencer_spec.execution.vm import BlockPosition
from sequencer_spec.hashing import ZERO_DIGEST
from sequencer_spec.item_checks import check_item
from sequencer_spec.snapshots import Baseline, Namespace, Snapshot, list_in_tree_order, split_chunks
from sequencer_spec.state_tree import TreeProof
from sequencer_spec.types.batch import decode_payload
from sequencer_spec.types.block import FinalizedBlock
from sequencer_spec.types.commitment import Commitment
from sequencer_spec.types.committee import Committee
from sequencer_spec.types.encryption import ValidatorShares
from sequencer_spec.types.genesis import Genesis
from sequencer_spec.types.l1 import BridgeState
from sequencer_spec.types.outcome import OutcomeLeaf
from sequencer_spec.types.primitives import Digest, Epoch

_COMMITMENTS: dict[tuple[Digest, Digest], Commitment] = {}
"""A cache by the digests of the previous commitment and of the block, because many cases execute the same blocks."""


class Ledger:
    """The state after the executed blocks."""

    def __init__(self, genesis: Genesis) -> None:
        self.state = make_genesis_state(genesis, Environment())
        self.commitments: list[Commitment] = [compute_commitment(self.state, genesis.header, ZERO_DIGEST)]
        self.outcomes: list[list[OutcomeLeaf]] = [[]]
        self._committees = dict(self.state.epochs.committees)

    def begin(self, block: FinalizedBlock) -> Decryption:
        """Admit the encrypted bundles of the next block (H6)."""
        header = self._header = block.header
        items = [item for batch in block.batches for item in decode_payload(batch.payload)]
        self._items = [(item, check_item(item, self.state.genesis)) for item in items]
        position = BlockPosition(
            header.height, header.time_ms, header.is_closing, header.view, header.parent_view, header.is_lagging
        )
        begin_block(self.state, position)
        return admit_encrypted_bundles(self.state, self._items)

    def finish(self, decryption: Decryption, shares: Sequence[ValidatorShares]) -> Commitment:
        """Execute the rest of the block that has begun."""
        apply_items(self.state, self._items, decryption, shares)
        end_block(self.state)
        self._committees |= self.state.epochs.committees
        key = self.commitments[-1].digest, self._header.digest
        if key not in _COMMITMENTS:
            _COMMITMENTS[key] = compute_commitment(self.state, self._header, key[0])
        self.commitments.append(_COMMITMENTS[key])
        self.outcomes.append(
            sorted(OutcomeLeaf(each.item_id, each.status, each.reason, each.fee) for each in self.state.decisions)
        )
        return self.commitments[-1]

    def get_committee(self, epoch: Epoch) -> Committee:
        return self._committees[epoch]

    @property
    def inbox(self) -> tuple[int, Digest]:
        """The number of executed entries, and their hash."""
        return self.state.inbox.count, self.state.inbox.hash

    @property
    def bridge(self) -> BridgeState:
        """What the L1 checkpoint says about the state after a closing block (B1)."""
        tree: SumNode = decode(bytes(self.state.system_state["ether_claims"]), SumNode)
        return BridgeState(*tree, *self.inbox)

    def take_snapshot(self) -> Snapshot:
        """Return the snapshot of a chain that has no pending items and fewer than 1,024 blocks."""
        states = {0: self.state.system_state, **self.state.states}
        chunks = {key: split_chunks(list_in_tree_order(state)) for key, state in states.items()}
        namespaces = tuple(
            Namespace(key, height, receipts, root if key in self.state.rollups.external else chunks[key])
            for key, height, root, receipts in list_execution_entries(self.state)
        )
        decided = tuple(zip(self.commitments, map(split_chunks, self.outcomes), strict=True))
        old = tuple((key, size, split_chunks(list_in_tree_order(state))) for key, size, state in self.state.baseline)
        baseline = Baseline(TreeProof.build(states[0], "baseline") if old else None, old)
        return Snapshot(self.commitments[-1].digest, decided, namespaces, (), baseline)
