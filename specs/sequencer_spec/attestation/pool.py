"""Collect the votes of executors, and choose the certificates that belong in the log (A13, A14, A52, W5)."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace

from sequencer_spec.execution.certificates import check_attestation, find_undecided
from sequencer_spec.execution.security.bonds import is_bonded, list_accounts
from sequencer_spec.execution.state import ChainState
from sequencer_spec.hashing import Tag, hash_tagged
from sequencer_spec.signatures import verify
from sequencer_spec.types.attestation import (
    Attestation,
    BundleVerdict,
    ExecutorCertificate,
    ExecutorVote,
    compute_attestation_signing_bytes,
)
from sequencer_spec.types.primitives import Digest, RollupId

MAX_VOTES_PER_BUNDLE = 8
MAX_OUTPUTS_PER_EXECUTOR = 65_536
MAX_EARLY_WEIGHT = 16_384


def would_take_effect(state: ChainState, attestation: Attestation) -> bool:
    """Return whether the next block would admit a certificate with bonded signers."""
    return not check_attestation(replace(state, block=state.block._replace(height=state.height + 1)), attestation)


def compute_subject(attestation: Attestation) -> Digest:
    """Return the digest by which validators are ranked."""
    if isinstance(attestation, BundleVerdict):
        return hash_tagged(Tag.RANK, attestation.bundle_id, attestation.rollup.to_bytes(4))
    return attestation.digest


class Pool:
    """The valid votes that a node has received."""

    def __init__(self) -> None:
        self._signatures: dict[Attestation, dict[int, bytes]] = {}
        self._latest: dict[tuple[Digest, int], Attestation] = {}
        """By subject and seat."""
        self._held: dict[tuple[RollupId, int], dict[Attestation, None]] = {}
        """What each seat has signed, oldest first."""
        self._ordered: set[Digest] = set()
        self._keys: dict[RollupId, list[bytes]] = {}

    def follow_directory(self, state: ChainState) -> None:
        """Drop the votes of each rollup in which a key has changed (A52)."""
        keys = {rollup.id: [each.public_key for each in rollup.executors] for rollup in state.genesis.rollups}
        for attestation in [each for each in self._signatures if keys[each.rollup] != self._keys[each.rollup]]:
            del self._signatures[attestation]
        self._keys = keys

    def add_votes(self, state: ChainState, votes: Iterable[ExecutorVote]) -> None:
        """Take the votes of a gossip message up to the first invalid one, except those of unbonded seats."""
        self.follow_directory(state)
        for vote in votes:
            attestation, seat, rollup = vote.attestation, vote.executor, vote.attestation.rollup
            keys, message = (
                self._keys.get(rollup, []),
                compute_attestation_signing_bytes(state.genesis.hash, attestation),
            )
            if seat >= len(keys) or not verify(keys[seat], message, vote.signature):
                return
            if rollup not in state.secured or is_bonded(state, *list_accounts(state, rollup, [seat])):
                self._signatures.setdefault(attestation, {})[seat] = vote.signature
                self._latest[compute_subject(attestation), seat] = attestation
                self._enforce_bounds(state, attestation, seat)

    def _enforce_bounds(self, state: ChainState, new: Attestation, seat: int) -> None:
        """Drop the new vote or the seat's oldest ones (I11). No case fills the room for early votes from two seats."""
        held = self._held.setdefault((new.rollup, seat), {})
        held[new] = None
        if not isinstance(new, BundleVerdict):
            return
        undecided = {entry.item_id for entry in state.undecided}
        self._ordered |= undecided
        verdicts = [each for each in held if isinstance(each, BundleVerdict)]
        early = sum(1 + len(each.outputs) for each in verdicts if each.bundle_id not in self._ordered)
        outputs = sum(len(each.outputs) for each in verdicts if each.bundle_id in undecided)
        rivals = [each for each in verdicts if each.bundle_id == new.bundle_id]

        def drop(old: Attestation) -> int:
            del held[old]
            self._signatures.get(old, {}).pop(seat, None)
            return len(old.outputs) if isinstance(old, BundleVerdict) and old.bundle_id in undecided else 0

        if early > MAX_EARLY_WEIGHT // 2 + MAX_EARLY_WEIGHT // (2 * sum(map(len, self._keys.values()))):
            drop(new)
        elif len(rivals) > MAX_VOTES_PER_BUNDLE:
            outputs -= drop(rivals[0])
        while outputs > MAX_OUTPUTS_PER_EXECUTOR:
            outputs -= drop(next(iter(held)))

    def list_certified(self, state: ChainState) -> list[Attestation]:
        """Return what a threshold of executors have signed."""
        return [
            attestation
            for attestation, signatures in self._signatures.items()
            if len(signatures) >= state.genesis.get_rollup(attestation.rollup).executor_threshold
        ]

    def list_certificates(self, state: ChainState) -> Iterator[ExecutorCertificate]:
        """Yield the certificates that a validator may add to its lane. Each has the first votes that arrived."""
        for attestation in self.list_certified(state):
            if would_take_effect(state, attestation) and self._is_current(state, attestation):
                threshold, votes = (
                    state.genesis.get_rollup(attestation.rollup).executor_threshold,
                    self._signatures[attestation],
                )
                seats = tuple(sorted(list(votes)[:threshold]))
                yield ExecutorCertificate(attestation, seats, tuple(votes[seat] for seat in seats))

    def _is_current(self, state: ChainState, attestation: Attestation) -> bool:
        rollup = attestation.rollup
        if not isinstance(attestation, BundleVerdict):
            others = (each for each in self.list_certified(state) if not isinstance(each, BundleVerdict))
            return attestation.height == max(
                each.height for each in others if (each.rollup, each.KIND) == (rollup, attestation.KIND)
            )
        entry, supporters = find_undecided(state, attestation.bundle_id), list(self._latest.values()).count(attestation)
        assert entry is not None
        return rollup in entry.ready or supporters >= state.genesis.get_rollup(rollup).executor_threshold
