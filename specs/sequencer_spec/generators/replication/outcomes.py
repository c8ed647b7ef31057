"""Cases for what a node owes across restarts, epochs and missing data, whenever it acts and whomever it asks."""

from __future__ import annotations

from sequencer_spec import peer_messages as messages
from sequencer_spec.generators.case import to_hex
from sequencer_spec.generators.execution.scenario import leg
from sequencer_spec.generators.obligations import GRACE_MS, containing
from sequencer_spec.generators.replication.network import PEERS, Network
from sequencer_spec.generators.replication.scenario import ALL, Rows, Scenario, start_follower, start_member
from sequencer_spec.generators.replication.steps import describe_item
from sequencer_spec.generators.samples import ALICE, BOB
from sequencer_spec.types.bundle import Equals


def list_rows() -> Rows:
    """Yield the cases."""
    for group in (_admit_items, _keep_items, _follow_epochs, _find_data):
        yield from group()


def _end_epoch(s: Scenario) -> None:
    """Finalize and certify an empty closing block."""
    block = s.network.extend()
    s.finalize(block).receive(0, s.network.certify_height(block.header.height))


def _restart(s: Scenario) -> None:
    s.step(restart=True)


def _greet(s: Scenario) -> None:
    s.greet(*PEERS)


def _admit_items() -> Rows:
    n = Network()
    item = n.make_item(leg(n.genesis.rollups[0].id, Equals("kv/absent", 1)))
    s = start_member(n, "batched").step(submit=[to_hex(item)], wait=GRACE_MS)
    yield "A bundle is batched although its condition is false", "A3.5", s.require("A3.5", batched=1)

    request = [to_hex(n.make_item(payer=payer)) for payer in (ALICE, BOB)]
    s = start_member(n, "batched").step(submit=request, wait=GRACE_MS).step(submit=request, wait=GRACE_MS)
    yield "Every bundle of a repeated request is batched", "I13.2", s.require("I13.2", batched=len(request))


def _keep_items() -> Rows:
    for subject, events in (
        ("the end of its epoch", [_end_epoch]),
        ("a restart before the end of its epoch", [_restart, _greet, _end_epoch]),
        ("a restart after the end of its epoch", [_end_epoch, _restart]),
        ("two epochs that leave it unordered", [_end_epoch, _greet, _end_epoch]),
        ("a restart after an epoch without a batch", [_end_epoch, _end_epoch, _restart]),
    ):
        n = Network(epoch_ms=1_000)
        item = n.make_item()
        with_item = containing(describe_item(item))
        s = start_member(n, "lane").step(submit=[to_hex(item)], wait=GRACE_MS).require("I13.2", lane=with_item)
        for event in events:
            event(s)
        s.begin_period().step(wait=GRACE_MS, observe=["batched"]).forbid("D3.3", batched=1)
        s.greet(*PEERS).step(wait=GRACE_MS, observe=["batched"])
        s.require("E5.15 I22.1", batched=1, epoch=events.count(_end_epoch))
        yield f"An accepted item that nobody resends outlives {subject}", "E5.15", s


def _follow_epochs() -> Rows:
    n = Network(epoch_ms=1_000)
    blocks = n.grow(3)
    changes = (n.end_epoch(0), n.end_epoch(1))

    def start_behind(observe: str = "") -> Scenario:
        return start_member(n, observe).hello(1, epoch=2, newest_epoch=2)

    s = start_behind("commitment_vote").receive(1, messages.EpochChanges(changes)).require("E6.4", changes=2)
    s.finalize(blocks[0]).finalize(blocks[1]).wait(GRACE_MS).require("I23.1", epoch=2)
    s.forbid("E6.8 I21.1", sent={"commitment_vote 2 *": "*"})
    yield "A validator learns of the epochs that it has missed, and passes them without signing", "E6", s

    forged = n.end_epoch(1, (0, 1))
    s = start_behind().receive(1, messages.EpochChanges((changes[0], forged)))
    s.require("E6.6", banned=[1]).forbid("E6.6", changes=2)
    yield "A validator refuses an epoch change without a quorum that follows a valid one", "E6", s

    s = start_member(n).finalize(blocks[0]).receive(0, messages.EpochChanges(changes[:1]))
    yield "A validator that gets no commitment votes fetches the end of its epoch", "E6", s.require("E6.5", epoch=1)


def _find_data() -> Rows:
    n = Network()
    s = start_member(n, "sync_request").finalize(n.extend_encrypted()).wait(len(PEERS) * GRACE_MS)
    for peer in PEERS:
        s.require("H10.2", sent={"sync_request 1": containing(peer)})
    yield "A validator that gets no shares asks every peer for them", "H10", s

    n = Network()
    s = start_follower(n).wait(len(ALL) * GRACE_MS)
    for peer in ALL:
        s.require("p2p#requesting-blocks.2", sent={"sync_request 1": containing(peer)})
    s.respond(s.node.block_sync.last, *n.grow(1)).require("I12.2", height=1)
    yield "A full node asks every silent validator, and catches up once one responds", "R2", s

    n = Network()
    for subject, rule, s in (
        ("a block", "p2p#requesting-blocks.1", start_follower(n, "get_snapshot")),
        ("shares", "H10.6", start_member(n, "get_snapshot").finalize(n.extend_encrypted())),
    ):
        s.wait(1_000).begin_period()
        s.respond(0, oldest=5).wait(500).respond(1, oldest=5).wait(GRACE_MS).require(rule, sent={"get_snapshot": "*"})
        yield f"A node asks for a snapshot if it lacks {subject} that a weak quorum has pruned", rule, s
