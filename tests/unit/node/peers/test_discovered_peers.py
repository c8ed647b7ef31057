"""The choice of the peers that a node follows while it is cut off (F9)."""

from sequencer.node.peers.discovery import RELEASE_SECONDS, REVIEW_SECONDS, TRIAL_SECONDS, DiscoveredPeers


def update(
    peers: DiscoveredPeers, now: float, progress: int = 0, connected: str = "abcde", is_cut_off: bool = True
) -> str:
    """Return the chosen peers. Each letter is the name of one."""
    peers.update(
        now,
        is_needed=is_cut_off,
        is_cut_off=is_cut_off,
        progress=progress,
        connected=connected,
        list_candidates=lambda: "abcde",
    )
    return "".join(peers.names)


def test_F9_node_without_progress_keeps_only_the_peer_with_the_highest_block() -> None:
    peers = DiscoveredPeers()
    assert update(peers, 0) == "abc"
    peers.on_block("a", 1)
    peers.on_block("b", 2)
    assert update(peers, TRIAL_SECONDS) == "bde"


def test_F9_trickle_of_data_does_not_stop_the_search() -> None:
    peers = DiscoveredPeers()
    assert update(peers, 0) == update(peers, TRIAL_SECONDS, progress=1) == "abc"
    assert update(peers, REVIEW_SECONDS, progress=2) == "abd"


def test_F9_peers_that_supply_blocks_are_replaced_while_gossip_is_blocked() -> None:
    peers = DiscoveredPeers()
    for now in (0, TRIAL_SECONDS):
        peers.update(
            now,
            is_needed=False,
            is_cut_off=False,
            is_gossip_blocked=True,
            progress=int(now),
            connected="abcde",
            list_candidates=lambda: "abcde",
        )
        for height, name in enumerate("abc", start=1):
            peers.on_block(name, height)
    assert peers.names == ("c", "d", "e")


def test_F9_unreachable_peer_is_replaced_and_all_are_released_once_they_are_not_needed() -> None:
    peers = DiscoveredPeers()
    update(peers, 0)
    assert update(peers, TRIAL_SECONDS, progress=1, connected="bc") == "bcd"
    assert update(peers, TRIAL_SECONDS + RELEASE_SECONDS, is_cut_off=False) == ""
