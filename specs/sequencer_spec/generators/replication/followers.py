"""Cases for a full node: block sync, state sync and the fetching of epoch changes (R2, E6, E13)."""

from __future__ import annotations

from dataclasses import replace
from hashlib import sha256
from typing import Any

from sequencer_spec.encoding import encode
from sequencer_spec.generators.case import to_hex
from sequencer_spec.generators.inbox import certify, deposit
from sequencer_spec.generators.replication.network import STAKE_UNIT, Network
from sequencer_spec.generators.replication.scenario import (
    ALL,
    NO_OFFER,
    Rows,
    Scenario,
    prove_by_last,
    start_follower,
)
from sequencer_spec.generators.samples import ALICE, BOB, fill, make_leg
from sequencer_spec.hashing import ZERO_DIGEST
from sequencer_spec.peer_messages import (
    EpochChanges,
    GetEpochChanges,
    GetStateNodes,
    SnapshotChunk,
    SnapshotManifest,
    SnapshotOffer,
    StateNodes,
)
from sequencer_spec.replication.state_sync import read_tree
from sequencer_spec.snapshots import Snapshot
from sequencer_spec.state_tree import list_preimages
from sequencer_spec.types.block import FinalizedBlock
from sequencer_spec.types.bundle import Operation
from sequencer_spec.types.genesis import Rollup, RollupKind
from sequencer_spec.types.inbox import InboxBody
from sequencer_spec.types.vote import Certificate, VoteKind

FOLLOW = "p2p#requesting-blocks"
POSITIONS = ("first", "middle", "last")


def list_rows() -> Rows:
    """Yield the cases."""
    for group in (
        _verify_blocks,
        _choose_sources,
        _verify_snapshots,
        _fetch_large_states,
        _cross_epochs,
        _fetch_changes,
        _trust,
    ):
        yield from group()


def _offer(s: Scenario, manifest: SnapshotManifest, *providers: int) -> Scenario:
    """Let the providers offer a snapshot, after the other peers have offered none."""
    s.receive([peer for peer in ALL if peer not in providers], NO_OFFER)
    return s.receive(providers, SnapshotOffer(1, manifest.header.height, manifest))


def _forge(certificate: Any) -> Any:
    return replace(certificate, signatures=(*certificate.signatures[:-1], certificate.signatures[0]))


def _make_run(n: Network, fault: str = "", position: int = 0) -> list[FinalizedBlock]:
    """Return three blocks with two batches each. A quorum has finalized the last, whatever the fault."""
    parent = n.genesis.header
    blocks = []
    for index in range(3):
        own = fault if index == position else ""
        first = n.make_batch(parent, [b"a"], **({"position": 9} if own == "a batch of another position" else {}))
        second = n.make_batch(parent, [], position=parent.cut[0].position + 2, parent=first.digest)
        changes: dict[str, Any] = {
            "another parent": {"parent_digest": fill(9)},
            "a lane too many": {"cut": (*parent.cut, parent.cut[1])},
            "a skipped height": {"height": parent.height + 2},
        }
        block = n.make_block(parent, first, second, **changes.get(own, {}))
        batches = {
            "a batch with a forged signature": (replace(first, signature=second.signature), second),
            "a batch with an altered payload": (replace(first, payload=encode([b"b"])), second),
            "a batch that its successor does not name": (n.make_batch(parent, [b"b"]), second),
            "a batch that its cut does not name": (first, n.make_batch(parent, [], position=second.header.position)),
            "a missing batch": (second,),
            "a batch too many": (first, second, n.make_batch(block.header, [])),
        }
        blocks.append(replace(block, batches=batches.get(own, block.batches)))
        parent = block.header
    return prove_by_last(blocks)


