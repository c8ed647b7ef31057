"""Replicas store the claims of a closing block, and sign it only if they add up (S6, S9)."""

from collections import Counter
from dataclasses import replace

import pytest

from sequencer.execution.engine import claims
from sequencer.protocol.chain.commitment import CommitmentVote
from sequencer.protocol.host import effects as out
from sequencer.protocol.results.claims import compute_claims_root
from tests.support.core.committee import PARAMETERS, make_genesis
from tests.support.core.replicas import ReplicaCluster

GENESIS = make_genesis(parameters=replace(PARAMETERS, epoch_ms=1_000))


def list_effects(cluster: ReplicaCluster) -> list[out.Effect]:
    return [effect for step in cluster.steps if step.replica == 0 for effect in step.effects]


def is_vote_at(effect: out.Effect, height: int) -> bool:
    vote = effect.message if isinstance(effect, out.Broadcast | out.Send) else None
    return isinstance(vote, CommitmentVote) and vote.height == height


def test_S9_claims_are_stored_before_the_closing_block_and_the_vote_on_its_commitment() -> None:
    cluster = ReplicaCluster(GENESIS)
    cluster.run(60_000, lambda: bool(cluster.disks[0].epoch_changes))
    effects = list_effects(cluster)
    (stored,) = cluster.find(0, out.PersistClaims)
    commitment = cluster.disks[0].epoch_changes[0].commitment
    position = effects.index(stored)
    assert compute_claims_root(stored.claims.assets) == commitment.claims_root
    assert effects[position + 1] == out.PersistBlock(cluster.disks[0].blocks[commitment.height - 1])
    assert next(index for index, each in enumerate(effects) if is_vote_at(each, commitment.height)) > position


def test_S6_wrong_total_raises_the_alarm_and_is_never_signed_even_after_a_restart(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(claims, "compute_supplies", lambda genesis, deposited: Counter(gold=1))
    cluster = ReplicaCluster(GENESIS)
    cluster.run(3_000)
    (alarm,) = cluster.find(0, out.RaiseAlarm)
    (stored,) = cluster.find(0, out.PersistClaims)
    assert cluster.restart(0).get_alarm() == alarm.reason
    cluster.run(4_000)
    assert all(replica.get_alarm() and replica.committee.epoch == 0 for replica in cluster.replicas.values())
    assert not any(is_vote_at(effect, stored.claims.height) for effect in list_effects(cluster))
