"""Check that a light client can follow the run, and believes exactly the outcomes that the validators computed (E8)."""

import random
from collections import Counter
from contextlib import suppress

from sequencer.execution.proofs import build_receipt
from sequencer.protocol.chain.commitment import CommitmentCertificate
from sequencer.protocol.crypto.signatures import Verifier
from sequencer.protocol.errors import VerificationError
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.light import verify_receipt, verify_trusted
from sequencer.protocol.light.client import LightClient
from sequencer.protocol.primitives import Height
from sequencer.protocol.results.executed import Decision, ExecutedBlock
from sequencer.testing.simulation.checkers.history import RunHistory
from sequencer.testing.simulation.runtime.node import Observer, SimulatedNode


class LightClientChecker(Observer):
    """Verifies the receipt of one decision of each block, and a copy of it with one flipped bit."""

    def __init__(self, history: RunHistory, rng: random.Random, verifier: Verifier, is_expiring: bool) -> None:
        """Prepare to check one run.

        `is_expiring` must be off if a fault can outlast the trusting period.
        """
        self._history = history
        self._rng = rng
        self._client = LightClient(history.genesis, verifier, is_expiring=is_expiring)
        self._blocks: dict[Height, ExecutedBlock] = {}
        self._height: Height = 0
        self.counts: Counter[str] = Counter()

    def on_executed(self, node: SimulatedNode, block: ExecutedBlock) -> None:
        self._blocks.setdefault(block.header.height, block)

    def on_certified(self, node: SimulatedNode, certificate: CommitmentCertificate) -> None:
        now_ms = self._history.genesis.time_ms + self._history.now_us // 1_000
        try:
            for change in node.store.durable.epoch_changes[self._client.next_epoch :]:
                self._client.apply(change, now_ms)
                self.counts["light_client_epochs"] += 1
            while self._height < certificate.height <= len(self._blocks) and not self._client.is_behind(
                certificate.epoch
            ):
                self._height += 1
                if decisions := self._blocks[self._height].decisions:
                    self._check(self._rng.choice(decisions), certificate, node.index, now_ms)
        except VerificationError as error:
            self._history.report("E8", certificate.height, node.index, f"served a proof that does not verify: {error}")

    def _check(self, decision: Decision, certificate: CommitmentCertificate, node: int, now_ms: int) -> None:
        ordered, *later = (
            self._blocks[later_height] for later_height in range(decision.ordered_height, certificate.height + 1)
        )
        commitments = [block.commitment for block in later]
        receipt = build_receipt(ordered, commitments, certificate, decision.item_id, self._blocks[self._height])
        proven = [verify_trusted(verify_receipt, receipt, self._client, now_ms)]
        damaged = bytearray(receipt)
        damaged[self._rng.randrange(len(damaged))] ^= 1 << self._rng.randrange(8)
        with suppress(VerificationError):
            proven.append(verify_trusted(verify_receipt, bytes(damaged), self._client, now_ms))
        had_no_verdict = any(verdict.verdict is None for verdict in decision.verdicts)
        status = Status.PUBLISHED if decision.status is Status.COMMIT and had_no_verdict else decision.status
        expected = decision.item_id, status, decision.reason, self._height
        if any(
            (receipt.bundle_id, receipt.status, receipt.reason, receipt.decided_height) != expected
            for receipt in proven
        ):
            detail = f"convinced the light client of a wrong outcome of bundle {decision.item_id.hex()[:8]}"
            self._history.report("E8", self._height, node, detail)
        self.counts["light_client_receipts"] += 1
