"""Check that encrypted bundles stay secret until a finalized block admits them, and are decrypted then (I25, I26).

The expectations come from what the clients encrypted. `ExecutionChecker` compares the admissions themselves with the
reference interpreter.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence

from sequencer.protocol.chain.block import FinalizedBlock
from sequencer.protocol.chain.vote import VoteKind
from sequencer.protocol.codec import encode
from sequencer.protocol.crypto.pvss import SHARE_BYTES, Ciphertext
from sequencer.protocol.host.effects import Effect, PublishItems, StoreExecution
from sequencer.protocol.host.peer_messages import DecryptionShares, PeerMessage
from sequencer.protocol.items.extensions.encrypted_bundle import compute_label, get_declared_gas
from sequencer.protocol.items.outcome import ItemResult, Status
from sequencer.protocol.primitives import Digest, Epoch, Height
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.protocol.share_allocation import ShareAllocation, ValidatorShares, allocate_shares
from sequencer.testing.simulation.checkers.history import RunHistory
from sequencer.testing.simulation.encryption import EncryptedSubmission, EncryptingClients
from sequencer.testing.simulation.runtime.node import Observer, SimulatedNode
from sequencer.testing.simulation.runtime.store import StoreRecord


def _get_allocation(history: RunHistory, epoch: Epoch) -> ShareAllocation:
    allocation = allocate_shares(history.get_committee(epoch))
    assert allocation is not None
    return allocation


def _find_entry(submission: EncryptedSubmission, allocation: ShareAllocation) -> bytes | None:
    entries = submission.bundle.legs[0].entries
    return next((entry for entry in entries if entry.startswith(allocation.recipients.digest)), None)


class _ExpectedShares:
    """The shares that exist for one block: those of its admitted ciphertexts that have a valid proof."""

    def __init__(self, allocation: ShareAllocation, admitted: Sequence[EncryptedSubmission]) -> None:
        self._allocation = allocation
        self._ciphertexts: list[Ciphertext | None] = []
        self._verified: set[ValidatorShares] = set()
        for item in admitted:
            if item.has_valid_proof and (entry := _find_entry(item, allocation)) is not None:
                label = compute_label(item.bundle, get_declared_gas(item.bundle))
                self._ciphertexts.append(Ciphertext.verify(entry, label, allocation.recipients))

    def includes(self, shares: ValidatorShares) -> bool:
        """Return whether these are exactly one validator's shares."""
        if shares in self._verified:
            return True
        slots = [
            (ciphertext, index)
            for ciphertext in self._ciphertexts
            for index in self._allocation.indices[shares.validator]
        ]
        parts = [shares.shares[start : start + SHARE_BYTES] for start in range(0, len(shares.shares), SHARE_BYTES)]
        pairs = zip(slots, parts, strict=False)
        if len(slots) == len(parts) and all(
            ciphertext and ciphertext.is_valid_share(at, part) for (ciphertext, at), part in pairs
        ):
            self._verified.add(shares)
        return shares in self._verified

    def can_decrypt(self, shares: Sequence[ValidatorShares]) -> bool:
        """Return whether all the shares are valid and reach the threshold, if the block needs any."""
        count = len({index for share in shares for index in self._allocation.indices[share.validator]})
        is_enough = not self._ciphertexts or count >= self._allocation.recipients.threshold
        return is_enough and all(map(self.includes, shares))