def _verify_blocks() -> Rows:
    n = Network()
    blocks = prove_by_last([n.extend(n.make_item(sequence=number)) for number in range(3)])
    s = start_follower(n).expect("sync_request 1 to 0").respond(0, *blocks, commitment=n.certify_height(3))
    s.expect(height=3, alarm=None).expect_after(10, "sync_request 4 to 0")
    yield "One finalization proves three blocks, which the node executes", f"R2.2 R2.4 {FOLLOW}.5", s

    for height in (1, 3):
        s = (
            start_follower(n)
            .respond(0, *blocks, commitment=n.certify_height(height, exec_root=fill(9)))
            .expect(alarm=True)
        )
        yield f"A certificate for another result of block {height} raises the alarm", f"R2.4 {FOLLOW}.5 {FOLLOW}.6", s

    def reject(*blocks: FinalizedBlock) -> Scenario:
        return start_follower(n).respond(0, *blocks).expect(banned=[0], height=0).wait(10).expect("sync_request 1 to 1")

    for fault, rule, positions in (
        ("another parent", "R2.1", (0, 1, 2)),
        ("a skipped height", "R2.1", (1, 2)),
        ("a batch with a forged signature", "R2.3", (0, 1, 2)),
        ("a batch with an altered payload", "R2.3", (0, 1, 2)),
        ("a batch that its successor does not name", "R2.3", (1,)),
        ("a batch that its cut does not name", "R2.3", (0, 1, 2)),
        ("a batch of another position", "R2.3", (1,)),
        ("a lane too many", "R2.1", (2,)),
        ("a missing batch", "R2.3", (0, 2)),
        ("a batch too many", "R2.3", (2,)),
    ):
        for position in positions:
            name = f"A response whose {POSITIONS[position]} block has {fault} bans its sender"
            yield name, f"{rule} R2.5 {FOLLOW}.4", reject(*_make_run(n, fault, position))

    first, second, last = _make_run(n)
    second = replace(second, finalization=n.finalize(second.header))
    other_view = VoteKind.FINALIZE, 0, last.header.view + 1, last.header.digest
    for fault, certificate in (
        ("no finalization", None),
        ("only a notarization", n.finalize(last.header, kind=VoteKind.NOTARIZE)),
        ("the finalization of another block", n.finalize(replace(last.header, time_ms=1))),
        ("a finalization in another view", Certificate(*other_view, *n.sign_quorum(*other_view))),
        ("a finalization by two of four", n.finalize(last.header, (0, 1))),
        ("a finalization with a forged signature", _forge(last.finalization)),
    ):
        s = reject(first, second, replace(last, finalization=certificate))
        yield f"A response whose last block has {fault} bans its sender", f"R2.2 R2.5 {FOLLOW}.4", s

    s = start_follower(n).respond(0, second, last).expect(height=0).wait(10).expect("sync_request 1 to 1")
    s.respond(1, first, second, last).expect(height=3)
    yield "A response that starts above the requested height is discarded without a ban", "R2", s

    n = Network(has_l1=True)
    body = InboxBody(0, 0, ZERO_DIGEST, (deposit(1, BOB, 5),), ())
    s = start_follower(n).respond(0, n.extend(certify(n.genesis.hash, body, ("v0", "v1", "v2")))).expect(height=1)
    assert n.ledger.inbox[0] == 1
    yield "A block with a deposit is executed without the L1", "B4.11", s


def _choose_sources() -> Rows:
    n = Network()
    s = start_follower(n).expect_after(1_000, "sync_request 1 to 1").expect_after(1_000, "sync_request 1 to 1 2")
    s.respond(1).expect_after(10, "sync_request 1 to 2")
    s.wait(10).step(disconnect=2).expect("sync_request 1 to 3")
    yield "Silence, an empty response and a disconnection each switch to the next validator", f"{FOLLOW}.2", s

    first, second, third = n.grow(3)
    s = start_follower(n).expect_after(1_000, "sync_request 1 to 1").respond(1, first).expect("sync_request 2 to 1")
    s.wait(10).respond(0, first).expect().respond(1, second).expect("sync_request 3 to 1")
    yield "A validator that supplies a block before the source becomes the source", f"{FOLLOW}.2", s

    s = start_follower(n).expect_after(1_000, "sync_request 1 to 1").respond(0, first).expect("sync_request 2 to 0")
    s.wait(10).respond(1, first).expect().respond(0, second).expect("sync_request 3 to 0")
    yield "A source that supplies a block first remains the source", f"{FOLLOW}.2", s

    s = start_follower(n).expect_after(1_000, "sync_request 1 to 1").respond(0, first).expect("sync_request 2 to 0")
    s.wait(10).respond(1, first, second, third).expect("sync_request 4 to 1")
    yield "A source that answers at once, but supplies fewer blocks than another, is left", f"{FOLLOW}.2", s

    n.grow(3)
    data = encode(n.ledger.take_snapshot())
    s = start_follower(n, "sync_request get_snapshot get_snapshot_chunk").wait(1_000)
    s.respond(0, oldest=5).expect("sync_request 1 to 1").respond(1, oldest=5).expect("get_snapshot to 0 1 2 3")
    _offer(s, n.make_manifest(data, 6), 1).expect("get_snapshot_chunk 6 0 to 1").wait(10).expect()
    s.receive(1, SnapshotChunk(6, 0, data)).expect("sync_request 7 to 2", height=6)
    yield "If the next block is pruned, the node installs a snapshot and requests the blocks above", f"{FOLLOW}.1", s


