"""The public interface for writing a Byzantine validator.

Such a validator runs the unmodified protocol, which takes *events* and returns *effects*. A subclass of `Behaviour`
filters the events and replaces the effects. Save the class in a module beside your script, and name it as in
`Devnet(byzantine={"val3": "my_module:MyBehaviour"})`. `sequencer simulate --behaviours` takes the same name.
"""

from sequencer.protocol.chain.batch import Batch
from sequencer.protocol.chain.block import BlockHeader, Proposal
from sequencer.protocol.chain.vote import Certificate, Vote, VoteKind
from sequencer.protocol.committee import Committee
from sequencer.protocol.host.effects import Broadcast, Effect, Send
from sequencer.protocol.host.events import Event, MessageReceived
from sequencer.protocol.signing import SignatureKind
from sequencer.testing.byzantine.behaviour import Behaviour, get_own_proposal, get_own_vote
from sequencer.testing.byzantine.faulty_executor import STOLEN_GWEI, THIEF

__all__ = [
    "STOLEN_GWEI",
    "THIEF",
    "Batch",
    "Behaviour",
    "BlockHeader",
    "Broadcast",
    "Certificate",
    "Committee",
    "Effect",
    "Event",
    "MessageReceived",
    "Proposal",
    "Send",
    "SignatureKind",
    "Vote",
    "VoteKind",
    "get_own_proposal",
    "get_own_vote",
]
