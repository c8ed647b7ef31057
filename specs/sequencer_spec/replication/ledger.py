"""Execute finalized blocks, and read from the result what replication needs."""

from collections.abc import Sequence

from sequencer_spec.claims import SumNode
from sequencer_spec.encoding import decode
from sequencer_spec.execution.block import admit_encrypted_bundles, apply_items, begin_block, end_block
from sequencer_spec.execution.commitment import compute_commitment, list_execution_entries, list_outcomes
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
from sequencer_spec.types.item import CheckedItem
from sequencer_spec.types.l1 import BridgeState
from sequencer_spec.types.outcome import OutcomeLeaf
from sequencer_spec.types.primitives import SYSTEM_NAMESPACE, Digest, Epoch

_COMMITMENTS: dict[tuple[Digest, Digest], Commitment] = {}
"""A cache by the digests of the previous commitment and of the block, because many cases execute the same blocks."""


class Ledger:
    """The state and the commitments that result from executing the delivered blocks (O1, E2)."""

    def __init__(self, genesis: Genesis) -> None:
        """Start with the state of the genesis and the commitment of height 0 (commitment-roots.md, "Commitment")."""
        self.state = make_genesis_state(genesis, Environment())
        self.commitments: list[Commitment] = [compute_commitment(self.state, genesis.header, ZERO_DIGEST)]
        self.outcomes: list[list[OutcomeLeaf]] = [[]]
        self._committees = dict(self.state.epochs.committees)

    def begin(self, block: FinalizedBlock) -> Decryption:
        """Begin to execute the next block, and admit its encrypted bundles (H6)."""
        header = block.header
        self._header = header
        self._items: list[tuple[bytes, CheckedItem]] = []
        for batch in block.batches:
            for item in decode_payload(batch.payload):
                self._items.append((item, check_item(item, self.state.amended_genesis)))

        position = BlockPosition(
            height=header.height,
            time_ms=header.time_ms,
            is_closing=header.is_closing,
            view=header.view,
            parent_view=header.parent_view,
            is_lagging=header.is_lagging,
        )
        begin_block(self.state, position)
        return admit_encrypted_bundles(self.state, self._items)

    def finish(self, decryption: Decryption, shares: Sequence[ValidatorShares]) -> Commitment:
        """Run the plaintexts and then the other items of the block that has begun (H8), and return its commitment."""
        apply_items(self.state, self._items, decryption, shares)
        end_block(self.state)
        self._committees |= self.state.epochs.committees

        parent_digest = self.commitments[-1].digest
        key = (parent_digest, self._header.digest)
        if key not in _COMMITMENTS:
            _COMMITMENTS[key] = compute_commitment(self.state, self._header, parent_digest)
        self.commitments.append(_COMMITMENTS[key])

        self.outcomes.append(list_outcomes(self.state))
        return self.commitments[-1]

    def get_committee(self, epoch: Epoch) -> Committee:
        """Return the committee that the genesis or an executed closing block has fixed for an epoch (E1)."""
        return self._committees[epoch]

    @property
    def inbox(self) -> tuple[int, Digest]:
        """The number of executed entries of the L1 inbox, and their hash (B3)."""
        return self.state.inbox.count, self.state.inbox.hash

    @property
    def bridge(self) -> BridgeState:
        """What the L1 checkpoint says about the state after a closing block (B1)."""
        tree: SumNode = decode(bytes(self.state.system_state["ether_claims"]), SumNode)
        return BridgeState(
            ether_root=tree.digest,
            ether_total=tree.sum,
            inbox_count=self.state.inbox.count,
            inbox_hash=self.state.inbox.hash,
        )

    def take_snapshot(self) -> Snapshot:
        """Return the snapshot for state sync of a chain without pending items and below 1,024 blocks (R2)."""
        states = {SYSTEM_NAMESPACE: self.state.system_state, **self.state.states}
        namespaces = []
        for namespace, resolved_height, state_root, receipt_root in list_execution_entries(self.state):
            if namespace in self.state.rollups.external:
                namespaces.append(Namespace(namespace, resolved_height, receipt_root, state_root))
            else:
                entries = split_chunks(list_in_tree_order(states[namespace]))
                namespaces.append(Namespace(namespace, resolved_height, receipt_root, entries))

        outcome_chunks = [split_chunks(outcomes) for outcomes in self.outcomes]
        decided = tuple(zip(self.commitments, outcome_chunks, strict=True))
        return Snapshot(
            commitment_digest=self.commitments[-1].digest,
            decided=decided,
            namespaces=tuple(namespaces),
            pending=(),
            baseline=self._make_baseline(),
        )

    def _make_baseline(self) -> Baseline:
        """Return the baseline of the latest closing block in the form that a snapshot holds (S12)."""
        states = []
        for namespace, size, state in self.state.baseline:
            states.append((namespace, size, split_chunks(list_in_tree_order(state))))
        proof = TreeProof.build(self.state.system_state, "baseline") if states else None
        return Baseline(proof, tuple(states))