def _verify_snapshots() -> Rows:
    n = Network(retain_heights=2)
    n.extend(n.make_item())
    n.extend(n.make_item(sequence=1))
    snapshot = n.ledger.take_snapshot()
    n.grow(3)
    data = encode(snapshot)
    manifest = n.make_manifest(data, 2)

    def download(data: bytes, offered: bytes, *providers: int) -> Scenario:
        s = _offer(Scenario(n, "get_snapshot_chunk"), n.make_manifest(offered, 2), *providers)
        return s.expect("get_snapshot_chunk 2 0 to 1").receive(1, SnapshotChunk(2, 0, data))

    yield (
        "A snapshot that matches a certified commitment is installed",
        "R2.6 R2.7",
        download(data, data, 1).expect(height=2),
    )

    chain = manifest.chain
    invalid = {
        "another header": replace(manifest, header=replace(manifest.header, time_ms=1)),
        "a certificate by two of four": n.make_manifest(data, 2, (0, 1)),
        "a forged signature": replace(manifest, chain=replace(chain, certificate=_forge(chain.certificate))),
        "a certificate for another block": replace(manifest, chain=replace(chain, commitments=chain.commitments[:3])),
    }
    for index, position in enumerate(POSITIONS):
        commitments = list(chain.commitments)
        for below in range(index, -1, -1):  # Only the link above `index` breaks.
            commitments[below] = replace(commitments[below], exec_root=fill(9))
        for above in range(1, index + 1):
            commitments[above] = replace(commitments[above], parent=commitments[above - 1].digest)
        invalid[f"a broken {position} link"] = replace(manifest, chain=replace(chain, commitments=tuple(commitments)))
    for fault, faulty in invalid.items():
        s = _offer(Scenario(n, "get_snapshot_chunk"), faulty, 1).expect(banned=[1])
        yield f"A manifest with {fault} bans its sender before any chunk is requested", "R2.6", s

    def alter_state(index: int) -> Snapshot:
        namespaces = list(snapshot.namespaces)
        state = snapshot.namespaces[index].state
        assert isinstance(state, tuple)
        entries = tuple((key, 10**6 if ALICE.hex() in key and type(value) is int else value) for key, value in state[0])
        namespaces[index] = replace(namespaces[index], state=(entries,))
        return replace(snapshot, namespaces=tuple(namespaces))

    genesis, parent, newest = snapshot.decided
    system, rollup = snapshot.namespaces
    assert isinstance(system.state, tuple)
    reordered = replace(system, state=(tuple(sorted(system.state[0])),))
    for fault, altered in (
        ("an altered system state", alter_state(0)),
        ("entries that are not in tree order", replace(snapshot, namespaces=(reordered, rollup))),
        ("a history that omits its last block", replace(snapshot, decided=(genesis, parent))),
        ("an altered balance on a rollup", alter_state(1)),
        ("no outcome in its last block", replace(snapshot, decided=(genesis, parent, (newest[0], ())))),
        ("no outcome in an earlier block", replace(snapshot, decided=(genesis, (parent[0], ()), newest))),
        (
            "an altered old commitment",
            replace(snapshot, decided=((replace(genesis[0], time_ms=1), ()), parent, newest)),
        ),
    ):
        s = download(encode(altered), encode(altered), 1, 3).expect(banned=[1, 3], height=0)
        s.forbid("R2.8", height=2)
        yield f"A snapshot with {fault} bans all of its providers", "R2.7 R2.8 messages#snapshotmanifest.1", s

    s = download(encode(alter_state(1)), data, 1).expect(banned=[1], height=0)
    yield "A chunk that differs from the manifest bans its sender", "R2", s


