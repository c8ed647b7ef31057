"""What an executor signs, and when (A12-A14, A38, A52, W10)."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import NamedTuple

from sequencer_spec.execution.commitment import get_certified_entry
from sequencer_spec.execution.executor import make_root_attestation
from sequencer_spec.execution.layout import MS_PER_SECOND
from sequencer_spec.execution.state import ChainState
from sequencer_spec.executors.client import Client
from sequencer_spec.executors.early import make_early_lists
from sequencer_spec.executors.lists import ListId, compute_allowance, count_missing_final, group_undecided, is_missing
from sequencer_spec.executors.pool import Pool
from sequencer_spec.executors.prediction import predict_verdicts
from sequencer_spec.executors.watcher import Watcher, find_next_assertion
from sequencer_spec.merkle import compute_root
from sequencer_spec.signatures import get_public_key, sign
from sequencer_spec.types.attestation import (
    Assertion,
    Attestation,
    BundleVerdict,
    ExecutorVote,
    HeartbeatAttestation,
    RootAttestation,
    VerdictList,
    compute_attestation_signing_bytes,
)
from sequencer_spec.types.bundle import Bundle
from sequencer_spec.types.primitives import Digest, Height, RollupId

RESEND_HEIGHTS = 4
RESEND_TICKS = 2
ASSERTION_HEIGHTS = 4
REFRESH_SECONDS = 32


class Seat(NamedTuple):
    """The rollup that a node executes, and its place and key among the executors (A52)."""

    rollup: RollupId
    position: int
    secret_key: bytes

    def sign(self, genesis_hash: Digest, attestation: Attestation) -> ExecutorVote:
        """Return the seat's vote on an attestation, of which a threshold form a certificate (A9)."""
        message = compute_attestation_signing_bytes(genesis_hash, attestation)
        return ExecutorVote(attestation, self.position, sign(self.secret_key, message))


def are_roots_due(state: ChainState, rollup: RollupId, parent_ms: int) -> bool:
    """Return whether the latest block makes a rollup's roots due for a reason other than sealing a block (A13f)."""
    own = make_root_attestation(state, rollup)
    last_change = state.changed.get(rollup, 0)
    has_decided = last_change == state.height or own.receipt_root != compute_root([])
    if has_decided and not state.list_rollups_with_clients([rollup]):
        return True

    second = state.block.time_ms // MS_PER_SECOND
    parent_second = parent_ms // MS_PER_SECOND
    certified = get_certified_entry(state, state.amended_genesis.get_rollup(rollup))
    is_outdated = certified.state_root != own.state_root or certified.resolved_height < last_change
    if second > parent_second and (is_outdated or rollup in state.awaiting_roots):
        return True
    return (second + rollup) // REFRESH_SECONDS > (parent_second + rollup) // REFRESH_SECONDS


class SignedRevision(NamedTuple):
    """A list that an executor has signed, with the height and the block time at which it did (A14d)."""

    verdict_list: VerdictList
    height: Height
    time_ms: int


def is_revision_due(state: ChainState, verdicts: tuple[BundleVerdict, ...], last: SignedRevision) -> bool:
    """Return whether a list needs a revision, because a verdict is new or has been missing for too long (A14d)."""
    if any(verdict not in last.verdict_list.verdicts for verdict in verdicts):
        return True
    wait_ms = RESEND_TICKS * state.parameters.idle_ms
    is_old = state.height >= last.height + RESEND_HEIGHTS and state.block.time_ms >= last.time_ms + wait_ms
    return is_old and any(is_missing(state, verdict) for verdict in verdicts)


