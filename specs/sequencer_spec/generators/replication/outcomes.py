"""Cases for what a node owes across restarts, epochs and missing data, whenever it acts and whomever it asks."""

from sequencer_spec.generators.case import to_hex
from sequencer_spec.generators.choices import Choice
from sequencer_spec.generators.execution.scenario import leg
from sequencer_spec.generators.obligations import GRACE_MS, containing
from sequencer_spec.generators.replication.network import PEERS, Network
from sequencer_spec.generators.replication.scenario import (
    ALL,
    Scenario,
    Suite,
    start_follower,
    start_member,
)
from sequencer_spec.generators.replication.steps import describe_item
from sequencer_spec.generators.samples import ALICE, BOB
from sequencer_spec.peer_messages import SyncResponse
from sequencer_spec.types.bundle import Equals


def add_cases(suite: Suite) -> None:
    """Add the cases of this module."""
    _add_admitted_items(suite)
    _add_kept_items(suite)
    _add_missed_epochs(suite)
    _add_missing_data(suite)
    _add_forged_gossip(suite)


def _end_epoch(scenario: Scenario) -> None:
    """Finalize and certify an empty closing block."""
    block = scenario.network.extend()
    scenario.finalize(block)
    scenario.receive(0, scenario.network.certify_height(block.header.height))


def _restart(scenario: Scenario) -> None:
    scenario.step(restart=True)


def _greet(scenario: Scenario) -> None:
    scenario.greet(*PEERS)


def _add_admitted_items(suite: Suite) -> None:
    """Add cases for submissions that a validator may not refuse."""
    network = Network()

    name = "A bundle is batched although its condition is false"
    scenario = suite.case(name, "A3d.1", start_member(network, "batched"))
    scenario.rely_on(Choice.MEMPOOL)
    item = network.make_item(leg(network.genesis.rollups[0].id, Equals("kv/absent", 1)))
    scenario.step(submit=[to_hex(item)], wait=GRACE_MS)
    scenario.require("A3d.1", batched=1)

    name = "Every bundle of a repeated request is batched"
    scenario = suite.case(name, "I13.2", start_member(network, "batched"))
    scenario.rely_on(Choice.MEMPOOL)
    request = [to_hex(network.make_item(payer=payer)) for payer in (ALICE, BOB)]
    for _ in range(2):
        scenario.step(submit=request, wait=GRACE_MS)
    scenario.require("I13.2", batched=len(request))


def _add_kept_items(suite: Suite) -> None:
    """Add cases in which a batched item is not ordered in its epoch, and must enter the lane of a later one."""
    histories = {
        "the end of its epoch": [_end_epoch],
        "a restart before the end of its epoch": [_restart, _greet, _end_epoch],
        "a restart after the end of its epoch": [_end_epoch, _restart],
        "two epochs that leave it unordered": [_end_epoch, _greet, _end_epoch],
        "a restart after an epoch without a batch": [_end_epoch, _end_epoch, _restart],
    }
    for subject, events in histories.items():
        name = f"An accepted item that nobody resends outlives {subject}"
        network = Network(epoch_ms=1_000)
        scenario = suite.case(name, "E5d.2", start_member(network, "lane"))
        scenario.rely_on(Choice.MEMPOOL)
        item = network.make_item()
        scenario.step(submit=[to_hex(item)], wait=GRACE_MS)
        scenario.require("I13.2", lane=containing(describe_item(item)))
        for event in events:
            event(scenario)
        scenario.begin_period()
        scenario.step(wait=GRACE_MS, observe=["batched"])
        scenario.forbid("D3b.1", batched=1)
        scenario.greet(*PEERS)
        scenario.step(wait=GRACE_MS, observe=["batched"])
        scenario.require("E5d.2 I22.1", batched=1, epoch=events.count(_end_epoch))


