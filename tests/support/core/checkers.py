"""A harness for testing checkers on hand-written histories, without running any replica."""

from sequencer.protocol.chain.batch import Batch, BatchHeader, compute_payload_hash
from sequencer.protocol.chain.block import BlockHeader, Proposal
from sequencer.protocol.chain.genesis import Genesis, GenesisValidator
from sequencer.protocol.chain.vote import Vote, VoteKind
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.crypto.signatures import SCHEME
from sequencer.protocol.host.effects import PersistBatch, PersistVote
from sequencer.protocol.host.recovery import RecordKind, VoteRecord
from sequencer.protocol.items.outcome import Reason, Rejection
from sequencer.protocol.parameters import Parameters
from sequencer.protocol.primitives import Digest, Tip
from sequencer.protocol.private_keys import PrivateKeys
from sequencer.protocol.version import PROTOCOL_VERSION
from sequencer.replica.config import ReplicaConfig
from sequencer.testing.simulation.checkers.history import RunHistory
from sequencer.testing.simulation.runtime.durable import StoreRecord
from sequencer.testing.simulation.runtime.network import DelayProfile, SimulatedNetwork
from sequencer.testing.simulation.runtime.node import SharedServices, SimulatedNode
from sequencer.testing.simulation.runtime.observers import Observers
from sequencer.testing.simulation.runtime.scheduler import Scheduler
from sequencer.testing.simulation.runtime.signatures import SimulatedScheme


class CheckerHarness:
    """Idle simulated nodes whose votes, proposals and disk writes are scripted by the test."""

    def __init__(self, size: int = 4) -> None:
        self.scheduler = Scheduler()
        self.observers = Observers()
        scheme = SimulatedScheme()
        host = "simulated"
        signers = [scheme.make_signer(f"val{index}") for index in range(size)]
        validators = tuple(
            GenesisValidator(f"val{index}", signer.public_key, 1, host, host, host)
            for index, signer in enumerate(signers)
        )
        self.genesis = Genesis(
            protocol_version=PROTOCOL_VERSION,
            name="checkers",
            time_ms=1_000_000,
            scheme=SCHEME,
            validators=validators,
            rollups=(),
            fee_balances=(),
            parameters=Parameters(),
        )
        self.history = RunHistory(self.scheduler, self.genesis)
        self.epoch = self.history.epochs[0]
        self.observers.add(self.history)
        self.observers.add(self.epoch)
        network = SimulatedNetwork(self.scheduler, "0", size, DelayProfile(1_000, 1_000, 10_000))
        environment = SharedServices(
            scheduler=self.scheduler,
            seed="0",
            network=network,
            observer=self.observers,
            publish=lambda origin, items: None,
            wall_base_ms=self.genesis.time_ms,
            check_item=lambda item, rules: Rejection(Reason.MALFORMED, "item"),
        )
        self.nodes = [
            SimulatedNode(
                environment, ReplicaConfig(self.genesis, (PrivateKeys(signer),), scheme.make_verifier()), index, 0
            )
            for index, signer in enumerate(signers)
        ]

    @property
    def rules(self) -> list[str]:
        """The ids of the rules violated so far."""
        return [violation.rule for violation in self.history.violations]

    def log_vote(self, node: int, kind: RecordKind, number: int, digest: Digest = ZERO_DIGEST) -> None:
        """Make a vote record durable."""
        record = VoteRecord(kind, 0, number, digest)
        self.nodes[node].store.durable.votes.add(record)
        self.observers.on_durable(self.nodes[node], [record], [])

    def store(self, node: int, record: StoreRecord) -> None:
        """Tell the checkers that a record is durable."""
        self.nodes[node].store.durable.add(record)
        self.observers.on_durable(self.nodes[node], [], [record])

    def decide_notarize(self, node: int, header: BlockHeader) -> None:
        """Emit a notarize decision without syncing or sending the vote."""
        effect = PersistVote(VoteRecord(RecordKind.NOTARIZE, 0, header.view, header.digest), header)
        self.observers.on_handled(self.nodes[node], None, (effect,))

    def vote(self, node: int, kind: VoteKind, view: int, digest: Digest = ZERO_DIGEST, is_logged: bool = True) -> None:
        """Send a vote, after logging it if `is_logged` is true."""
        if is_logged:
            self.log_vote(node, RecordKind(kind), view, digest)
        self.observers.on_sent(self.nodes[node], None, Vote(kind, 0, view, digest, bytes(64)))

    def certify(self, kind: VoteKind, view: int, digest: Digest = ZERO_DIGEST) -> None:
        """Send a quorum of three votes."""
        for node in range(3):
            self.vote(node, kind, view, digest)

    def propose(self, header: BlockHeader) -> BlockHeader:
        """Log and send a proposal from node 0."""
        self.log_vote(0, RecordKind.PROPOSAL, header.view, header.digest)
        self.observers.on_sent(self.nodes[0], None, Proposal(header, (), bytes(64)))
        return header

    def make_child(
        self, parent: BlockHeader, view: int, tips: dict[int, Tip] | None = None, time_ms: int = 1
    ) -> BlockHeader:
        """Return a child block with the given lane tips, `time_ms` later than its parent."""
        cut = tuple((tips or {}).get(lane, tip) for lane, tip in enumerate(parent.cut))
        return BlockHeader(
            epoch=0,
            view=view,
            height=parent.height + 1,
            parent_view=parent.view,
            parent_digest=parent.digest,
            time_ms=parent.time_ms + time_ms,
            flags=0,
            cut=cut,
        )

    def store_batch(self, node: int, batch: Batch) -> None:
        """Store a batch durably on a node."""
        self.observers.on_handled(self.nodes[node], None, (PersistBatch(batch),))
        self.store(node, batch)


def make_batch(lane: int, position: int, parent: Digest = ZERO_DIGEST, payload: bytes = b"\x90") -> Batch:
    """Return an unsigned batch. The default payload is an empty list."""
    header = BatchHeader(
        epoch=0,
        lane=lane,
        position=position,
        parent=parent,
        payload_hash=compute_payload_hash(payload),
        payload_bytes=len(payload),
        item_count=0,
    )
    return Batch(header, bytes(64), payload)
