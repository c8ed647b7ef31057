"""The state that the Byzantine validators of a run share, and the hooks that expose their actions to the checkers.

The invariants do not apply to Byzantine validators. The checkers still need their blocks and signatures in order to
validate the certificates that correct validators form.
"""

from sequencer.protocol.crypto.signatures import Signer
from sequencer.protocol.host.peer_messages import PeerMessage
from sequencer.protocol.primitives import ValidatorIndex
from sequencer.protocol.signing import SIGNING_BYTES, SignatureKind
from sequencer.testing.byzantine.host import Adversary
from sequencer.testing.simulation.checkers.history import RunHistory
from sequencer.testing.simulation.runtime.node import Observer, SimulatedNode
from sequencer.testing.simulation.trace import ActionRecorder


class SimulatedAdversary(Adversary, Observer):
    """Coordinates the Byzantine validators and counts their messages that reach correct validators."""

    def __init__(self, members: frozenset[ValidatorIndex]) -> None:
        super().__init__(members)
        self.tracked = {}  # A run is finite, and the network may delay a message for most of it.

    def on_received(self, node: SimulatedNode, peer: int, message: PeerMessage) -> None:
        if node.is_running:
            self.record_delivery(message)


class ByzantineObserver(Observer):
    """Adds a Byzantine node's actions to the trace and the run history without running the checkers on them."""

    def __init__(self, history: RunHistory, recorder: ActionRecorder) -> None:
        self._history = history
        self._recorder = recorder

    def on_boot(self, node: SimulatedNode) -> None:
        self._recorder.on_boot(node)

    def on_crash(self, node: SimulatedNode) -> None:
        self._recorder.on_crash(node)

    def on_sent(self, node: SimulatedNode, peer: int | None, message: PeerMessage) -> None:
        self._recorder.on_sent(node, peer, message)
        self._history.record_headers(message)


class RecordingSigner:
    """A signer that adds each of its votes to the history of the vote's epoch."""

    def __init__(self, signer: Signer, history: RunHistory) -> None:
        self._signer = signer
        self._history = history

    @property
    def public_key(self) -> bytes:
        return self._signer.public_key

    def sign(self, message: bytes) -> bytes:
        # The layout is a 4-byte tag, genesis hash, epoch, kind, number and digest (see `compute_signing_bytes`).
        if len(message) == SIGNING_BYTES and message[4:36] == self._history.genesis.hash:
            epoch = self._history.epochs.get(int.from_bytes(message[36:44], "big"))
            if epoch is not None and self.public_key in epoch.public_keys:
                kind = SignatureKind(message[44])
                number = int.from_bytes(message[45:53], "big")
                epoch.add_signed(epoch.public_keys.index(self.public_key), kind, number, message[53:])
        return self._signer.sign(message)
