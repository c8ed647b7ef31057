"""One process of the node under test on a new network, and the steps that several cases take with it."""

import secrets
import sys
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import trio

from p2p.network import LocalHost, NetworkConfig, RemoteHost, RemotePeer
from p2p.protocols import TopicName
from sequencer.node.home.config_file import override
from sequencer.node.home.home import (
    GENESIS_FILE,
    VALIDATOR_HOSTS,
    Home,
    compute_peer_ids,
    get_p2p_addresses,
    write_home,
)
from sequencer.node.peers.gossip import encode_gossip_message
from sequencer.protocol.chain.block import BlockHeader
from sequencer.protocol.chain.commitment import CommitmentCertificate, CommitmentVote
from sequencer.protocol.chain.vote import Vote, VoteKind
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.primitives import Digest, ValidatorIndex
from sequencer.testing.conformance.peer.chain import LEADER, NODE, SPARES, VOTER, ScriptedChain, make_network
from sequencer.testing.conformance.peer.exchange import Exchange, describe
from sequencer.testing.conformance.peer.scripted_peer import NODE_NAME, ScriptedPeer
from sequencer.testing.conformance.results import CaseFailed
from sequencer.testing.devnet.configs import make_configs
from sequencer.testing.devnet.fault_types import NodeFaults
from sequencer.testing.devnet.ports import find_free_addresses
from sequencer.testing.devnet.process import spawn_node, wait_until_listening
from sequencer.testing.devnet.user_node import START_SECONDS, assign_seats

ANY_PORT = "/ip4/127.0.0.1/tcp/0"
REPUBLISH_SECONDS = 0.3
_RUN_USER_NODE = (
    "import os, pathlib, sys; os.setsid(); from sequencer.testing.devnet.user_node import run_user_node; "
    "sys.exit(run_user_node(pathlib.Path(sys.argv[1])))"
)


def require(subject: str, expected: object, actual: object) -> None:
    """Raise `CaseFailed` unless two protocol values are equal."""
    if expected != actual:
        raise CaseFailed(f"wrong {subject}: expected {describe(expected)}, got {describe(actual)}")


