"""The public interface for writing a Byzantine validator.

Such a validator runs the unmodified protocol, which takes *events* and returns *effects*. A subclass of `Behaviour`
filters the events and replaces the effects. Save the class in a module beside your script, and name it as in
`Devnet(byzantine={"val3": "my_module:MyBehaviour"})`. `sequencer simulate --behaviours` takes the same name.
"""

from sequencer.protocol.chain.block import BlockHeader, Proposal
from sequencer.protocol.chain.vote import Vote, VoteKind
from sequencer.protocol.host.effects import Broadcast, Effect, Send
from sequencer.protocol.host.events import Event, MessageReceived
from sequencer.testing.byzantine.behaviour import Behaviour, get_own_proposal, get_own_vote
from sequencer.testing.byzantine.faulty_executor import STOLEN_GWEI, THIEF

__all__ = [
    "STOLEN_GWEI",
    "THIEF",
    "Behaviour",
    "BlockHeader",
    "Broadcast",
    "Effect",
    "Event",
    "MessageReceived",
    "Proposal",
    "Send",
    "Vote",
    "VoteKind",
    "get_own_proposal",
    "get_own_vote",
]
