"""Pass proposals, certificates, decryption shares and link reports on to peers that cannot get them directly (F8).

Everything that is forwarded has a signature or a proof, which both this node and the receiver verify. Votes
are not forwarded, because a certificate replaces them. A voter fetches batches from whoever forwarded the proposal.

For example, A reports to this node that it cannot reach B, which this node can. That report *subscribes* A, which is
then sent each proposal of B and each new certificate. If B is simply down, this node neither reaches it nor finds its
signature in new certificates, so A is sent none of them. The subscription ends when A reports no missing link.
"""

from collections.abc import Iterable
from dataclasses import dataclass

from sequencer.ordering.consensus.core import Consensus
from sequencer.protocol.bounds import TableBounds
from sequencer.protocol.chain.block import FinalizedBlock, Proposal
from sequencer.protocol.chain.commitment import CommitmentCertificate
from sequencer.protocol.chain.link_report import LinkReport
from sequencer.protocol.chain.vote import Certificate
from sequencer.protocol.committee import Committee
from sequencer.protocol.host.effects import BanPeer, Effect, OutputQueue, Send
from sequencer.protocol.host.peer_messages import BlockShares, ForwardedProposal, PeerMessage
from sequencer.protocol.primitives import Instant, ValidatorIndex
from sequencer.replica.certification.certifier import CommitmentCertifier
from sequencer.replica.config import ReplicaConfig
from sequencer.replica.links.monitor import REPORT_INTERVAL_MS, LinkMonitor

MIN_RESPONSE_INTERVAL_MS = REPORT_INTERVAL_MS // 2
"""A peer that reports more often than this gets no further response to its reports (I14)."""


@dataclass(slots=True)
class _Subscription:
    """A peer's latest report that names an unreachable validator."""

    report: LinkReport
    unreachable: frozenset[ValidatorIndex]
    is_up_to_date: bool
    """Whether the peer has been sent what this node had obtained before it learned of these missing links."""
    is_verified: bool = False


class Forwarder:
    """Forwards one epoch's messages to the peers that report missing links. Its effects name peers by index."""

    def __init__(
        self,
        *,
        config: ReplicaConfig,
        committee: Committee,
        links: LinkMonitor,
        consensus: Consensus,
        certifier: CommitmentCertifier,
    ) -> None:
        self._config = config
        self._committee = committee
        self._links = links
        self._consensus = consensus
        self._certifier = certifier
        self._subscriptions: dict[ValidatorIndex, _Subscription] = {}
        self._next_response_ms: dict[ValidatorIndex, int] = {}
        self._commitment_certificate = certifier.certificate
        """The newest commitment certificate that `poll` has handled."""
        self.effects: OutputQueue[Effect] = OutputQueue()
        self.messages_forwarded = 0

    def get_bounds(self) -> TableBounds:
        """Return the size and limit of each table (I11)."""
        return {"link_reports": (len(self._subscriptions), self._committee.size - 1)}

    def on_report(self, report: LinkReport, now: Instant) -> bool:
        """Record which validators a peer says it cannot reach, and send the peer what it may have missed from them.

        Return False if the report gets no response, because it names nobody or follows the last one too soon.
        """
        peer = report.author
        unreachable = report.unreachable
        previous = self._subscriptions.pop(peer, None)
        if not unreachable:
            return False
        is_up_to_date = previous is not None and previous.is_up_to_date and unreachable <= previous.unreachable
        subscription = _Subscription(report, unreachable, is_up_to_date)
        self._subscriptions[peer] = subscription
        if now.mono_ms < self._next_response_ms.get(peer, now.mono_ms):
            return False
        self._next_response_ms[peer] = now.mono_ms + MIN_RESPONSE_INTERVAL_MS
        if not is_up_to_date:
            subscription.is_up_to_date = True
            self._forward(self._consensus.get_hello_certificates(), subscription)
            self._forward((self._consensus.proposal, self._certifier.certificate), subscription)
        if report.needs_reports:
            for author in sorted(unreachable):
                self._forward_report(author, peer)
        return True

    def on_disconnected(self, peer: ValidatorIndex) -> None:
        """Stop forwarding to a peer. It reports its missing links again on its next connection."""
        self._subscriptions.pop(peer, None)

    def on_executed(self, block: FinalizedBlock) -> None:
        """Forward the decryption shares with which this node has executed a block (H10)."""
        if not block.shares:
            return
        holders = [shares.validator for shares in block.shares]
        for peer, subscription in self._subscriptions.items():
            if self._may_lack_quorum(holders, subscription.unreachable):
                self._send(peer, BlockShares(block.header.height, block.shares))

    def poll(self) -> None:
        """Forward the proposals and certificates that this node has obtained since the previous call."""
        has_commitment = self._certifier.certificate is not self._commitment_certificate
        if not has_commitment and not self._consensus.output.obtained:
            return
        self._commitment_certificate = self._certifier.certificate
        obtained = self._consensus.output.obtained.drain()
        for subscription in self._subscriptions.values():
            self._forward(obtained, subscription)
            if has_commitment:
                self._forward((self._commitment_certificate,), subscription)

    def _forward(
        self, messages: Iterable[Proposal | Certificate | CommitmentCertificate | None], subscription: _Subscription
    ) -> None:
        """Send a subscriber those of the messages that its missing links may keep from it."""
        peer = subscription.report.author
        for message in messages:
            if isinstance(message, Proposal):
                if self._committee.get_leader(message.header.view) in subscription.unreachable:
                    self._send(peer, ForwardedProposal(message.header, message.signature))
            elif message is not None and self._is_needed(message, subscription.unreachable):
                self._send(peer, message)

    def _is_needed(
        self, certificate: Certificate | CommitmentCertificate, unreachable: frozenset[ValidatorIndex]
    ) -> bool:
        """Return whether a certificate is current, and a peer without links to `unreachable` may lack its votes."""
        if certificate.epoch != self._committee.epoch:
            return False
        if isinstance(certificate, Certificate) and certificate.view < self._consensus.finalized_view:
            return False
        return self._may_lack_quorum(certificate.signers, unreachable)

    def _may_lack_quorum(self, senders: Iterable[ValidatorIndex], unreachable: frozenset[ValidatorIndex]) -> bool:
        """Return whether a peer may be unable to collect the votes or shares that this node got from `senders`.

        One of the peer's `unreachable` validators must be among the senders, or be connected to this node. The senders
        alone do not tell. A faulty one can withhold its message from the peer, which then lacks that of the unreachable
        validator to replace it.
        """
        is_any_connected = not unreachable.isdisjoint(self._links.reachable)
        return is_any_connected or not unreachable.isdisjoint(senders)

    def _forward_report(self, author: ValidatorIndex, peer: ValidatorIndex) -> None:
        """Send a peer the latest signed report of `author`. Reports are verified only now, as few are ever needed."""
        source = self._subscriptions.get(author)
        if source is None or source.report.signature is None:
            return
        if not source.is_verified:
            source.is_verified = source.report.is_signed(
                self._config.genesis.hash, self._committee, self._config.verifier
            )
        if source.is_verified:
            self._send(peer, source.report)
        else:
            del self._subscriptions[author]
            self.effects.append(BanPeer(author, "invalid signature on a link report"))

    def _send(self, peer: ValidatorIndex, message: PeerMessage) -> None:
        self.messages_forwarded += 1
        self.effects.append(Send(peer, message))