def _fetch_large_states() -> Rows:
    sparse = Rollup(2, "sparse", "key_value", RollupKind.EMBEDDED, tuple((f"kv/{index}", 1) for index in range(10, 27)))
    n = Network(rollups=[sparse], retain_heights=2)
    n.extend(n.make_item())
    n.grow(1)
    snapshot = n.ledger.take_snapshot()
    n.grow(3)
    roots = tuple(replace(stored, state=stored.entry.state_root) for stored in snapshot.namespaces)
    preimages = {
        sha256(preimage).digest(): preimage for state in snapshot.states.values() for preimage in list_preimages(state)
    }
    received = dict[bytes, bytes]()
    responses = []
    for root in roots:
        while missing := read_tree(received, b"", root.entry.state_root, {}):
            nodes = {digest: preimages[digest] for _, digest in missing}
            request = GetStateNodes(2, root.namespace, tuple(missing))
            responses.append(StateNodes(sha256(encode(request)).digest(), tuple(nodes.values())))
            received |= nodes

    def download(offered: Snapshot, *responses: StateNodes, max_inline_bytes: int = 0) -> Scenario:
        s = Scenario(n, "get_state_nodes", max_inline_bytes=max_inline_bytes)
        _offer(s, n.make_manifest(encode(offered), 2), 1).receive(1, SnapshotChunk(2, 0, encode(offered)))
        for response in responses:
            s.receive(1, response)
        return s

    large = replace(snapshot, namespaces=roots)
    *others, last = responses
    yield (
        "A snapshot is installed once its large states have arrived",
        "R2.12",
        download(large, *responses).expect(height=2),
    )
    for fault, wrong in ("an altered", (*last.preimages[:-1], b"node")), ("an additional", (*last.preimages, b"node")):
        s = download(large, *others, replace(last, preimages=wrong)).expect(banned=[1], height=0)
        yield f"A response with {fault} node bans its sender", "R2.11", s
    s = download(large, *others, responses[0]).expect(height=0).forbid("R2.12", height=2)
    s.receive(1, last).expect(height=2)
    yield "A response to an earlier request for nodes is ignored", "R2.12", s
    s = download(large).receive(2, responses[0]).receive(1, SnapshotChunk(2, 0, b"x")).expect()
    s.receive(1, replace(responses[0], preimages=())).expect().receive(1, responses[0])
    yield "Only the provider that was asked counts, and none that has responded without nodes", "R2.12", s.expect()
    data = encode(large)
    for count in (1, len(responses) - 1):
        s = Scenario(n, "get_state_nodes", max_inline_bytes=0)
        for part in (responses[:count], responses[count:]):
            _offer(s.step(restart=True), n.make_manifest(data, 2), 1).receive(1, part[0]).receive(
                1, SnapshotChunk(2, 0, data), wait=5
            )
            for response in part:
                s.receive(1, response, wait=5)
        yield f"A download resumes after a restart that follows response {count}", "R2.12", s.wait(5).expect(height=2)
    yield "A snapshot with the entries of a large state bans its providers", "R2", download(snapshot).expect(banned=[1])
    s = download(replace(snapshot, namespaces=(snapshot.namespaces[0], *roots[1:])), max_inline_bytes=1 << 20)
    yield "A snapshot with only the root of a small state bans its providers", "R2", s.expect(banned=[1])

    manifest = n.make_manifest(data, 2)
    chunk = SnapshotChunk(2, 0, data)
    s = _offer(Scenario(n, "get_state_nodes", max_inline_bytes=0), manifest, 1, 2)
    s.receive(1, replace(chunk, data=b"x")).step(connect=1).receive(2, chunk).expect("get_state_nodes 0 1 to 2")
    yield "An excluded provider that reconnects is not asked for nodes", "R2", s

    s = _offer(Scenario(n, "sync_request", max_inline_bytes=0), manifest, 1).wait(1_500).receive(1, chunk)
    s.expect_after(500, "sync_request 1 to 0").receive(1, replace(responses[0], preimages=()))
    s.step(wait=1_000).hello((0, 1), finalized_height=5).step(disconnect=0).step(connect=0)
    _offer(s, manifest, 1).expect_after(2_000, "sync_request 1 *")
    yield "Chunks and nodes together pause block sync for 2 s in each round", "R2", s