def _add_missed_epochs(suite: Suite) -> None:
    """Add cases in which a validator must fetch epoch changes."""
    network = Network(epoch_ms=1_000)
    blocks = network.grow(3)

    name = "A validator learns of the epochs that it has missed, and passes them without signing"
    scenario = suite.case(name, "E6", start_member(network, "commitment_vote"))
    scenario.rely_on(Choice.REQUESTS)
    scenario.hello(1, epoch=2, newest_epoch=2)
    scenario.receive_changes(1, network.end_epoch(0), network.end_epoch(1))
    scenario.require("E6b.1", changes=2)
    scenario.finalize(blocks[0])
    scenario.finalize(blocks[1])
    scenario.wait(GRACE_MS)
    scenario.require("I23.1", epoch=2)
    scenario.forbid("E6c.1 I21.1", sent={"commitment_vote 2 *": "*"})

    name = "A validator refuses an epoch change without a quorum that follows a valid one"
    scenario = suite.case(name, "E6", start_member(network))
    scenario.rely_on(Choice.REQUESTS)
    scenario.hello(1, epoch=2, newest_epoch=2)
    scenario.receive_changes(1, network.end_epoch(0), network.end_epoch(1, signers=(0, 1)))
    scenario.require("E6b.3", banned=[1])
    scenario.forbid("E6b.3", changes=2)

    name = "A validator that gets no commitment votes fetches the end of its epoch"
    scenario = suite.case(name, "E6", start_member(network))
    scenario.rely_on(Choice.REQUESTS)
    scenario.finalize(blocks[0])
    scenario.receive_changes(0, network.end_epoch(0))
    scenario.require("E6b.2", epoch=1)


def _add_missing_data(suite: Suite) -> None:
    """Add cases in which peers are silent or have pruned what the node lacks."""
    name = "A validator that gets no shares asks every peer for them"
    scenario = suite.case(name, "H10", start_member(Network(has_encryption=True), "sync_request"))
    scenario.rely_on(Choice.REQUESTS)
    scenario.finalize(scenario.network.extend_encrypted())
    scenario.wait(len(PEERS) * GRACE_MS)
    for peer in PEERS:
        scenario.require("H10.1", sent={"sync_request 1": containing(peer)})

    name = "A full node asks every silent validator, and catches up once one responds"
    scenario = suite.case(name, "R2", start_follower(Network()))
    scenario.rely_on(Choice.REQUESTS)
    scenario.wait(len(ALL) * GRACE_MS)
    for peer in ALL:
        scenario.require("p2p#requesting-blocks.2", sent={"sync_request 1": containing(peer)})
    scenario.respond(scenario.sync_peer, scenario.network.extend())
    scenario.require("I12.2", height=1)

    name = "A node asks for a snapshot if it lacks a block that a weak quorum has pruned"
    scenario = suite.case(name, "p2p#requesting-blocks.1", start_follower(Network(), "get_snapshot"))
    scenario.rely_on(Choice.SNAPSHOTS)
    _report_pruning(scenario)
    scenario.require("p2p#requesting-blocks.1", sent={"get_snapshot": "*"})

    name = "A node asks for a snapshot if it lacks shares that a weak quorum has pruned"
    scenario = suite.case(name, "H10.5", start_member(Network(has_encryption=True), "get_snapshot"))
    scenario.rely_on(Choice.REQUESTS)
    scenario.finalize(scenario.network.extend_encrypted())
    _report_pruning(scenario)
    scenario.require("H10.5", sent={"get_snapshot": "*"})


def _report_pruning(scenario: Scenario) -> None:
    """Begin a period in which two peers say that they have pruned block 1, and leave the node time to react."""
    scenario.wait(1_000)
    scenario.begin_period()
    scenario.respond(0, oldest=5)
    scenario.wait(500)
    scenario.receive(1, SyncResponse(blocks=(), commitment=None, oldest=5, newest=5), wait=GRACE_MS)


def _add_forged_gossip(suite: Suite) -> None:
    """Add a case in which a gossiped bundle would be admissible if its signature were valid."""
    network = Network(rank_delay_ms=0)
    name = "A gossiped bundle with a forged signature enters no batch"
    scenario = suite.case(name, "p2p#items.2", start_member(network, "lane"), is_negative=True)
    scenario.rely_on(Choice.MEMPOOL)
    forged = network.make_item()[:-64] + bytes(64)
    scenario.step(gossip=[to_hex(forged)], wait=GRACE_MS)
    scenario.forbid("p2p#items.2", lane=containing(describe_item(forged)))
