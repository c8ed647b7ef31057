"""Cases for a validator: connections, the end of an epoch, decryption shares and inbox ranges."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from sequencer_spec import peer_messages as messages
from sequencer_spec.evidence import Equivocation, compute_evidence_id
from sequencer_spec.generators.case import to_hex
from sequencer_spec.generators.inbox import certify, checkpoint
from sequencer_spec.generators.replication.network import Network
from sequencer_spec.generators.replication.scenario import Rows, Scenario, start_member
from sequencer_spec.generators.samples import fill, get_decryption_key, sign_digest
from sequencer_spec.hashing import ZERO_DIGEST
from sequencer_spec.signatures import SignatureKind
from sequencer_spec.types.inbox import InboxBody, RangeVote, extend_hash
from sequencer_spec.types.vote import VoteKind


def list_rows() -> Rows:
    """Yield the cases."""
    for group in (_connect, _change_epochs, _sign_for_l1, _release_shares, _sync_shares, _sign_ranges):
        yield from group()


def _connect() -> Rows:
    n = Network()
    s = start_member(n, "hello commitment_vote").finalize(n.extend_encrypted()).step(connect=1).expect("hello 0 to 1")
    yield "HELLO is the first message on a new connection", "messages#hello.1", s.expect("hello *", first="hello")

    s = start_member(n).step(connect=1).hello(1, genesis_hash=fill(9)).expect(banned=[1])
    yield "A HELLO with another network id bans its sender", "messages#hello.2", s

    first, second = ((fill(i), sign_digest(2, SignatureKind.NOTARIZE, 7, fill(i), 0, n.genesis)) for i in (1, 2))
    evidence = Equivocation(1, 0, 2, 7, first, second)
    rules = "messages#evidencemessage.1"
    s = start_member(n).receive(1, messages.EvidenceMessage(evidence))
    yield "Valid evidence is stored", rules, s.expect(evidence=[to_hex(compute_evidence_id(evidence))])
    for subject, invalid in (
        ("a forged first signature", replace(evidence, first=(first[0], second[1]))),
        ("a forged second signature", replace(evidence, second=(second[0], first[1]))),
        ("another signer", replace(evidence, signer=0)),
    ):
        s = start_member(n).receive(1, messages.EvidenceMessage(invalid)).expect(banned=[1], evidence=None)
        yield f"Evidence with {subject} is not stored and bans its sender", f"{rules} messages#evidencemessage.2", s


def _change_epochs() -> Rows:
    n = Network(epoch_ms=1_000)
    blocks = n.grow(3)

    s = start_member(n, "hello").finalize(blocks[0]).expect(epoch=0).receive(0, n.certify_height(1))
    s.expect("hello 1 to 0 1 2", epoch=1).hello(1, epoch=1, newest_epoch=1).expect("hello 1 to 1")
    s.hello(1, epoch=1, newest_epoch=1).expect().hello(1).expect().hello(1, epoch=1, newest_epoch=1).expect()
    yield "A validator greets all peers in a new epoch, and each once more when it arrives", "E5.10 E6.2 E6.3", s

    s = start_member(n, "get_epoch_changes").hello(1, epoch=2, newest_epoch=2).expect("get_epoch_changes 0 to 1")
    s.expect_after(500, "get_epoch_changes 0 to 1").receive(1, messages.EpochChanges((n.end_epoch(0), n.end_epoch(1))))
    yield "A HELLO of a later epoch causes requests until that epoch is known", "E6.4", s.wait(900).expect(changes=2)

    s = start_member(n, "hello commitment_vote").receive(1, messages.EpochChanges((n.end_epoch(0), n.end_epoch(1))))
    s.finalize(blocks[0]).expect("commitment_vote 1 *", epoch=1).finalize(blocks[1]).expect("hello 2 to 0 1 2")
    s.finalize(blocks[2]).expect("commitment_vote 3 *").is_negative = True
    yield "A validator neither greets nor signs in an epoch that had ended when it entered", "E6.2 E6.8", s

    s = start_member(n, "get_epoch_changes").hello(1, newest_epoch=1).hello(1, newest_epoch=2)
    s.receive(1, messages.EpochChanges(()), wait=500).expect("get_epoch_changes 0 to 1")
    s.receive(1, messages.EpochChanges((n.end_epoch(0),)), wait=500).expect("get_epoch_changes 1 to 1")
    s.receive(1, messages.SnapshotOffer(1, 1, n.make_manifest(b"x", 1)), wait=500).expect("get_epoch_changes 1 to 1")
    yield "Requests for epoch changes outlast an outdated response, a partial one and an older offer", "E6.4", s


def _sign_for_l1() -> Rows:
    n = Network(has_l1=True, epoch_ms=2_000)
    blocks = n.grow(2)
    observe = "l1_vote commitment_certificate"

    s = start_member(n, observe).finalize(*blocks).expect().receive(0, n.certify_height(1)).expect()
    s.receive(0, n.make_l1_vote(0)).expect().receive(0, n.certify_height(2))
    s.expect("commitment_certificate 2 to 0 1 2", "l1_vote 0 * to 0 1 2", epoch=0)
    s.step(connect=2).expect("commitment_certificate 2 to 2", "l1_vote 0 * to 2")
    s.receive(1, n.make_l1_vote(1)).expect("commitment_certificate 2 to 0 1 2", epoch=1)
    yield "The L1 vote follows the closing certificate, and both are repeated after a HELLO", "E5.1 E5.2 B7.1", s

    s = start_member(n, "l1_vote").finalize(*blocks).receive(0, n.certify_height(2, exec_root=fill(9)))
    yield "A certificate for another closing commitment gets no L1 vote", "E5.1", s.expect(alarm=True)

    s = start_member(n).finalize(*blocks).receive(0, n.certify_height(2)).receive(0, n.make_l1_vote(0))
    s.receive(1, n.make_l1_vote(2)).expect(banned=[1], epoch=0).receive(2, n.make_l1_vote(2)).expect(epoch=1)
    yield "An L1 vote with another key's signature bans its sender and does not count", "E5.3", s

    s = start_member(n, "hello commitment_vote l1_vote sync_response epoch_changes", last_epoch=0).finalize(*blocks)
    s.expect("commitment_vote 1 *", "commitment_vote 2 *").receive(0, n.certify_height(2)).expect("l1_vote 0 *")
    s.receive(0, n.make_l1_vote(0)).receive(1, n.make_l1_vote(1)).expect(changes=1, epoch=0).wait(1_000).expect(epoch=0)
    s.receive(2, messages.SyncRequest(1, 32)).expect("sync_response 1 2 shares to 2")
    s.receive(2, messages.GetEpochChanges(0)).expect("epoch_changes 0 to 2").is_negative = True
    yield "A validator ends its last epoch and serves its peers, but does not enter the next", "U1.1 U1.2", s


def send_shares(s: Scenario, n: Network, height: int, *peers: int) -> Scenario:
    """Deliver the decryption shares of peers."""
    for peer in peers:
        s.receive(peer, messages.DecryptionShares(0, height, n.shares[height][peer].shares))
    return s


def _release_shares() -> Rows:
    n = Network()
    observe = "decryption_shares"
    first = n.extend_encrypted()
    second = n.extend_encrypted()
    released = [f"decryption_shares {height} 97 to 0 1 2" for height in range(10)]

    s = (
        start_member(n, observe)
        .receive(0, first.batches[0])
        .receive(1, n.finalize(first.header, kind=VoteKind.NOTARIZE))
        .expect()
    )
    send_shares(s.finalize(first, second).expect(released[1], height=0), n, 1, 0).expect(height=0)
    send_shares(s, n, 1, 2).expect(released[2], height=1)
    yield "Shares are released once a block is final and its parent is executed", "H7.1 H7.5", s

    s = send_shares(start_member(n, observe), n, 1, 0, 1, 2).expect().finalize(first).expect(released[1], height=1)
    yield "A member releases its shares although those of others suffice", "H7.5", s

    s = start_member(n, observe, observer=True).finalize(first).expect(released[1])
    yield "An observer releases its shares", "H7.5", s

    s = send_shares(start_member(n, observe).finalize(first), n, 1, 0, 1).receive(
        0, n.certify_height(1, exec_root=fill(9))
    )
    yield "A member whose alarm is raised releases no shares", "H7.6", s.finalize(second).expect(alarm=True, height=1)

    s = start_member(n, observe, decryption_key=to_hex(get_decryption_key(9))).finalize(first).expect()
    send_shares(send_shares(s, n, 1, 0, 1).expect(height=0), n, 1, 2).expect(height=1).is_negative = True
    yield "A member with an unregistered key neither releases nor counts its own shares", "H7.7", s

    for subject, invalid in (
        ("another validator's", n.shares[1][2].shares),
        ("another block's", n.shares[2][1].shares),
        ("too many", n.shares[1][1].shares * 2),
    ):
        s = send_shares(start_member(n).finalize(first), n, 1, 0).receive(1, messages.DecryptionShares(0, 1, invalid))
        yield f"A member that sends {subject} shares is banned", "H7.9", s.expect(banned=[1], height=0)

    s = start_member(n, observe)
    for block in (first, second, *(n.extend_encrypted() for _ in range(7))):
        send_shares(s.finalize(block), n, block.header.height, 0, 1)
    s.step(connect=2).expect(*(f"decryption_shares {height} 97 to 2" for height in range(2, 10)))
    yield "After a HELLO, a member repeats its shares for the latest 8 blocks", "H7.8", s


def _sync_shares() -> Rows:
    n = Network()
    first = n.extend_encrypted()
    second = n.extend_encrypted()
    valid = tuple(n.shares[1])
    invalid = (n.shares[1][0], n.shares[2][1])

    s = start_member(n, "sync_request").finalize(first).expect_after(1_000, "sync_request 1 to 0")
    s.expect_after(1_000, "sync_request 1 to 1").respond(1, replace(first, shares=valid)).expect(height=1)
    yield "A block that has lacked shares for 1 s is requested from each peer in turn", "H10.2", s

    s = start_member(n).finalize(first).wait(1_000).respond(0, first_shares=messages.BlockShares(1, valid))
    yield "The shares in first_shares complete a block", "H10", s.expect(height=1)

    s = start_member(n).finalize(first).wait(1_000).respond(0, replace(first, shares=invalid))
    yield "A peer that serves a block with invalid shares is banned", "H10.5", s.expect(banned=[0], height=0)

    s = start_member(n).finalize(first).wait(1_000).respond(0, first_shares=messages.BlockShares(1, invalid))
    yield "A peer that serves invalid first_shares is banned", "H10.5", s.expect(banned=[0], height=0)

    s = start_member(n, "sync_response").finalize(first, second).receive(2, messages.SyncRequest(1, 32))
    s.expect("sync_response 1 2 shares to 2", height=0).require("H10.4", sent={"sync_response 1 2 shares*": [2]})
    yield "A block that lacks shares is served with the headers up to its finalization", "H10.4", s

    s = send_shares(start_member(n, "sync_response").finalize(first, second), n, 1, 0, 1)
    s.receive(2, messages.SyncRequest(1, 32)).expect("sync_response 1 2 shares 1 to 2", height=1)
    s.require("H10.3", sent={"sync_response *shares 1*": [2]})
    yield "A stored block whose finalization is that of a waiting one is served with its shares", "H10.3 H10.4", s

    s = start_member(n, "get_snapshot").finalize(first).wait(1_000).respond(0, oldest=5).expect().wait(500)
    s.respond(1, oldest=5).expect("get_snapshot to 0 1 2")
    yield "A validator whose peers have pruned the block that lacks shares turns to state sync", "H10.6", s


def read_l1(s: Scenario, entries: Sequence[bytes], start: int = 0) -> Scenario:
    """Let the node read the entries from `start` on, each in an L1 block of its own."""
    hashes = [to_hex(extend_hash(ZERO_DIGEST, entries[:index])) for index in range(len(entries))]
    blocks = [
        {"first_index": i, "previous_hash": hashes[i], "entries": [to_hex(entry)]} for i, entry in enumerate(entries)
    ]
    return s.step(l1=blocks[start:])


def _sign_ranges() -> Rows:
    n = Network(has_l1=True, epoch_ms=2_000)
    observe = "range_vote"
    entries, others = ([checkpoint(epoch, height) for epoch in range(33)] for height in (1, 2))
    body = InboxBody(0, 0, ZERO_DIGEST, (entries[0],), ())
    first = n.extend(certify(n.genesis.hash, body, ("v0", "v1", "v2")))
    closing = n.extend()

    s = read_l1(start_member(n, observe), entries[:2]).expect("range_vote 0 1 * to 0 1 2", "range_vote 0 2 * to 0 1 2")
    s.finalize(first).step(connect=2).expect("range_vote 0 2 * to 2").hello(2).finalize(closing)
    s.receive(0, n.certify_height(2)).receive(0, n.make_l1_vote(0)).receive(1, n.make_l1_vote(1))
    s.expect("range_vote 1 2 * to 0 1 2").hello(1, epoch=1, newest_epoch=1).expect("range_vote 1 2 * to 1")
    yield "Votes on unexecuted ranges are repeated to new peers and signed again in a new epoch", "B4.4", s

    forged = RangeVote(0, 1, body.inbox_hash, bytes(64))
    s = (
        read_l1(start_member(n).receive(0, forged).expect(), entries[:1])
        .expect(banned=[0])
        .receive(1, forged)
        .expect(banned=[1])
    )
    s.receive(2, replace(forged, inbox_hash=fill(9))).expect()
    yield "A forged vote bans its sender if it has the hash of the next range", "B4.5", s

    s = read_l1(start_member(n, observe), entries).expect(*["range_vote 0 *"] * 32)
    s.is_negative = True
    yield "A validator holds and signs at most 32 unexecuted ranges", "B4.6", s

    for count, banned in ((32, [0]), (33, None)):
        s = start_member(n)
        for end_index in range(1, count + 1):
            s.receive(0, replace(forged, end_index=end_index))
        name = f"The lowest of a peer's {count} votes is {'held' if banned else 'forgotten'}"
        yield name, "B4.6", read_l1(s, entries[:1]).expect(banned=banned)

    s = read_l1(read_l1(start_member(n, observe), entries[:1]), others[:2], 1).expect()
    s.forbid("B4.1", sent={"range_vote 0 2 *": "*"})
    read_l1(s, entries[:2], 1).expect().is_negative = True
    yield "A validator that sees a finalized L1 block change signs no further range", "B7.2", s

    s = read_l1(read_l1(start_member(n, observe), others[:1]).finalize(first), entries[:2], 1).expect(height=1)
    s.is_negative = True
    yield "A validator whose endpoint disagrees with the log signs no further range", "B7.2", s
