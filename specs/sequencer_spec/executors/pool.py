"""Collect the votes of executors, and choose the certificates that belong in the log (A13g, A14g, A52, W5)."""

from collections.abc import Container, Iterable, Iterator
from dataclasses import replace

from sequencer_spec.execution.certificates import check_attestation
from sequencer_spec.execution.secured_rollups.bonds import is_bonded, list_accounts
from sequencer_spec.execution.state import ChainState
from sequencer_spec.executors.lists import ListId, group_undecided
from sequencer_spec.executors.verdict_group import VerdictGroup
from sequencer_spec.signatures import verify
from sequencer_spec.types.attestation import (
    Attestation,
    BundleVerdict,
    ExecutorCertificate,
    ExecutorVote,
    VerdictList,
    combine_votes,
    compute_attestation_signing_bytes,
)
from sequencer_spec.types.primitives import RollupId

FUTURE_HEIGHTS = 32


def would_take_effect(state: ChainState, attestation: Attestation) -> bool:
    """Return whether a validator may add a certificate to its lane, because the next block would admit it (A14h)."""
    next_block = state.block._replace(height=state.height + 1)
    rejection = check_attestation(replace(state, block=next_block), attestation)
    return not rejection


def lacks_bond(state: ChainState, rollup: RollupId, seat: int) -> bool:
    """Return whether the seat's signatures do not count because its rollup is secured and it has no bond (W5)."""
    if rollup not in state.secured:
        return False
    (account,) = list_accounts(state, rollup, [seat])
    return not is_bonded(state, account)


class Pool:
    """The votes that a node holds (A14f). A *report* is any attestation other than a list of verdicts."""

    def __init__(self) -> None:
        """Start without any lists or other votes of executors (A14f)."""
        self._groups: dict[ListId, VerdictGroup] = {}
        self._reports: dict[Attestation, dict[int, ExecutorVote]] = {}
        self._future: list[ExecutorVote] = []
        """The unverified lists on blocks that the node has not executed."""
        self.early: list[ExecutorVote] = []
        """The valid lists of early verdicts (A14p)."""
        self._keys: dict[RollupId, list[bytes]] = {}

    def follow_log(self, state: ChainState) -> None:
        """Expect lists on the undecided bundles, and drop the votes of each rollup in which a key has changed (A52).

        The lists that arrived before their block was executed are then processed again.
        """
        keys = {}
        for rollup in state.amended_genesis.rollups:
            keys[rollup.id] = [seat.public_key for seat in rollup.executors]

        changed = [rollup for rollup in keys if keys[rollup] != self._keys.get(rollup)]
        self._keys = keys
        self._reports = {report: votes for report, votes in self._reports.items() if report.rollup not in changed}
        self.early = [vote for vote in self.early if vote.attestation.rollup not in changed]

        previous = self._groups
        self._groups = {}
        for list_id, entries in group_undecided(state).items():
            group = previous.get(list_id)
            if group is None:
                group = VerdictGroup(entries, state.amended_genesis.get_rollup(list_id.rollup).executor_threshold)
            elif list_id.rollup in changed:
                group = VerdictGroup(group.entries, group.threshold)
            self._groups[list_id] = group

        future = self._future
        self._future = []
        for vote in future:
            self._add_vote(state, vote)

    def add_votes(self, state: ChainState, votes: Iterable[ExecutorVote]) -> None:
        """Take the votes of a gossip message, up to the first one that turns out to be invalid (A14i)."""
        for vote in votes:
            if not self._add_vote(state, vote):
                return

    def _add_vote(self, state: ChainState, vote: ExecutorVote) -> bool:
        """Hold or ignore a vote, and return False if it turns out to be invalid (A14f)."""
        attestation = vote.attestation
        if vote.executor >= len(self._keys.get(attestation.rollup, [])):
            return False

        if isinstance(attestation, VerdictList) and state.height < attestation.height <= state.height + FUTURE_HEIGHTS:
            self._future.append(vote)
            return True

        if lacks_bond(state, attestation.rollup, vote.executor):
            return True

        message = compute_attestation_signing_bytes(state.amended_genesis.hash, attestation)
        is_valid = verify(self._keys[attestation.rollup][vote.executor], message, vote.signature)
        if isinstance(attestation, VerdictList) and attestation.is_early:
            if is_valid:
                self.early.append(vote)
            return True  # A node need not verify this list until a bundle needs it.
        if isinstance(attestation, VerdictList):
            group = self._groups.get(ListId(attestation.rollup, attestation.height, attestation.group))
            if group is None or not group.wants(state, vote.executor, attestation):
                return True  # A node does not verify this list, so it would not notice a forgery.
            if is_valid:
                group.hold(vote.executor, attestation, vote.signature)
        elif is_valid:
            self._reports.setdefault(attestation, {})[vote.executor] = vote
        return is_valid

    def list_believed(self) -> list[BundleVerdict]:
        """Return the verdicts whose result and outputs are in a threshold of the held lists (A14c)."""
        believed = []
        for group in self._groups.values():
            believed += group.list_believed()
        return believed

    def certify_lists(self, state: ChainState, carried: Container[BundleVerdict]) -> Iterator[ExecutorCertificate]:
        """Yield the certificate of each group that has missing verdicts other than the `carried` ones (A14g)."""
        for list_id, group in self._groups.items():
            seats = [seat for seat in sorted(group.lists) if not lacks_bond(state, list_id.rollup, seat)]
            certificate = group.make_certificate(state, seats, carried)
            if certificate is not None:
                yield certificate

    def certify_reports(self, state: ChainState) -> list[ExecutorCertificate]:
        """Certify each rollup's latest roots, heartbeat and assertion, if they would take effect (A13g, A14g)."""
        latest = {}
        for report in sorted(self._reports, key=lambda report: report.height):
            threshold = state.amended_genesis.get_rollup(report.rollup).executor_threshold
            votes = list(self._reports[report].values())
            if len(votes) >= threshold:
                latest[report.rollup, report.KIND] = combine_votes(votes[:threshold])
        return [certificate for certificate in latest.values() if would_take_effect(state, certificate.attestation)]
