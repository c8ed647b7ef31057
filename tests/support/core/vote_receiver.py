"""The part of a validator that turns executors' votes into the certificates in its lane."""

from __future__ import annotations

from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.protocol.crypto.signatures import Verifier
from sequencer.protocol.items.attestation import ExecutorCertificate, ExecutorVote
from sequencer.protocol.items.item import check_item
from sequencer.protocol.primitives import Digest, Instant
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.replica.attestation.attestation_exchange import AttestationExchange
from sequencer.replica.relays.ranked_inclusion import RankedInclusion
from tests.support.core.committee import VERIFY, at


class VoteReceiver:
    """Receives votes and blocks. Both methods return the certificates that the validator then adds to its lane."""

    def __init__(
        self, engine: ExecutionEngine, verifier: Verifier = VERIFY, index: int = 0, validators: int = 1
    ) -> None:
        self.verified = 0
        """The number of signatures that the validator has checked."""
        self._engine = engine
        self._verifier = verifier
        self._lane: list[ExecutorCertificate] = []
        inclusion = RankedInclusion(index, validators, self._add_to_lane)
        self.exchange = AttestationExchange(self._verify, True, None, engine, inclusion)

    def receive(self, *votes: ExecutorVote) -> list[ExecutorCertificate]:
        self.exchange.on_votes(votes)
        return self._poll()

    def on_block(self, block: ExecutedBlock) -> list[ExecutorCertificate]:
        self.exchange.on_executed(block)
        return self._poll()

    def _poll(self) -> list[ExecutorCertificate]:
        self._lane = []
        self.exchange.poll(0, at(0), is_lag_known=True)
        return self._lane

    def _verify(self, public_key: bytes, message: bytes, signature: bytes) -> bool:
        self.verified += 1
        return self._verifier(public_key, message, signature)

    def _add_to_lane(self, item_id: Digest, item: bytes, now: Instant) -> bool:
        certificate = check_item(item, self._engine.amended_genesis.item_rules, self._verifier)
        assert isinstance(certificate, ExecutorCertificate), certificate
        self._lane.append(certificate)
        return True