def _cross_epochs() -> Rows:
    n = Network(epoch_ms=2_000)
    first, closing, following = n.grow(3)
    unproven = prove_by_last([first, closing, closing])[:2]

    s = start_follower(n).respond(0, *unproven, epoch_change=n.end_epoch(0)).expect(height=2, epoch=1).wait(10)
    yield (
        "An epoch change replaces the finalization of the closing block",
        "E6.10 R2.2",
        s.respond(0, following).expect(height=3),
    )
    for fault, change in (
        ("by two of four", n.end_epoch(0, (0, 1))),
        ("of another block", n.end_epoch(0, block_digest=fill(9))),
    ):
        s = start_follower(n).respond(0, *unproven, epoch_change=change).expect(banned=[0], height=0)
        yield f"An epoch change {fault} does not replace a finalization", "E6.10 R2.2", s

    for subject, block in (("a suffix block", n.make_block(closing.header)), ("the next epoch", following)):
        s = start_follower(n).respond(0, first, closing, block).expect(banned=[0], height=0)
        yield f"A response that continues with {subject} bans its sender", "E6.9", s

    s = start_follower(n, "get_epoch_changes").respond(0, first, closing).expect("get_epoch_changes 0 to 0", epoch=0)
    s.expect_after(500, "get_epoch_changes 0 to 1").receive(1, EpochChanges((n.end_epoch(0),))).expect(epoch=1)
    yield (
        "After the closing block, the node asks for the epoch change until it has it",
        "E6.5 E5.10",
        s.wait(900).expect(),
    )

    s = start_follower(n).receive(0, EpochChanges((n.end_epoch(0),))).expect(changes=1, epoch=0)
    s.respond(0, first).expect(epoch=0).wait(10).respond(0, closing).expect(epoch=1)
    yield "An epoch change does not end the epoch before the closing block is executed", "E5.10", s

    s = start_follower(n).respond(0, first, closing).receive(0, EpochChanges((n.end_epoch(0, exec_root=fill(9)),)))
    yield "An epoch change with another commitment raises the alarm", "E5.10", s.expect(alarm=True, epoch=0)


def _fetch_changes() -> Rows:
    n = Network(epoch_ms=2_000, retain_heights=2)
    unbond = Operation("unbond", (STAKE_UNIT,))
    n.extend(*(n.make_item(make_leg(0, unbond, signer=owner), payer=owner) for owner in (ALICE, BOB)))
    n.grow(4)
    assert sorted(validator.power for validator in n.ledger.get_committee(2).validators) == [1, 1, 2, 2]
    data = encode(n.ledger.take_snapshot())
    changes = (n.end_epoch(0), n.end_epoch(1))
    manifest = n.make_manifest(data, 5, (0, 2, 3))

    def offer(manifest: SnapshotManifest, *providers: int) -> Scenario:
        s = _offer(Scenario(n, "get_epoch_changes get_snapshot_chunk epoch_changes"), manifest, *providers)
        return s.expect(f"get_epoch_changes 0 to {providers[0]}")

    s = offer(manifest, 1, 3).expect_after(500, "get_epoch_changes 0 to 3")
    s.receive(3, EpochChanges(changes[:1])).expect("get_epoch_changes 1 to 1")
    s.receive(1, EpochChanges(changes[1:])).expect("get_snapshot_chunk 5 0 to 1")
    s.receive(1, SnapshotChunk(5, 0, data)).expect(height=5, epoch=2)
    s.receive(0, GetEpochChanges(0)).expect("epoch_changes 0 1 to 0")
    yield "An offer of a later epoch waits for its committee, and the changes outlast the blocks", "E6.4 E6.7 E6.11", s

    s = offer(n.make_manifest(data, 5), 1).receive(1, EpochChanges(changes)).expect(banned=[1], changes=2)
    yield "An offer whose signers were a quorum only in earlier epochs bans its sender", "E6.11", s

    for position in (0, 1):
        forged = list(changes)
        forged[position] = n.end_epoch(position, (0, 1))
        s = offer(manifest, 1, 3).receive(1, EpochChanges(tuple(forged)))
        s.expect(f"get_epoch_changes {position} to 3", banned=[1], changes=position)
        yield f"An invalid end of epoch {position} bans its sender after the earlier ones are stored", "E6.6", s

    s = offer(manifest, 1).receive(1, EpochChanges(changes[1:])).expect(changes=0)
    yield "An epoch change that skips an epoch is not stored", "E6.6", s


