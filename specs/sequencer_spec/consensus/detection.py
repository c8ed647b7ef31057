"""How one validator detects offences and spreads their evidence (X1-X7, "Handling evidence").

The model omits the limits on stored evidence and on the rate of SignedDigests, and it accuses nobody (K3).
"""

from sequencer_spec.consensus.host import Host
from sequencer_spec.encoding import InvalidError
from sequencer_spec.evidence import LANE_FORK, Equivocation, Evidence, SignedDigest
from sequencer_spec.peer_messages import EvidenceMessage
from sequencer_spec.signatures import EQUIVOCATIONS


class OffenceDetector:
    """Finds offences among the signatures that a validator has seen (X1-X7). A forged one raises `InvalidError`."""

    def __init__(self, host: Host) -> None:
        """Start without signatures to compare, because only complete evidence is stored ("Handling evidence")."""
        self.host = host
        self.seen: dict[tuple[int, int], list[SignedDigest]] = {}
        """By signer and by view or position, in the order of arrival."""
        self.shared: set[tuple[int, int, int]] = set()
        """The signer, kind and number of each SignedDigest that the validator has broadcast."""

    def has_forked(self, lane: int) -> bool:
        """Return whether the lane's owner is proven to have signed two batches for one position (X5)."""
        return any(evidence.rule == LANE_FORK and evidence.signer == lane for evidence in self.host.disk.evidence)

    def record(self, signed: SignedDigest) -> bool:
        """Remember a signature, and return whether it forms an equivocation with an earlier one (X1-X6)."""
        has_conflict = self.compare(signed)
        self.seen.setdefault((signed.signer, signed.number), []).append(signed)
        return has_conflict

    def compare(self, signed: SignedDigest) -> bool:
        """Publish the equivocations that a signature completes, and return whether it has a conflict (X1-X6)."""
        has_conflict = False
        for earlier in self.seen.get((signed.signer, signed.number), ()):
            evidence = find_equivocation(signed, earlier)
            if evidence is None:
                continue

            has_conflict = True
            signed.verify(self.host.genesis)
            try:
                self.publish(evidence)
            except InvalidError:
                # The earlier signature is forged. Only votes are stored unverified, and each came from its signer (G4).
                self.host.ban(earlier.signer)
        return has_conflict

    def publish(self, evidence: Evidence) -> None:
        """Verify, store and broadcast evidence that the validator does not hold yet ("Handling evidence")."""
        if evidence not in self.host.disk.evidence:
            evidence.verify(self.host.genesis)
            self.host.disk.evidence.append(evidence)
            self.host.broadcast(EvidenceMessage(evidence))

    def share_if_disputed(self, kind: int, signer: int, number: int, digest: bytes) -> bool:
        """Broadcast the signature of a proposal or batch if a peer names another `digest` ("Sharing one half").

        Return whether the peer disputes the first such signature that the validator has seen.
        """
        same_kind = [signed for signed in self.seen.get((signer, number), ()) if signed.kind == kind]
        if not same_kind or same_kind[0].digest == digest:
            return False
        self.share(same_kind[0])
        return True

    def share(self, signed: SignedDigest) -> None:
        """Broadcast one half of a possible equivocation, once per signer, kind and number ("Sharing one half").

        The signature is verified first. An invalid one raises `InvalidError`, which bans its sender.
        """
        subject = (signed.signer, signed.kind, signed.number)
        if subject not in self.shared:
            # A forgery cannot keep another validator's signature from being shared. Proposals and batches are already
            # verified here, and a vote comes only from its signer (G4), which is banned if the vote is invalid (C1).
            self.shared.add(subject)
            signed.verify(self.host.genesis)
            self.host.broadcast(signed)


def find_equivocation(one: SignedDigest, other: SignedDigest) -> Equivocation | None:
    """Return the evidence that two signatures of the same signer and number form, if they conflict (X1-X6)."""
    if one.digest == other.digest:
        return None

    first, second = sorted((one, other), key=lambda signed: signed.digest)
    for rule, kinds in EQUIVOCATIONS.items():
        if kinds == (first.kind, second.kind):
            return Equivocation(
                rule=rule,
                epoch=first.epoch,
                signer=first.signer,
                number=first.number,
                first=(first.digest, first.signature),
                second=(second.digest, second.signature),
            )
    return None