class Attester:
    """What an executor has signed and still has to sign, which it remembers until it restarts (A13, A14)."""

    def __init__(self, seat: Seat, client: Client) -> None:
        """Start as an executor does after a restart, which counts the revisions of its lists from 0 (A14d)."""
        self.seat = seat
        self.client = client
        self.watcher = Watcher(seat.rollup, seat.secret_key)
        self.verdicts: dict[Digest, BundleVerdict] = {}
        """The latest verdict on each bundle."""
        self._revisions: dict[ListId, SignedRevision] = {}
        self._due: dict[int, Attestation] = {}
        """The latest unsigned attestation of each other kind."""
        self._roots: list[tuple[RootAttestation, int]] = []
        """The unsigned roots, each with the number of blocks that were sealed by its height (A38c)."""
        self._first_assertion: Assertion | None = None

    def on_executed(self, state: ChainState, parent_ms: int) -> None:
        """Note the roots, heartbeat, assertion and upload that the latest block makes due (A13f, W10, W13)."""
        rollup = self.seat.rollup
        height = state.height
        has_sealed = self.client.on_executed(state)
        if rollup not in state.base:
            return
        if has_sealed or are_roots_due(state, rollup, parent_ms):
            self._roots.append((make_root_attestation(state, rollup), len(self.client.sealed)))
        if rollup in state.suspended and height % 2 == 0:
            self._due[HeartbeatAttestation.KIND] = HeartbeatAttestation(rollup, height)

        if rollup in state.secured and rollup not in state.proven:
            self.watcher.on_executed(state)
            assertion = find_next_assertion(state, rollup)
            if assertion is not None and self._schedule_assertion(assertion):
                self._due[Assertion.KIND] = assertion

    def _schedule_assertion(self, assertion: Assertion) -> bool:
        """Return whether to sign an assertion now: at once for a new segment, and then every four heights (W10).

        The first assertion on each segment is recorded, because those heights count from it.
        """
        first = self._first_assertion
        if first is None or first.segment != assertion.segment:
            self._first_assertion = assertion
            return True
        return assertion.height % ASSERTION_HEIGHTS == 0 and assertion.height - first.height >= ASSERTION_HEIGHTS

    def sign_votes(self, state: ChainState, pool: Pool, lag: int, heard: Sequence[Bundle]) -> list[ExecutorVote]:
        """Sign the attestations that are due, unless the executor may not attest or has lost its seat (A13e, A14, A52).

        `lag` is the number of final blocks that the node has not executed. `heard` has just arrived by gossip.
        """
        self.client.build_blocks(state)
        if not self._may_attest(state, lag):
            return []

        self._complete_roots(state)
        due = list(self._due.values())
        due.extend(self._revise_lists(state, pool))
        if state.height >= state.amended_genesis.header.height:
            due.extend(make_early_lists(state, heard, self.seat.rollup))
        self._due = {}

        executors = state.amended_genesis.get_rollup(self.seat.rollup).executors
        if executors[self.seat.position].public_key != get_public_key(self.seat.secret_key):
            return []
        return [self.seat.sign(state.amended_genesis.hash, attestation) for attestation in due]

    def _may_attest(self, state: ChainState, lag: int) -> bool:
        """Return whether the rollup runs and is not frozen, its client works, and the lag is small (A12, A37, A13e)."""
        has_started = self.seat.rollup in state.base
        is_frozen = self.seat.rollup in state.frozen or self.client.is_contradicted
        is_lagging = lag > state.parameters.max_delivery_lag
        return has_started and not is_frozen and self.client.chain.is_open and not is_lagging

    def _complete_roots(self, state: ChainState) -> None:
        """Make roots ready to sign once any client has built the block whose hash is their receipt root (A38c)."""
        hashes = self.client.chain.hashes
        while self._roots:
            roots, last_sealed = self._roots[0]
            if last_sealed >= len(hashes):
                return

            del self._roots[0]
            if state.list_rollups_with_clients([self.seat.rollup]):
                roots = replace(roots, receipt_root=hashes[last_sealed])
            self._due[roots.KIND] = roots

    def _revise_lists(self, state: ChainState, pool: Pool) -> Iterator[VerdictList]:
        """Predict the verdicts again, and record and yield each list whose first or next revision is due (A14d).

        Once a group's allowance is used up, its list is revised only if it has a missing final verdict.
        """
        predicted = predict_verdicts(state, self.seat.rollup, gossiped=pool.list_believed(), client=self.client)
        for verdict in predicted:
            self.verdicts[verdict.bundle_id] = verdict

        for list_id, bundles in group_undecided(state).items():
            verdicts = tuple(self.verdicts[bundle.item_id] for bundle in bundles if bundle.item_id in self.verdicts)
            if list_id.rollup != self.seat.rollup or not verdicts:
                continue

            last = self._revisions.get(list_id)
            if last is not None and not is_revision_due(state, verdicts, last):
                continue

            revision = 0 if last is None else last.verdict_list.revision + 1
            has_missing_final = count_missing_final(state, verdicts) > 0
            if revision < compute_allowance(state, bundles[0]) or has_missing_final:
                verdict_list = VerdictList(list_id.rollup, list_id.height, list_id.group, revision, verdicts)
                self._revisions[list_id] = SignedRevision(verdict_list, state.height, state.block.time_ms)
                yield verdict_list
