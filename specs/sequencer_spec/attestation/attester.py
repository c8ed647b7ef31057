"""What an executor signs, and when (A12-A14, A38, A52, W10)."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import NamedTuple

from sequencer_spec.attestation.client import Client
from sequencer_spec.attestation.lists import ListId, compute_allowance, count_missing_final, group_undecided, is_missing
from sequencer_spec.attestation.pool import Pool
from sequencer_spec.attestation.prediction import Walk
from sequencer_spec.attestation.watcher import Watcher, find_next_assertion
from sequencer_spec.execution.commitment import get_certified_entry
from sequencer_spec.execution.executor import make_root_attestation
from sequencer_spec.execution.state import ChainState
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
from sequencer_spec.types.primitives import Digest, Height, RollupId

RESEND_HEIGHTS = 4
RESEND_TICKS = 2
ASSERTION_HEIGHTS = 4
REFRESH_SECONDS = 32


class Seat(NamedTuple):
    """The rollup that a node executes, and its place and key among the executors."""

    rollup: RollupId
    position: int
    secret_key: bytes

    def sign(self, genesis_hash: Digest, attestation: Attestation) -> ExecutorVote:
        message = compute_attestation_signing_bytes(genesis_hash, attestation)
        return ExecutorVote(attestation, self.position, sign(self.secret_key, message))


def are_roots_due(state: ChainState, rollup: RollupId, parent_ms: int) -> bool:
    """Return whether the latest block makes a rollup's roots due for a reason other than sealing a geth block (A13)."""
    own = make_root_attestation(state, rollup)
    last_change = state.changed.get(rollup, 0)
    has_decided = last_change == state.height or own.receipt_root != compute_root([])
    if has_decided and not state.list_geth_rollups([rollup]):
        return True
    second = state.block.time_ms // 1_000
    parent_second = parent_ms // 1_000
    _, resolved_height, state_root, _ = get_certified_entry(state, state.genesis.get_rollup(rollup))
    is_outdated = state_root != own.state_root or resolved_height < last_change
    if second > parent_second and is_outdated:
        return True
    return (second + rollup) // REFRESH_SECONDS > (parent_second + rollup) // REFRESH_SECONDS


class SignedRevision(NamedTuple):
    """A list that an executor has signed, with the height and the block time at which it did."""

    signed: VerdictList
    height: Height
    time_ms: int


def is_revision_due(state: ChainState, verdicts: tuple[BundleVerdict, ...], last: SignedRevision) -> bool:
    """Return whether a verdict is new, or is still missing so long after the last revision that it may be lost."""
    if any(verdict not in last.signed.verdicts for verdict in verdicts):
        return True
    wait_ms = RESEND_TICKS * state.parameters.idle_ms
    is_old = state.height >= last.height + RESEND_HEIGHTS and state.block.time_ms >= last.time_ms + wait_ms
    return is_old and any(is_missing(state, verdict) for verdict in verdicts)


class Attester:
    """What an executor remembers until it restarts."""

    def __init__(self, seat: Seat, client: Client) -> None:
        self.seat, self.client, self.watcher = seat, client, Watcher(seat.rollup, seat.secret_key)
        self.verdicts: dict[Digest, BundleVerdict] = {}
        """The latest verdict on each bundle."""
        self._revisions: dict[ListId, SignedRevision] = {}
        self._due: dict[int, Attestation] = {}
        """The latest unsigned attestation of each other kind."""
        self._roots: list[tuple[RootAttestation, int]] = []
        """The unsigned roots, each with the number of blocks that were sealed by its height (A38)."""
        self._first_assertion: Assertion | None = None

    def on_executed(self, state: ChainState, parent_ms: int) -> None:
        """Note the roots, heartbeat, assertion and upload that the latest block calls for."""
        rollup, height = self.seat.rollup, state.height
        has_sealed = self.client.on_executed(state)
        if rollup not in state.base:
            return
        if has_sealed or are_roots_due(state, rollup, parent_ms):
            self._roots.append((make_root_attestation(state, rollup), len(self.client.sealed)))
        if rollup in state.suspended and height % 2 == 0:
            self._due[HeartbeatAttestation.KIND] = HeartbeatAttestation(rollup, height)
        if rollup in state.secured and rollup not in state.proven:
            self.watcher.on_executed(state)
            if (assertion := find_next_assertion(state, rollup)) and self._is_due(assertion):
                self._due[Assertion.KIND] = assertion

    def _is_due(self, assertion: Assertion) -> bool:
        first = self._first_assertion
        if first is None or first.segment != assertion.segment:
            self._first_assertion = assertion
            return True
        return assertion.height % ASSERTION_HEIGHTS == 0 and assertion.height - first.height >= ASSERTION_HEIGHTS

    def sign_votes(self, state: ChainState, pool: Pool, lag: int) -> list[ExecutorVote]:
        """Return the votes to publish now. `lag` is the number of final blocks that the node has not executed."""
        rollup, position, secret_key = self.seat
        self.client.build_blocks(state)
        is_frozen = rollup in state.frozen or self.client.is_contradicted
        if (
            rollup not in state.base
            or is_frozen
            or not self.client.chain.is_open
            or lag > state.parameters.max_delivery_lag
        ):
            return []
        hashes = self.client.chain.hashes
        while self._roots and self._roots[0][1] < len(hashes):
            roots, sealed = self._roots.pop(0)
            is_geth = state.list_geth_rollups([rollup])
            self._due[roots.KIND] = replace(roots, receipt_root=hashes[sealed]) if is_geth else roots
        due, self._due = [*self._due.values(), *self._revise_lists(state, pool)], {}
        is_seated = state.genesis.get_rollup(rollup).executors[position].public_key == get_public_key(secret_key)
        return [self.seat.sign(state.genesis.hash, each) for each in due if is_seated]

    def _revise_lists(self, state: ChainState, pool: Pool) -> Iterator[VerdictList]:
        """Predict the verdicts again, and yield the lists that are due (A14)."""
        for verdict in Walk(state, self.seat.rollup, pool.list_believed(), self.client).verdicts:
            self.verdicts[verdict.bundle_id] = verdict
        for list_id, entries in group_undecided(state).items():
            verdicts = tuple(self.verdicts[entry.item_id] for entry in entries if entry.item_id in self.verdicts)
            if list_id.rollup != self.seat.rollup or not verdicts:
                continue
            last = self._revisions.get(list_id)
            if last is not None and not is_revision_due(state, verdicts, last):
                continue
            revision = 0 if last is None else last.signed.revision + 1
            if revision < compute_allowance(state, entries[0]) or count_missing_final(state, verdicts):
                signed = VerdictList(*list_id, revision, verdicts)
                self._revisions[list_id] = SignedRevision(signed, state.height, state.block.time_ms)
                yield signed
