"""The votes that one validator casts in response to scripted peers and timers (V1-V12, R1)."""

import random
from collections.abc import Iterator
from dataclasses import replace

import pytest

from sequencer.protocol.chain.block import Proposal
from sequencer.protocol.chain.vote import Vote, VoteKind
from sequencer.protocol.errors import PeerError
from sequencer.protocol.host.effects import PersistVote
from sequencer.protocol.host.recovery import RecordKind
from sequencer.protocol.primitives import Instant, LaneLimits, Tip
from tests.support.core.consensus import (
    CONFLICTING,
    FINALIZE,
    FIRST,
    NOTARIZE,
    NULLIFY,
    PARAMETERS,
    ROOT,
    TIP,
    ZERO,
    ConsensusHarness,
    at,
    certify,
    find_broadcast,
    find_logged,
    leader_of,
    make_header,
    make_non_leader,
    propose,
    sign_vote,
)


def test_V10_notarize_vote_is_logged_before_it_is_sent() -> None:
    node = make_non_leader()
    node.core.on_proposal(leader_of(1), propose(FIRST), at(1))
    effects = node.drain()
    assert find_logged(effects) == [(RecordKind.NOTARIZE, 1)]
    assert [(vote.kind, vote.digest) for vote in find_broadcast(effects, Vote)] == [(NOTARIZE, FIRST.digest)]
    assert isinstance(effects[0], PersistVote)


@pytest.mark.parametrize(
    "proposal",
    [
        propose(FIRST, signer=(leader_of(1) + 1) % 4),
        propose(replace(FIRST, cut=ROOT.cut[:3])),
        propose(replace(FIRST, epoch=1)),
        replace(propose(FIRST), justification=(certify(NOTARIZE, 1, FIRST.digest, (0, 1)),)),
    ],
    ids=["wrong signer", "too few lanes", "wrong epoch", "justification without a quorum"],
)
def test_V2_malformed_proposal_raises_peer_error_and_gets_no_vote(proposal: Proposal) -> None:
    node = make_non_leader()
    with pytest.raises(PeerError):
        node.core.on_proposal(leader_of(1), proposal, at(1))
    assert node.drain_votes() == []


def test_V6_L6_voter_fetches_missing_batches_from_owner_and_leader_before_voting() -> None:
    node = make_non_leader()
    node.lanes.has_batches = False
    lane = next(index for index in range(4) if index not in (node.index, leader_of(1)))
    cut = tuple(TIP if index == lane else tip for index, tip in enumerate(ROOT.cut))
    header = make_header(1, cut=cut)
    node.core.on_proposal(leader_of(1), propose(header), at(1))
    assert node.drain_votes() == []
    assert node.lanes.fetched == [(lane, (lane, leader_of(1)))]
    node.lanes.has_batches = True
    node.core.recheck(at(2))
    assert node.drain_votes() == [(NOTARIZE, 1, header.digest)]


def test_T3_pending_proposal_is_nullified_five_timeouts_after_it_arrived() -> None:
    node = make_non_leader()
    node.lanes.has_batches = False
    cut = tuple(TIP if lane == leader_of(1) else tip for lane, tip in enumerate(ROOT.cut))
    node.core.on_proposal(leader_of(1), propose(make_header(1, cut=cut)), at(3))
    node.core.on_timer(at(3 + 5 * PARAMETERS.view_timeout_base_ms - 1))
    assert node.drain_votes() == []
    node.core.on_timer(at(3 + 5 * PARAMETERS.view_timeout_base_ms))
    assert node.drain_votes() == [(NULLIFY, 1, ZERO)]


def test_V11_single_nullify_vote_from_a_non_leader_has_no_effect() -> None:
    node = make_non_leader(1)
    peer = next(index for index in range(4) if index not in (node.index, leader_of(1)))
    assert not node.core.on_vote(peer, sign_vote(peer, NULLIFY, 1), at(1))
    assert node.core.on_vote(leader_of(1), sign_vote(leader_of(1), NULLIFY, 1), at(1))


def test_C2_duplicate_certificate_has_no_effect() -> None:
    node = make_non_leader()
    assert [node.core.on_certificate(certify(NULLIFY, 1), at(ms)) for ms in (1, 2)] == [True, False]


@pytest.mark.parametrize("batches_arrive", [True, False])
def test_L8_late_lane_is_reported_once_and_only_if_its_batches_arrive(batches_arrive: bool) -> None:
    node = make_non_leader(1)
    node.lanes.has_batches = False
    node.core.on_proposal(leader_of(1), propose(make_header(1, cut=(TIP, *ROOT.cut[1:]))), at(1))
    due_ms = 1 + PARAMETERS.view_timeout_base_ms // 2
    assert (node.core.get_timer(), node.lanes.late) == (due_ms, [])
    for now_ms in (due_ms - 1, due_ms, due_ms + 1):
        node.core.on_timer(at(now_ms))
    node.lanes.has_batches = batches_arrive
    for now_ms in (due_ms + 2, due_ms + 3):
        node.core.recheck(at(now_ms))
    assert node.lanes.late == [0] * batches_arrive


