"""Replacing the peers of a running network."""

from dataclasses import replace

from p2p.network import FollowerUp, PeerDown, PeerUp
from tests.support.p2p_cluster import create_remote, get_peer, make_config, run_cluster, run_node
from tests.support.waiting import wait_until


async def test_E6_added_peer_connects_and_removed_peer_disconnects_while_the_other_connections_survive() -> None:
    async with run_cluster(3) as (first, second, _), run_node(make_config(3, 4, {})) as added:
        await wait_until(lambda: first.open_peers == {"node1", "node2"})
        kept = {each for host in first.network._hosts.values() for each in host.connections}
        kept = {each for each in kept if each.peer_id in create_remote(1, {}).peer_ids.values()}
        first.network.set_peers((create_remote(1, {}), create_remote(3, added.network.get_listen_addresses())))
        assert await first.wait_for(lambda log: PeerUp("node3") in log) == [PeerDown("node2"), PeerUp("node3")]
        assert first.network.send("node1", "votes", b"kept")
        assert await second.wait_for_messages(1) == [b"kept"]
        assert [each.is_closed for each in kept] == [False] * 3
        assert not first.network.send("node2", "votes", b"removed")


async def test_E6d_validator_that_is_refused_by_the_mesh_is_served_on_the_open_stream() -> None:
    async with run_cluster(2) as (stale, ahead):
        ahead.network.set_peers(())
        await stale.wait_for_event(PeerDown("node1"))
        await ahead.wait_for_event(FollowerUp(get_peer(0, "open").peer_id))
        await wait_until(lambda: stale.network.send("node1", "open", b"request"))
        assert await ahead.wait_for_messages(1) == [b"request"]
        await ahead.wait_for_count("votes_untrusted_rejected")


async def test_E6d_node_that_leaves_the_mesh_keeps_its_open_connection() -> None:
    async with run_cluster(2) as (leaver, other):
        await wait_until(lambda: leaver.open_peers)
        (connection,) = leaver.network._hosts["open"].connections
        leaver.network.set_peers((replace(create_remote(1, {}), votes=None, data=None),))
        await other.wait_for_event(PeerDown("node0"))
        assert leaver.network.send("node1", "open", b"request")
        assert await other.wait_for_messages(1) == [b"request"]
        assert not connection.is_closed
