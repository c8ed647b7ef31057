"""The public interface for writing a Byzantine validator or executor.

Such a node runs the unmodified protocol, which takes *events* and returns *effects*. A subclass of `Behaviour`, or of
`ExecutorBehaviour` for an executor, filters the events and replaces the effects. Save the class in a module beside your
script, and name it as in `Devnet(byzantine={"val3": "my_module:MyBehaviour"})`. `sequencer simulate --behaviours` takes
the same name.
"""

from sequencer.protocol.chain.batch import Batch
from sequencer.protocol.chain.block import BlockHeader, Proposal
from sequencer.protocol.chain.vote import Certificate, Vote, VoteKind
from sequencer.protocol.committee import Committee
from sequencer.protocol.host.effects import Broadcast, Send
from sequencer.protocol.host.events import MessageReceived
from sequencer.protocol.host.peer_messages import SyncRequest, SyncResponse
from sequencer.protocol.items.attestation import (
    Attestation,
    BundleVerdict,
    HeartbeatAttestation,
    RootAttestation,
    Verdict,
    VerdictList,
)
from sequencer.protocol.signing import SignatureKind
from sequencer.testing.byzantine.behaviour import Behaviour, get_own_proposal, get_own_vote
from sequencer.testing.byzantine.executors import STOLEN_GWEI, THIEF, ExecutorBehaviour, get_own_attestations
from sequencer.testing.byzantine.host import Effect, Event, FollowerRequest, FollowerResponse
from sequencer.testing.byzantine.seen_bundles import SeenBundle, list_bundles

__all__ = [
    "STOLEN_GWEI",
    "THIEF",
    "Attestation",
    "Batch",
    "Behaviour",
    "BlockHeader",
    "Broadcast",
    "BundleVerdict",
    "Certificate",
    "Committee",
    "Effect",
    "Event",
    "ExecutorBehaviour",
    "FollowerRequest",
    "FollowerResponse",
    "HeartbeatAttestation",
    "MessageReceived",
    "Proposal",
    "RootAttestation",
    "SeenBundle",
    "Send",
    "SignatureKind",
    "SyncRequest",
    "SyncResponse",
    "Verdict",
    "VerdictList",
    "Vote",
    "VoteKind",
    "get_own_attestations",
    "get_own_proposal",
    "get_own_vote",
    "list_bundles",
]
