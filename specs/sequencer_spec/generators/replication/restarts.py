"""Cases for a validator that restarts, gets its key late, changes its index or must stop signing."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from sequencer_spec.consensus.ordering import order_positions
from sequencer_spec.generators.case import to_hex
from sequencer_spec.generators.inbox import certify, checkpoint, deposit, force
from sequencer_spec.generators.replication.members import read_l1, send_shares
from sequencer_spec.generators.replication.network import ME, PEERS, STAKE_UNIT, Network
from sequencer_spec.generators.replication.scenario import (
    ALL,
    NO_OFFER,
    Rows,
    Scenario,
    start_follower,
    start_member,
    strip_batches,
)
from sequencer_spec.generators.samples import BOB, fill, make_leg, sign_digest, to_wire
from sequencer_spec.hashing import ZERO_DIGEST
from sequencer_spec.peer_messages import Batches, EpochChanges, EvidenceMessage, Have, SyncResponse
from sequencer_spec.signatures import SignatureKind, encode_signers
from sequencer_spec.types.block import make_base_header
from sequencer_spec.types.bundle import Operation
from sequencer_spec.types.commitment import CommitmentCertificate
from sequencer_spec.types.committee import make_committee
from sequencer_spec.types.epoch_change import EpochChange
from sequencer_spec.types.inbox import InboxBody


def list_rows() -> Rows:
    """Yield the cases."""
    for group in (
        _replay,
        _confirm_lane,
        _stop_signing,
        _add_keys,
        _change_committee,
        _outlast_members,
        _keep_alarm,
        _observe_forks,
        _stop_at_last_epoch,
        _fetch_from_others,
        _lag_by_many_epochs,
    ):
        yield from group()


def _submit(s: Scenario, item: bytes) -> Scenario:
    return s.step(submit=[to_hex(item)], wait=200)


def _replay() -> Rows:
    for subject, interval in (("its blocks", 1_000), ("a snapshot", 1)):
        n = Network(epoch_ms=2_000, snapshot_interval_heights=interval)
        blocks = [n.extend(n.make_item(sequence=number)) for number in range(4)]
        s = start_member(n, "commitment_vote").finalize(blocks[0]).receive(0, n.certify_height(1)).finalize(blocks[1])
        s.step(restart=True).expect("commitment_vote 2 *").receive(0, n.vote(0, 2)).receive(1, n.vote(1, 2))
        s.step(restart=True, observe=["hello", "details"]).expect("hello 1 2 0 0 *").finalize(blocks[2]).expect_voting(
            True
        )
        s.step(restart=True, observe=["hello", "details"]).expect("hello 1 3 * 1 to *").finalize(blocks[3]).expect(
            "commitment_vote 4 *"
        )
        yield f"A validator restarts from {subject} before and after an epoch change", "R1 E5.11", s
        s = start_member(n).finalize(blocks[0]).step(restart=True).receive(0, n.certify_height(1, exec_root=fill(9)))
        yield f"A result that comes from {subject} is compared with a later certificate", "E2.4", s.expect(alarm=True)

    for subject, interval in (("its blocks", 1_000), ("the closing snapshot", 3), ("a later snapshot", 4)):
        n = Network(epoch_ms=3_000, snapshot_interval_heights=interval)
        blocks = [*n.grow(4), n.extend(b"item")]
        s = start_follower(n, "").respond(0, *blocks[:3], epoch_change=n.end_epoch(0)).wait(10)
        s.respond(0, *strip_batches(blocks[3:])).step(restart=True).expect(height=4)
        final = [[header.view, to_hex(header.digest)] for header in (make_base_header(n.headers[3], 4), *n.headers[4:])]
        s.step(connect=3, final=final).expect(is_final=True).receive(ALL, NO_OFFER)
        yield (
            f"A node that has stored no finalization of its epoch restarts from {subject}",
            "R1",
            s.respond(0, blocks[4]).expect(height=5),
        )

    n = Network(has_l1=True)
    forged = n.make_item()[:-1] + b"\0"
    body = InboxBody(0, 0, ZERO_DIGEST, (deposit(1, BOB, 5), force(forged)), ())
    blocks = [
        n.extend(forged),
        n.extend(certify(n.genesis.hash, body, ("v0", "v1", "v2")), forged),
        n.extend_encrypted(forged),
    ]
    s = send_shares(start_member(n).finalize(*blocks), n, 3, 0, 1).step(restart=True)
    yield (
        "Forged items stay inadmissible in a replay, also beside inbox entries and plaintexts",
        "R1 B4.11",
        s.expect(height=3),
    )

    n = Network()
    batches = [
        n.make_batch(n.genesis.header, [b"%d %d" % (lane, number) for number in range(70)], lane=lane)
        for lane in (0, 1)
    ]
    block = n.make_block(n.genesis.header, *batches)
    order = order_positions(n.genesis.committee.seed, block.header, n.genesis.header)
    block = replace(block, batches=tuple(batches[lane] for lane, _ in order))
    yield (
        "A block with many items in two lanes is executed without a further event",
        "O1",
        start_follower(n, "").respond(0, block).expect(height=1),
    )


def _confirm_lane() -> Rows:
    n = Network(epoch_ms=2_000)
    item = n.make_item()
    blocks = n.grow(3)
    ahead = Have(((ME, 1, fill(9)),), (0,) * 4, ())
    s = _submit(start_member(n, "lane").step(restart=True), item).hello(0).hello(1, have=ahead).wait(200).expect_lane()
    yield "No batch is created until a quorum has reported no unknown one", "D3.3", s.greet(2).expect_lane(item)

    for name in ("", " and a restart"):
        s = (
            _submit(start_member(n, "lane"), item)
            .expect_lane(item)
            .receive(1, n.make_batch(n.genesis.header, [n.make_item(nonce_key=1)], lane=1))
        )
        s.finalize(*blocks[:2]).receive(0, n.certify_height(2)).step(
            wait=200, **{"restart": True} if name else {}
        ).expect_lane()
        yield (
            f"An unordered item enters the new lane after an epoch change{name}",
            "E5.15 D3.3",
            s.greet(0, 1).expect_lane(item).wait(0 if name else 6_000).expect_lane(),
        )

    for age_ms in (10_000, 10_001):
        s = start_member(n, start_ms=age_ms, offline=[1, 2]).expect_voting(age_ms == 10_000)
        s.finalize(*blocks[:2]).receive(0, n.certify_height(2)).greet(0).expect_voting(age_ms == 10_000)
        when = "at once" if age_ms == 10_000 else "after a quorum of HELLOs"
        name = f"With a block that is {age_ms} ms old, a validator votes {when}"
        yield name, "D3.4", s.step(connect=1).greet(1).expect_voting(True)

    s = _submit(start_member(n, "commitment_vote"), item).step(restart="without_blocks").greet(*PEERS)
    yield (
        "A validator that has lost a batch of its own signs nothing",
        "D1",
        s.finalize(blocks[0]).expect().expect_voting(False),
    )
    s = start_member(n, "commitment_vote").finalize(*blocks[:2]).receive(0, n.certify_height(2)).wait(3_000)
    s.step(restart="without_blocks").finalize(*blocks[:2]).expect().receive(0, n.certify_height(2)).finalize(blocks[2])
    yield "A validator signs nothing in an epoch below that of its vote log", "E6.8", s.expect("commitment_vote 3 *")

    n = Network()
    first = n.make_item()
    second = n.make_item(sequence=1)
    s = _submit(start_member(n), first).receive(1, n.make_batch(n.genesis.header, [b"item"], lane=1)).step(restart=True)
    s.hello(0, finalized_height=8).respond(0, n.extend(first, lane=ME)).expect_voting(True).step(restart=True).greet(
        0, 1
    )
    s.step(submit=[to_hex(second)], wait=200, observe=["lane"]).expect_lane(second)
    yield "A validator continues its lane after restarts before and after its batch is ordered", "R1.3", s

    n = Network(epoch_ms=2_000)
    first = n.make_item()
    second = n.make_item(sequence=1)
    s = _submit(start_member(n), first).finalize(n.extend(first, lane=ME))
    _submit(s, second).step(restart=True).finalize(n.extend()).receive(0, n.certify_height(2)).greet(0, 1)
    s.expect_voting(True).finalize(n.extend(second, lane=ME)).expect(height=3)
    yield "A lane starts at position 1 in the epoch after a restart", "E5.15 R1", s
    s = _submit(_submit(start_member(n, "lane"), first).step(add_keys=True), second).expect_lane(second)
    yield "A key that a validator already has does not interrupt its lane", "K2", s

    n = Network()
    s = start_member(n)
    while n.genesis.committee.get_leader(view := n.headers[-1].view + 1) != ME:
        s.finalize(n.extend())
    s.wait(5_000).step(restart=True).finalize(n.make_block(n.headers[-1], view=view)).expect_voting(True)
    yield "A final block of a view that the validator led before its restart does not stop it", "D3.1", s


def _stop_signing() -> Rows:
    observe = "commitment_vote l1_vote range_vote lane"
    for name in ("an observer", "the alarm", "a final batch that it does not know"):
        n = Network(has_l1=True, epoch_ms=3_000)
        blocks = [n.extend(), n.extend(b"item", lane=ME if "batch" in name else 0), n.extend()]
        s = start_member(n, observe, observer="observer" in name).finalize(blocks[0])
        if "alarm" in name:
            s.receive(0, n.certify_height(1, exec_root=fill(9)))
        s.hello(0, finalized_height=9).respond(0, blocks[1]).expect(height=2)
        _submit(read_l1(s, [checkpoint(0, 1)]).expect(), n.make_item()).expect_lane().step(
            connect=2
        ).expect().expect_voting(False)
        s.finalize(blocks[2]).expect().receive(0, n.certify_height(3)).expect()
        if "alarm" not in name:
            for peer in PEERS:
                s.receive(peer, n.make_l1_vote(peer))
            s.greet(*PEERS).finalize(n.extend()).expect(epoch=1).expect_voting(False)
        s.step(restart=True).expect().greet(*PEERS).expect_voting(False)
        yield f"A validator signs nothing {'as' if 'observer' in name else 'after'} {name}", "D1 D3.1 E2.4", s

    for epoch_ms, subject in ((9_000, "its own"), (3_000, "a later")):
        for lane in (0, ME):
            n = Network(epoch_ms=epoch_ms, retain_heights=4)
            n.grow(3)
            n.extend(b"item", lane=lane)
            offer, chunk = n.take_snapshot()
            s = start_member(n, "commitment_vote").reveal_history()
            if epoch_ms == 3_000:
                s.receive(0, EpochChanges((n.end_epoch(0),)))
            s.hello((0, 1), finalized_height=4).receive(PEERS, offer).receive(0, chunk).expect(height=4)
            s.finalize(n.extend()).expect(*["commitment_vote 5 *"] * (lane != ME)).expect_voting(lane != ME)
            outcome = "with an unknown batch of the validator stops it" if lane else "lets the validator sign"
            name = f"A snapshot of {subject} epoch {outcome}"
            yield name, "D3.1 R2.10", s


def _add_keys() -> Rows:
    def start(n: Network, **options: Any) -> Scenario:
        return (
            start_member(n, "commitment_vote decryption_shares", late_keys=True, **options)
            .wait(1_000)
            .receive(PEERS, NO_OFFER)
        )

    n = Network(epoch_ms=2_000)
    blocks = [n.extend(b"item") for _ in range(3)]
    for name, height in (("within an epoch", 1), ("at the start of an epoch", 2)):
        s = (
            start(n)
            .respond(0, *blocks[:height], commitment=n.certify_height(height))
            .step(add_keys=True, observe=["hello"])
            .expect_voting(True)
        )
        yield (
            f"A key that arrives {name} takes its seat",
            "K2",
            s.finalize(blocks[height]).expect(f"commitment_vote {height + 1} *"),
        )
    s = start(n).respond(0, blocks[0]).step(restart=True, wait=1_000).receive(PEERS, NO_OFFER)
    s.respond(0, blocks[1]).step(add_keys=True, observe=[]).receive(0, n.certify_height(2)).finalize(blocks[2])
    yield (
        "A key that arrives after a restart and the closing block signs in the next epoch",
        "K2",
        s.expect("commitment_vote 3 *"),
    )
    s = start(n, start_ms=10_000).step(add_keys=True).expect_voting(False).greet(0, 1).expect_voting(True)
    yield "A late key waits for a quorum of HELLOs if the newest block is old", "D3.4", s
    s = start(n).receive(0, EpochChanges((n.end_epoch(0),))).step(add_keys=True).respond(0, *blocks[:2]).expect(epoch=1)
    yield (
        "A key that arrives in an ended epoch signs from the next one on",
        "E6.8",
        s.finalize(blocks[2]).expect("commitment_vote 3 *"),
    )
    s = (
        start(n)
        .respond(0, blocks[0])
        .wait(10)
        .respond(0, commitment=n.certify_height(1, exec_root=fill(9)))
        .step(add_keys=True)
    )
    yield "A new key does not clear the alarm", "E2.4", s.expect(alarm=True).expect_voting(False)
    for height in (1, 2):
        n = Network()
        blocks = [*n.grow(height - 1), n.extend_encrypted()]
        s = (
            start(n)
            .respond(0, *blocks)
            .step(add_keys=True, merge=True)
            .step(finalize=[to_wire(blocks[-1])], observe=["decryption_shares"])
        )
        yield (
            f"A late key releases its shares for the waiting block {height}",
            "H7.5",
            send_shares(s.expect(f"decryption_shares {height} *"), n, height, 0, 1).expect(
                "commitment_vote *", height=height
            ),
        )

    n = Network()
    blocks = [n.extend(b"item") for _ in range(4)]
    for height in (1, 3):
        s = start_member(n).finalize(blocks[0]).receive(0, blocks[1].batches[0]).receive(0, blocks[2].batches[0])
        s.step(restart="without_keys", wait=1_000).receive(PEERS, NO_OFFER).respond(0, *blocks[:height])
        s.step(add_keys=True, observe=["hello", "details"] * (height == 1)).greet(0, 1).expect_voting(True)
        name = f"A validator that restarts without its key resumes when it gets it at height {height}"
        yield name, "K2 R1", s.finalize(*blocks[height:]).expect(height=4)


def _change_committee() -> Rows:
    n = Network(size=5, epoch_ms=1_000, retain_heights=2)
    n.extend(n.make_item(make_leg(0, Operation("unbond", (2 * STAKE_UNIT,)))))
    (older, _), (newer, _) = (n.take_snapshot() for _ in range(2) if n.extend())
    s = start_member(n, "connections")
    for height in (1, 2):
        s.finalize(n.blocks[height - 1]).receive(1, n.certify_height(height))
    s.finalize(n.blocks[2]).step(connect=4, observe=["commitment_vote"]).expect("commitment_vote 3 * to 4")
    s.receive(0, n.vote(1, 3)).receive(4, n.vote(1, 3, exec_root=fill(9))).expect(
        banned=[4], connections=[0, 1, 2, 3, 4]
    )
    s.receive(1, n.vote(1, 3)).receive(2, n.vote(2, 3)).expect(epoch=3, connections=[1, 2, 3, 4])
    yield "After a validator has left, the others have new indices and keep their ids", "E6.1", s
    s = start_member(n, "get_snapshot get_snapshot_chunk").receive(1, EpochChanges((n.end_epoch(0), n.end_epoch(1))))
    s.hello((0, 1), finalized_height=3).expect().hello(2, finalized_height=3).expect("get_snapshot to 0 1 2 4")
    s.receive(0, newer).receive(1, older).receive((2, 4), NO_OFFER).expect("get_snapshot_chunk 2 0 to 1")
    yield "Heights and offers are weighed by the newest known committee", "R2", s

    n = Network(epoch_ms=2_000)
    blocks = n.grow(2)
    s = start_follower(n, "").respond(0, *blocks)
    for signer in range(3):
        s.receive(signer, n.vote(signer, 2))
    yield "A full node drops the messages of members", "E6.1", s.expect(epoch=0)

    s = start_follower(n, "").respond(0, *blocks).receive(0, n.certify_height(2))
    yield "A full node adopts a commitment certificate that follows its block", "E6", s.expect(epoch=1)

    n = Network(size=5, epoch_ms=1_000)
    for sequence, name in enumerate(("unbond", "bond")):
        n.extend(n.make_item(make_leg(0, Operation(name, (2 * STAKE_UNIT,))), sequence=sequence))
        n.grow(2 - sequence)
    s = start_member(n, "connections")
    for height in (1, 2, 3):
        s.finalize(n.blocks[height - 1]).receive(1, n.certify_height(height))
    s.expect(connections=[1, 2, 3, 4]).receive(1, EpochChanges((n.end_epoch(3), n.end_epoch(4))))
    s.expect(connections=[0, 1, 2, 3, 4], epoch=3)
    yield "The membership includes the newest verified committee", "p2p#membership.1", s


def _outlast_members() -> Rows:
    n = Network(size=5, epoch_ms=1_000)
    n.extend(n.make_item(make_leg(0, Operation("unbond", (2 * STAKE_UNIT,)))))
    n.extend(n.make_item(sequence=1), b"item", lane=4)
    n.extend()
    s = start_member(n)
    for height in (1, 2):
        s.finalize(n.blocks[height - 1]).receive(1, n.certify_height(height))
    s.step(restart=True).finalize(n.blocks[2]).step(restart=True)
    yield "A validator replays the items of a lane that the next committee lacks", "R1", s.expect(height=3)

    n = Network(epoch_ms=1_000)
    first = n.extend()
    second = n.extend(b"item")
    s = start_member(n).receive(0, EpochChanges((n.end_epoch(0), n.end_epoch(1))))
    s.finalize(first).finalize(*strip_batches([second]))
    for peer in PEERS:
        s.step(disconnect=peer)
    s.wait(3_000).step(connect=0, merge=True).receive(0, Batches(0, second.batches))
    yield "The fetch of an ended epoch's batch outlasts the loss of all peers", "E6", s.expect(height=2)


def _keep_alarm() -> Rows:
    for subject, interval in (("its blocks", 1_000), ("a snapshot", 1)):
        block = (n := Network(snapshot_interval_heights=interval)).extend()
        s = start_member(n).receive(0, n.certify_height(1, exec_root=fill(9))).finalize(block)
        s.step(restart="without_alarm").expect(alarm=True)
        yield f"A result that comes from {subject} is compared with a stored certificate", "E2.4", s


def _observe_forks() -> Rows:
    n = Network()
    s = _submit(start_member(n), n.make_item()).step(restart="as_observer")
    s.receive(0, n.make_batch(n.genesis.header, [b"fork"])).hello(1, finalized_height=9).respond(1, n.extend(b"item"))
    assert s.node.evidence
    yield "An observer without a vote log finds a fork in a synced block", "D1 X5", s.expect(height=1)


def _stop_at_last_epoch() -> Rows:
    s = start_member(n := Network(epoch_ms=2_000), "stopped", last_epoch=0).finalize(n.extend()).expect(stopped=False)
    yield (
        "Submissions end with the closing block of the last epoch",
        "U1.3",
        s.finalize(n.extend()).expect(stopped=True),
    )


def _fetch_from_others() -> Rows:
    n = Network(epoch_ms=1_000)
    block = n.extend(b"item")
    s = start_member(n).receive(0, EpochChanges((n.end_epoch(0),))).finalize(*strip_batches([block]))
    for peer in PEERS:
        s.step(disconnect=peer)
    s.step(connect=7).step(connect=8).step(wait=5_000, observe=["asked"]).expect(asked=[7, 8])
    s.receive(8, Batches(0, block.batches)).expect(height=1)
    yield "The batches of an epoch whose members have left are fetched from other peers", "I12.2", s


def _lag_by_many_epochs() -> Rows:
    n = Network(size=1, epoch_ms=1_000)
    blocks = n.grow(2)
    changes = [n.end_epoch(0), n.end_epoch(1)]
    for epoch in range(2, 514):
        last = changes[-1].commitment
        validators = changes[-1].next_validators
        following = make_committee(n.genesis.hash, epoch + 1, validators).digest
        closing = replace(last, epoch=epoch, height=epoch + 1, parent=last.digest, time_ms=last.time_ms + 1_000)
        closing = replace(closing, validators_hash=last.next_validators_hash, next_validators_hash=following)
        signature = sign_digest(0, SignatureKind.COMMITMENT, closing.height, closing.digest, epoch, n.genesis)
        certificate = CommitmentCertificate(epoch, closing.height, closing.digest, encode_signers([0]), (signature,))
        changes.append(EpochChange(closing, certificate, validators))
    s = Scenario(n, "").receive(0, NO_OFFER).receive(0, EpochChanges((changes[0],)))
    s.receive(0, EvidenceMessage(n.equivocate(0, epoch=1)))
    for first in range(1, len(changes), 32):
        s.receive(0, EpochChanges(tuple(changes[first : first + 32])))
    s.respond(0, blocks[0]).wait(10).receive(0, SyncResponse((blocks[1],), None, 1, 2), wait=500, merge=True)
    s.receive(0, EpochChanges((changes[1],)), if_requested=1).expect(epoch=2)
    yield "A node leaves an epoch that ended more than 512 epochs before the newest that it knows", "E6.5 I12.2", s