class PeerTestSession:
    """Starts the user's program as `devnet --node` does, and connects scripted peers to it."""

    leader: ScriptedPeer
    voter: ScriptedPeer

    def __init__(
        self, nursery: trio.Nursery, directory: Path, command: list[str], view_timeout_ms: int, seconds: float
    ) -> None:
        network = make_network(view_timeout_ms)
        self.chain = ScriptedChain(network)
        self.exchange = Exchange()
        self.spares = iter(SPARES)
        self._nursery = nursery
        self._seconds = seconds
        self._peers: list[ScriptedPeer] = []
        names = [validator.name for validator in network.genesis.validators]
        rpc, *addresses = find_free_addresses(1 + len(names), len(VALIDATOR_HOSTS))
        configs = make_configs(network, dict(zip(names, addresses, strict=True)))
        configs[NODE] = override(configs[NODE], {"rpc.listen": rpc})
        self._homes = [
            Home(directory / config.name, config, keys, network.genesis, network.accounts)
            for config, keys in zip(configs, network.keys, strict=True)
        ]
        home = self._homes[NODE]
        write_home(home.path, home.config, home.keys, home.genesis, home.accounts)
        (directory / GENESIS_FILE).write_bytes(home.genesis.to_bytes())
        assign_seats(self._homes, {names[NODE]: command})
        self.process = spawn_node("the node", home.path, [sys.executable, "-c", _RUN_USER_NODE], NodeFaults())

    async def start(self) -> None:
        """Wait until the node has greeted the leader, or raise `DevnetError` or `CaseFailed`."""
        await wait_until_listening(self.process)
        self._nursery.start_soon(self._report_exit)
        # The node may refuse to sign until a quorum has greeted it (D3b).
        self.voter = await self.connect(self.make_peer(VOTER))
        self.voter.records_received = False
        self.leader = await self.connect(self.make_peer(LEADER))
        await self.leader.wait_for("a Hello (F5)", lambda: self.leader.greeting, START_SECONDS)

    async def _report_exit(self) -> None:
        await self.process.wait()
        self.exchange.violation = "the node has exited"

    def end_case(self) -> None:
        """Stop all peers but the leader and the voter."""
        while len(self._peers) > 2:
            self._peers.pop().scope.cancel()

    async def stop(self) -> None:
        for peer in self._peers:
            peer.scope.cancel()
        self.process.kill()
        with trio.CancelScope(shield=True):
            await self.process.stop()

    def make_peer(
        self, validator: ValidatorIndex | None, *, is_dialed: bool = False, is_advertised: bool = False
    ) -> ScriptedPeer:
        """Return a validator, or a follower for None. Only one side can dial, since simultaneous dials both fail.

        With `is_advertised`, a follower sends the node a peer record.
        """
        node = self._homes[NODE]
        votes, data, public = (
            RemoteHost(compute_peer_ids(node.keys)[role], "" if is_dialed else address.multiaddress)
            for role, address in get_p2p_addresses(node).items()
        )
        advertised = find_free_addresses(1)[0].multiaddress if is_advertised else ""
        host = LocalHost(secrets.token_bytes(32), advertised or ANY_PORT)
        remote = RemotePeer(NODE_NAME, None, None, public)
        config = NetworkConfig(
            name="follower",
            genesis_hash=node.genesis.hash,
            open=host,
            votes=None,
            data=None,
            peers=(remote,),
            advertised_address=advertised,
            silence_seconds=START_SECONDS,
            is_verdict_gossip_enabled=True,
        )
        if validator is not None:
            home = self._homes[validator]
            own = [
                LocalHost(getattr(home.keys, role), address.multiaddress if is_dialed else ANY_PORT)
                for role, address in get_p2p_addresses(home).items()
            ]
            peers = (RemotePeer(NODE_NAME, votes, data, public),)
            config = replace(config, name=home.config.name, votes=own[0], data=own[1], open=own[2], peers=peers)
        return ScriptedPeer(config, self.chain, self.exchange, self._seconds)

    async def connect(self, peer: ScriptedPeer | None = None) -> ScriptedPeer:
        """Connect a peer, by default the next spare validator."""
        new = peer or self.make_peer(next(self.spares))
        self._peers.append(new)
        await self._nursery.start(new.run)
        try:
            await new.wait_for("a connection (p2p#streams)", lambda: new.connections, START_SECONDS)
        except CaseFailed as failure:
            if dial := new.network.get_statistics().dial_errors.get(NODE_NAME):
                raise CaseFailed(f"{failure}; the last dial failed: {dial.description}") from None
            raise
        return new

    def enter_view(self, leader: ValidatorIndex = LEADER) -> None:
        """Take the node to the next view of `leader`."""
        for nullification in self.chain.skip_to(leader):
            self.leader.send(nullification)

    async def expect_vote(self, kind: VoteKind, digest: Digest = ZERO_DIGEST) -> Vote:
        """Require the node's first vote in this view to be this one. A finalize vote may follow a notarize vote."""
        epoch = self.chain.committee.epoch
        view = self.chain.view
        ignored = VoteKind.NOTARIZE if kind is VoteKind.FINALIZE else None
        vote = await self.leader.expect(
            f"a {kind.name} vote in view {view}",
            Vote,
            lambda vote: (vote.epoch, vote.view) == (epoch, view) and vote.kind is not ignored,
        )
        require(f"vote in view {view}", (kind, digest), (vote.kind, vote.digest))
        return vote

    async def propose(self, header: BlockHeader) -> None:
        """Propose a valid block, and wait for the node's vote."""
        self.leader.send(self.chain.make_proposal(header))
        await self.expect_vote(VoteKind.NOTARIZE, header.digest)

    async def finalize(self, header: BlockHeader) -> None:
        """Finalize a proposed block, and wait until the node has executed it."""
        finalization, certificate = self.chain.finalize(header)
        self.leader.send(finalization)
        await self.expect_commitment(certificate)

    async def expect_commitment(self, certificate: CommitmentCertificate) -> None:
        """Require the node to sign a commitment before it has seen the certificate, and then send that."""
        subject = f"commitment vote at height {certificate.height} (E2)"
        vote = await self.leader.expect(
            f"a {subject}", CommitmentVote, lambda message: message.height == certificate.height
        )
        require(subject, (certificate.epoch, certificate.digest), (vote.epoch, vote.digest))
        self.leader.send(certificate)

    async def add_block(self) -> None:
        """Have the node vote for and execute an empty block. It has then processed the earlier messages."""
        self.enter_view()
        await self.propose(header := self.chain.make_header())
        await self.finalize(header)

    async def gossip_until[T](
        self,
        peer: ScriptedPeer,
        make_item: Callable[[], bytes],
        subject: str,
        get: Callable[[list[bytes]], T | None],
        topic: TopicName = "items",
    ) -> T:
        """Publish new items until `get` returns a true result for them. Gossip is lost until its mesh has formed."""
        items: list[bytes] = []
        due = trio.current_time()

        async def publish_if_due() -> None:
            nonlocal due
            if trio.current_time() >= due and peer.network.get_statistics().gossip_peers:
                items.append(make_item())
                await peer.publish(encode_gossip_message(topic, [items[-1]]), topic)
                due = trio.current_time() + REPUBLISH_SECONDS

        return await peer.wait_for(subject, lambda: get(items), before_poll=publish_if_due)
