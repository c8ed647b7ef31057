"""The degrees, backoffs and offers of a topic's mesh. The random choices cannot change an outcome here."""

from collections.abc import Collection

import pytest

from p2p.gossip_mesh import (
    BACKOFF_SECONDS,
    BACKOFF_SLACK_SECONDS,
    DEGREE,
    HIGH_DEGREE,
    KNOWN_DEGREE,
    LOW_DEGREE,
    MAX_OFFERED_IDS,
    Mesh,
)


def make_mesh(subscribers: int, members: int, known: Collection[int] = ()) -> Mesh[int]:
    mesh: Mesh[int] = Mesh(known.__contains__)
    mesh.subscribers = list(range(subscribers))
    mesh.members = set(range(members))
    return mesh


def test_new_subscribers_are_grafted_until_the_mesh_has_its_low_degree() -> None:
    mesh = make_mesh(0, 0)
    assert [peer for peer in range(20) if mesh.add_subscriber(peer, 0)] == list(range(LOW_DEGREE))


@pytest.mark.parametrize(
    ("before", "after"),
    [(0, DEGREE), (LOW_DEGREE - 1, DEGREE), (LOW_DEGREE,) * 2, (HIGH_DEGREE,) * 2, (HIGH_DEGREE + 1, DEGREE)],
)
def test_mesh_changes_only_outside_its_degrees(before: int, after: int) -> None:
    mesh = make_mesh(20, before)
    grafted, pruned = mesh.balance(0)
    assert mesh.members == set(range(before)).union(grafted).difference(pruned)
    assert (len(mesh.members), len(grafted) + len(pruned)) == (after, abs(after - before))


def test_known_peers_keep_their_places_among_many_others() -> None:
    mesh = make_mesh(1_000, 1_000, known=range(KNOWN_DEGREE))
    mesh.balance(0)
    assert (len(mesh.members), mesh.members.issuperset(range(KNOWN_DEGREE))) == (DEGREE, True)


def test_known_peers_are_grafted_into_a_mesh_that_has_too_few_of_them() -> None:
    mesh = make_mesh(20, DEGREE, known=range(15, 20))
    grafted, _ = mesh.balance(0)
    assert [peer >= 15 for peer in grafted] == [True] * KNOWN_DEGREE
    assert mesh.balance(1) == ([], [])


def test_pruned_peer_is_grafted_only_after_the_backoff_and_its_slack_even_if_it_reconnects() -> None:
    mesh = make_mesh(HIGH_DEGREE + 1, HIGH_DEGREE + 1)
    _, pruned = mesh.balance(0)
    for peer in (*mesh.members, pruned[0]):
        mesh.remove(peer)
    assert not mesh.add_subscriber(pruned[0], BACKOFF_SECONDS)
    assert mesh.balance(BACKOFF_SECONDS + BACKOFF_SLACK_SECONDS - 1) == ([], [])
    assert sorted(mesh.balance(BACKOFF_SECONDS + BACKOFF_SLACK_SECONDS)[0]) == sorted(pruned)


def test_full_mesh_accepts_the_graft_only_of_a_member_or_a_known_peer() -> None:
    mesh = make_mesh(20, HIGH_DEGREE - 1, known=[19])
    assert [mesh.accept_graft(peer, 0) for peer in (17, 18, 0, 19)] == [True, False, True, True]


def test_early_graft_extends_the_backoff() -> None:
    mesh = make_mesh(1, 1)
    mesh.prune(0, 0)
    times = (BACKOFF_SECONDS - 1, BACKOFF_SECONDS, 2 * BACKOFF_SECONDS)
    assert [mesh.accept_graft(0, now) for now in times] == [False, False, True]


def test_offers_are_taken_once_and_keep_the_newest_ids() -> None:
    mesh = make_mesh(3, 0)
    message_ids = [b"%d" % number for number in range(MAX_OFFERED_IDS + 1)]
    mesh.offer(0, message_ids)
    mesh.offer(1, message_ids)
    mesh.offer(2, [])
    mesh.remove(1)
    assert mesh.offer_count == MAX_OFFERED_IDS
    assert {peer: list(offered) for peer, offered in mesh.take_offers().items()} == {0: message_ids[1:]}
    assert not mesh.take_offers()