def _trust() -> Rows:
    """Epoch 0 is trusted until 4,000 ms, and epoch 1 until 6,000 ms."""
    n = Network(epoch_ms=2_000, unbonding_ms=3_000, retain_heights=1, has_open_staking=True)
    n.grow(1)
    old = encode(n.ledger.take_snapshot())
    n.grow(2)
    new = encode(n.ledger.take_snapshot())
    n.grow(1)
    changes = (n.end_epoch(0), n.end_epoch(1))
    trusts = [{"epoch": epoch, "digest": to_hex(change.commitment.digest)} for epoch, change in enumerate(changes)]

    s = Scenario(n, "get_epoch_changes", trust=trusts[0]).expect("get_epoch_changes 0 to 0")
    s.receive(0, EpochChanges((n.end_epoch(0, exec_root=fill(9)),)))
    s.expect("get_epoch_changes 0 to 1", banned=[0], changes=0).receive(1, EpochChanges(changes[:1])).expect(changes=1)
    yield "A validly signed epoch change that contradicts the trusted epoch bans its sender", "E13.1", s

    s = Scenario(n, "sync_request get_snapshot", trust=trusts[1]).expect().wait(1_100).expect()
    s.receive(2, EpochChanges(changes[:1])).expect(changes=1).wait(1_100).expect()
    s.forbid("E13.2", sent={"sync_request *": "*"}).forbid("E13.2", sent={"get_snapshot": "*"})
    s.receive(2, EpochChanges(changes[1:])).expect("get_snapshot to 0 1 2 3").receive(ALL, NO_OFFER)
    yield "Nothing is requested before the end of the trusted epoch", "E13.2", s.expect("sync_request 1 to 0")

    for subject, start_ms, trust, height, is_installed in (
        ("that the genesis committee still vouches for", 3_999, None, 1, True),
        ("after the trusting period of the genesis committee", 4_000, None, 1, False),
        ("of a recent epoch without a trusted epoch", 5_000, None, 3, False),
        ("of the epoch after the trusted one", 5_999, trusts[0], 3, True),
        ("of the expired trusted epoch itself", 5_000, trusts[0], 1, False),
        ("after the trusting period of the trusted epoch's successor", 6_000, trusts[0], 3, False),
    ):
        s = Scenario(n, "", start_ms=start_ms, trust=trust)
        data = old if height == 1 else new
        _offer(s.receive(0, EpochChanges(changes[:1])), n.make_manifest(data, height), 1)
        s.receive(1, SnapshotChunk(height, 0, data)).expect(height=height * is_installed).is_negative = not is_installed
        yield f"A snapshot {subject} is {'installed' if is_installed else 'ignored'}", "E13.3", s

    s = Scenario(n, "sync_request", start_ms=4_000).expect().receive(0, EpochChanges(changes[:1])).wait(1_100)
    s.forbid("E13.4", sent={"sync_request *": "*"})
    yield "No block is requested after the trusting period of the genesis committee", "E13.4", s.expect()

    s = Scenario(n, "sync_request", start_ms=4_000, trust=trusts[0]).receive(0, EpochChanges(changes[:1]))
    s.receive(ALL, NO_OFFER).expect("sync_request 1 to 0")
    yield "Old blocks are requested once a recent epoch is trusted", "E13.4", s
    s = _offer(Scenario(n, "get_snapshot_chunk", start_ms=3_999).wait(1), n.make_manifest(old, 1), 3)
    yield "An offer is ignored if the trusting period has ended since its request", "E13.3", s.expect()

    s = Scenario(Network(epoch_ms=2_000, unbonding_ms=3_000), "sync_request", start_ms=4_000).receive(ALL, NO_OFFER)
    yield "With closed staking, blocks are requested at any age", "E13.4", s.expect("sync_request 1 to 0")

    n = Network(epoch_ms=2_000, unbonding_ms=3_000, has_open_staking=True)
    blocks = n.grow(4)
    s = start_follower(n).respond(0, blocks[0]).receive(0, EpochChanges((n.end_epoch(0),)))
    for peer in ALL:
        s.step(disconnect=peer)
    s.wait(7_000)
    s.step(connect=1).expect("sync_request 2 to 1", height=1)
    s.receive(1, EpochChanges((n.end_epoch(1),))).step(disconnect=1).wait(5_000)
    s.step(connect=2).expect()
    yield "A node with blocks resumes after the trusting period, unless as many epochs have passed", "E13.4", s