class SecrecyChecker(Observer):
    """Checks every share that a correct node sends or stores, and searches its output for plaintexts (I25, H10)."""

    effect_types = (StoreExecution, PublishItems)

    def __init__(self, history: RunHistory, clients: EncryptingClients) -> None:
        self._history = history
        self._submissions = clients.submissions
        self._secrets = clients.secrets
        self._admitted: dict[Digest, tuple[Epoch, Height]] = {}
        self._expected: dict[Height, _ExpectedShares] = {}
        self._released: defaultdict[Height, list[tuple[int, ValidatorShares]]] = defaultdict(list)
        """The sender and shares of the messages for blocks whose admissions are not known yet."""

    def on_effect(self, node: SimulatedNode, effect: Effect) -> None:
        if isinstance(effect, PublishItems):
            self._search(node, b"".join(effect.items), "gossiped")
        elif isinstance(effect, StoreExecution) and effect.block.header.height not in self._expected:
            header = effect.block.header
            results = effect.block.results
            ids = (result.item_id for result in results if result.status is not Status.INADMISSIBLE)
            admitted = [self._submissions[item_id] for item_id in ids if item_id in self._submissions]
            self._admitted.update((item.bundle.id, (header.epoch, header.height)) for item in admitted)
            self._expected[header.height] = _ExpectedShares(_get_allocation(self._history, header.epoch), admitted)
            self._check_released(header.height)

    def on_sent(self, node: SimulatedNode, peer: int | None, message: PeerMessage) -> None:
        self._search(node, encode(message), "sent")
        if isinstance(message, DecryptionShares):
            if not self._is_final(message.epoch, message.height):
                self._history.report("I25", message.height, node.index, "sent shares for a block that is not final")
            index = self._history.epochs[message.epoch].nodes.index(node.index)
            self._released[message.height].append((node.index, ValidatorShares(index, message.shares)))
            self._check_released(message.height)

    def on_synced(self, node: SimulatedNode, data: bytes) -> None:
        self._search(node, data, "stored")

    def on_stored(self, node: SimulatedNode, record: StoreRecord) -> None:
        if isinstance(record, FinalizedBlock):
            expected = self._expected.get(record.header.height)
            if expected is not None and not expected.can_decrypt(record.shares):
                detail = "stored a block without a threshold of valid shares"
                self._history.report("H10", record.header.height, node.index, detail)

    def _check_released(self, height: Height) -> None:
        if height in self._expected:
            for node, shares in self._released.pop(height, ()):
                if not self._expected[height].includes(shares):
                    self._history.report(
                        "I25", height, node, "sent shares other than those of the admitted ciphertexts"
                    )

    def _search(self, node: SimulatedNode, data: bytes, action: str) -> None:
        for item_id in [item_id for item_id, secret in self._secrets.items() if secret in data]:
            if item_id in self._admitted and self._is_final(*self._admitted[item_id]):
                del self._secrets[item_id]
            else:
                detail = f"{action} the plaintext of {item_id.hex()[:8]}, which no finalized block has admitted"
                self._history.report("I25", 0, node.index, detail)

    def _is_final(self, epoch: Epoch, height: Height) -> bool:
        """Return whether a quorum has voted to finalize a block at this height or above."""
        return any(
            self._history.headers[digest].height >= height
            for (kind, _), digests in reversed(self._history.epochs[epoch].certificates.items())
            if kind is VoteKind.FINALIZE
            for digest in digests
        )


class DecryptionChecker(Observer):
    """Checks that each admitted bundle yields what its client encrypted (I26)."""

    def __init__(self, history: RunHistory, submissions: Mapping[Digest, EncryptedSubmission]) -> None:
        self._history = history
        self._submissions = submissions
        self._height: Height = 0
        self._ordered: set[Digest] = set()
        self._plaintexts: set[Digest] = set()
        self._counts: Counter[str] = Counter()

    def on_executed(self, node: SimulatedNode, block: ExecutedBlock) -> None:
        if block.header.height != self._height + 1:
            return
        self._height += 1
        if tuple(self._check_results(block)) != block.plaintexts:
            self._history.report_shared("I26", self._height, "the plaintexts are not those that the clients encrypted")
        for result in block.results[len(block.plaintexts) :]:
            if result.item_id in self._plaintexts:
                self._counts["replays_ordered"] += 1
                if result.status is not Status.INADMISSIBLE:
                    self._history.report_shared("H5", self._height, "a revealed plaintext was admitted again")
        self._plaintexts.update(result.item_id for result in block.results[: len(block.plaintexts)])

    def _check_results(self, block: ExecutedBlock) -> Iterator[bytes]:
        """Check the outcome of each encrypted bundle, and yield the plaintexts that the block must have."""
        for result in block.results:
            if (submission := self._submissions.get(result.item_id)) is None:
                continue
            self._ordered.add(result.item_id)
            self._counts[_name_outcome(result)] += 1
            if result.status is Status.INADMISSIBLE:
                continue
            is_addressed = _find_entry(submission, _get_allocation(self._history, block.header.epoch)) is not None
            reason = submission.reason if is_addressed else "WRONG_RECIPIENTS"
            if is_addressed and submission.plaintext is not None:
                yield submission.plaintext
            elif result.status is not Status.ABORT or not result.reason.startswith(reason):
                detail = f"item {result.index} is {result.status.name} {result.reason}, should be ABORT {reason}"
                self._history.report_shared("I26", self._height, detail)

    def count_outcomes(self) -> dict[str, int]:
        """Return the number of encrypted bundles that were made, and how often the log gave each result."""
        made = len(self._submissions)
        return {"seeds": 1, "submitted": made, "never_ordered": made - len(self._ordered), **self._counts}


def _name_outcome(result: ItemResult) -> str:
    status = {Status.COMMIT: "committed", Status.ABORT: "aborted_", Status.INADMISSIBLE: "rejected_"}[result.status]
    return status + result.reason.lower().replace(":", "_")
