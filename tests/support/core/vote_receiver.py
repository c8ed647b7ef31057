"""The part of a validator that turns executors' votes into the certificates for its blocks."""

from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.protocol.crypto.signatures import Verifier
from sequencer.protocol.items.attestation import ExecutorCertificate, ExecutorVote
from sequencer.protocol.items.item import check_item
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.replica.executors.attestation_exchange import AttestationExchange
from tests.support.core.committee import VERIFY


class VoteReceiver:
    """Receives votes and blocks. Both methods return the certificates that the validator would then add as a leader."""

    def __init__(self, engine: ExecutionEngine, verifier: Verifier = VERIFY) -> None:
        self.verified = 0
        """The number of signatures that the validator has checked."""
        self._engine = engine
        self._verifier = verifier
        self.exchange = AttestationExchange(self._verify, has_validator_keys=True, identity=None, engine=engine)

    def receive(self, *votes: ExecutorVote) -> list[ExecutorCertificate]:
        self.exchange.on_votes(votes)
        return self.list_missing()

    def on_block(self, block: ExecutedBlock) -> list[ExecutorCertificate]:
        self.exchange.on_executed(block)
        return self.list_missing()

    def list_missing(self, *carried: ExecutorCertificate) -> list[ExecutorCertificate]:
        """Return the certificates that the validator would add to a chain that carries these."""
        certificates = []
        for missing in self.exchange.list_missing(carried):
            certificate = check_item(missing.item, self._engine.state.amended_genesis.item_rules, self._verifier)
            assert isinstance(certificate, ExecutorCertificate), certificate
            certificates.append(certificate)
        return certificates

    def _verify(self, public_key: bytes, message: bytes, signature: bytes) -> bool:
        self.verified += 1
        return self._verifier(public_key, message, signature)
