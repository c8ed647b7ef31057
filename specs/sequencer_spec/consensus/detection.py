"""How one validator detects offences and spreads their evidence (X1-X7, "Handling evidence").

The model omits the limits on stored evidence and on the rate of SignedDigests, and it accuses nobody (K3).
"""

from __future__ import annotations

from itertools import permutations

from sequencer_spec.consensus.host import Host
from sequencer_spec.evidence import Equivocation, Evidence, SignedDigest
from sequencer_spec.peer_messages import EvidenceMessage
from sequencer_spec.signatures import EQUIVOCATIONS

LANE_FORK = 5


class Detector:
    """Compares the signatures that a validator has seen. Methods raise `InvalidError` if one proves to be forged."""

    def __init__(self, host: Host) -> None:
        self.host = host
        self.seen: dict[tuple[int, int], list[SignedDigest]] = {}
        """By signer and by view or position, in the order of arrival."""
        self.shared: set[tuple[int, int, int]] = set()

    def has_forked(self, lane: int) -> bool:
        """Return whether the lane's owner is proven to have signed two batches for one position (X5)."""
        return any((each.rule, each.signer) == (LANE_FORK, lane) for each in self.host.disk.evidence)

    def record(self, signed: SignedDigest) -> bool:
        """Remember a signature, and return whether it conflicts with an earlier one."""
        has_conflict = self.compare(signed)
        self.seen.setdefault((signed.signer, signed.number), []).append(signed)
        return has_conflict

    def compare(self, signed: SignedDigest) -> bool:
        """Publish the equivocations that a signature completes, and return whether there are any."""
        found = [
            Equivocation(rule, a.epoch, a.signer, a.number, (a.digest, a.signature), (b.digest, b.signature))
            for other in self.seen.get((signed.signer, signed.number), ())
            for a, b in permutations((signed, other))
            for rule, kinds in EQUIVOCATIONS.items()
            if (a.kind, b.kind) == kinds and a.digest < b.digest
        ]
        for evidence in found:
            self.publish(evidence)
        return bool(found)

    def publish(self, evidence: Evidence) -> None:
        """Verify, store and broadcast new evidence."""
        if evidence not in self.host.disk.evidence:
            evidence.verify(self.host.genesis)
            self.host.disk.evidence.append(evidence)
            self.host.send(None, EvidenceMessage(evidence))

    def share_if_disputed(self, kind: int, signer: int, number: int, digest: bytes) -> bool:
        """Share the first signature of a proposal or batch if a peer names another `digest`. Return whether it does."""
        first = next((each for each in self.seen.get((signer, number), ()) if each.kind == kind), None)
        if first is None or first.digest == digest:
            return False
        self.share(first)
        return True

    def share(self, signed: SignedDigest) -> None:
        """Broadcast one half of a possible equivocation, once."""
        if (key := (signed.signer, signed.kind, signed.number)) not in self.shared:
            self.shared.add(key)
            signed.verify(self.host.genesis)
            self.host.send(None, signed)