@pytest.mark.parametrize(
    ("position", "voting", "votes"),
    [
        (2, (2, 4, 4, 4), [NOTARIZE]),
        (2, (1, 4, 4, 4), [NULLIFY]),
        (2, None, []),
        (1, None, [NOTARIZE]),
        (1, (1, 4, 4, 4), [NOTARIZE]),
    ],
)
def test_L9_cut_above_the_limit_is_nullified_and_unknown_limits_allow_one_batch(
    position: int, voting: tuple[int, ...] | None, votes: list[VoteKind]
) -> None:
    node = make_non_leader(1)
    node.lanes.limits = LaneLimits((1,) * 4, voting)
    cut = (Tip(position, b"\x01" * 32), *ROOT.cut[1:])
    node.core.on_proposal(leader_of(1), propose(make_header(1, cut=cut)), at(1))
    assert [kind for kind, _, _ in node.drain_votes()] == votes
    assert node.core.output.evidence.drain() == []


def test_V7_early_proposal_is_notarized_on_the_next_event_after_a_wall_clock_jump() -> None:
    node = make_non_leader()
    early = replace(FIRST, time_ms=ROOT.time_ms + 60_000)
    node.core.on_proposal(leader_of(1), propose(early), at(1))
    assert node.drain_votes() == []
    assert node.core.is_due(at(1))
    jumped = Instant(2, ROOT.time_ms + 60_000)
    peer = next(index for index in range(4) if index not in (node.index, leader_of(1)))
    assert node.core.on_vote(peer, sign_vote(peer, NOTARIZE, 1, CONFLICTING.digest), jumped)
    assert node.drain_votes() == [(NOTARIZE, 1, early.digest)]


def test_V11_early_nullify_from_the_leader_is_followed_on_entry() -> None:
    node = make_non_leader()
    leader = leader_of(2)
    node.core.on_vote(leader, sign_vote(leader, NULLIFY, 2), at(1))
    node.drain()
    node.core.on_certificate(certify(NULLIFY, 1), at(2))
    assert node.drain_votes() == [(NULLIFY, 2, bytes(32))]


def test_V12_no_finalize_vote_follows_a_nullify_vote_even_in_a_hello() -> None:
    node = make_non_leader()
    node.core.on_timer(at(10_000))
    node.core.on_certificate(certify(NOTARIZE, 1, FIRST.digest), at(10_001))
    node.core.on_timer(at(60_000))
    votes = [*node.drain_votes(), *((v.kind, v.view, v.digest) for v in node.core.get_hello_votes())]
    assert (FINALIZE, 1, FIRST.digest) not in votes


def random_inputs(rng: random.Random, node: ConsensusHarness) -> Iterator[None]:
    """Feed the node one random event per iteration, and check that no timer stays due after it has fired."""
    headers = {view: make_header(view, time_ms=ROOT.time_ms + rng.randrange(1, 900)) for view in range(1, 6)}
    now = 0
    while True:
        now += rng.choice((0, 1, 7, 50, 300))
        view = rng.randrange(1, 6)
        peer = rng.choice(node.others)
        digest = headers[view].digest
        kind = rng.choice(list(VoteKind))
        try:
            match rng.randrange(5):
                case 0:
                    node.core.on_vote(
                        peer, sign_vote(peer, kind, view, bytes(32) if kind is NULLIFY else digest), at(now)
                    )
                case 1:
                    node.core.on_proposal(leader_of(view), propose(headers[view], certify(NULLIFY, view - 1)), at(now))
                case 2:
                    kind = rng.choice((NOTARIZE, NULLIFY))
                    node.core.on_certificate(certify(kind, view, bytes(32) if kind is NULLIFY else digest), at(now))
                case 3:
                    node.core.on_disconnected(peer)
                case _:
                    now = max(now, node.core.get_timer() or now)
                    node.core.on_timer(at(now))
        except PeerError:
            node.core.recheck(at(now))
        timer = node.core.get_timer()
        if timer is not None and timer <= now:
            node.core.on_timer(at(now))
        timer = node.core.get_timer()
        assert timer is None or timer > now, f"timer {timer} is not after {now}"
        yield


@pytest.mark.parametrize("seed", range(25))
def test_timers_always_advance_under_random_inputs(seed: int) -> None:
    inputs = random_inputs(random.Random(seed), make_non_leader())
    for _ in range(60):
        next(inputs)


@pytest.mark.parametrize("seed", range(25))
def test_V11_V12_random_inputs_never_cause_an_equivocation(seed: int) -> None:
    node = make_non_leader()
    inputs = random_inputs(random.Random(1_000 + seed), node)
    signed: list[tuple[RecordKind, int, bytes]] = []
    for _ in range(60):
        next(inputs)
        signed.extend(
            (e.record.kind, e.record.number, e.record.digest) for e in node.drain() if isinstance(e, PersistVote)
        )
    once = [(kind, view) for kind, view, _ in signed]
    assert len(once) == len(set(once))
    views = {view for kind, view in once if kind is RecordKind.NULLIFY}
    assert not views & {view for kind, view in once if kind is RecordKind.FINALIZE}
