"""What a whole replica signs after a restart, a late key, a snapshot or a reason to stop (R1, K2, D1, D3)."""

import pytest

from sequencer.replica.sync.block_sync import MIN_BEHIND_HEIGHTS, MIN_REQUEST_INTERVAL_MS
from sequencer.replica.sync.state_sync import CONNECT_WAIT_MS
from sequencer_spec.generators.case import to_hex
from sequencer_spec.generators.inbox import checkpoint
from sequencer_spec.generators.replication.network import ME, PEERS, STAKE_UNIT, Network
from sequencer_spec.generators.replication.restarts import finalize_and_certify, make_shrinking_network, submit_items
from sequencer_spec.generators.replication.scenario import (
    ALL,
    NO_OFFER,
    WRONG_DIGEST,
    Scenario,
    start_follower,
    start_member,
    strip_batches,
)
from sequencer_spec.generators.samples import make_leg
from sequencer_spec.peer_messages import SyncResponse
from sequencer_spec.types.block import make_base_header
from sequencer_spec.types.bundle import Operation

pytestmark = pytest.mark.usefixtures("real_node")


def start_without_keys(network: Network) -> Scenario:
    """Return a validator that runs as a full node, and has asked peer 0 for block 1."""
    scenario = start_member(network, "commitment_vote decryption_shares", late_keys=True)
    scenario.wait(CONNECT_WAIT_MS)
    scenario.receive(PEERS, NO_OFFER)
    return scenario


@pytest.mark.parametrize("interval", [1_000, 3, 4])
def test_R1_node_without_a_stored_finalization_of_its_epoch_restarts_from_its_blocks_or_a_snapshot(interval):
    network = Network(epoch_ms=3_000, snapshot_interval_heights=interval)
    blocks = [*network.grow(4), network.extend(b"item")]
    scenario = start_follower(network, observe="")
    scenario.respond(0, *blocks[:3], epoch_change=network.end_epoch(0))
    scenario.wait(MIN_REQUEST_INTERVAL_MS)
    scenario.respond(0, *strip_batches(blocks[3:]))
    scenario.step(restart=True)
    scenario.expect(height=4)
    base = make_base_header(network.headers[3], network.genesis.committee.size)
    scenario.step(connect=3, final=[[header.view, to_hex(header.digest)] for header in (base, *network.headers[4:])])
    scenario.expect(is_final=True)
    scenario.receive(ALL, NO_OFFER)
    scenario.respond(0, blocks[4])
    scenario.expect(height=5)


def test_R1_validator_continues_its_lane_after_restarts_before_and_after_its_batch_is_ordered():
    network = Network()
    first = network.make_item()
    second = network.make_item(sequence=1)
    scenario = start_member(network)
    submit_items(scenario, first)
    scenario.receive(1, network.make_batch(network.genesis.header, [b"item"], lane=1))
    scenario.step(restart=True)
    scenario.hello(0, finalized_height=MIN_BEHIND_HEIGHTS)
    scenario.respond(0, network.extend(first, lane=ME))
    scenario.greet(*PEERS)
    scenario.expect_voting(True)
    scenario.step(restart=True)
    scenario.greet(0, 1)
    submit_items(scenario, second, observe=["lane"])
    scenario.expect_lane([second])


def test_R1_item_waits_until_a_block_has_ordered_the_batch_that_its_validator_has_lost():
    network = Network()
    first = network.make_item()
    second = network.make_item(nonce_key=1)
    scenario = start_member(network)
    submit_items(scenario, first)
    scenario.step(restart="without_blocks")
    scenario.greet(*PEERS)
    submit_items(scenario, second, observe=["lane"])
    scenario.expect_lane([])
    scenario.hello(0, finalized_height=MIN_BEHIND_HEIGHTS)
    response = SyncResponse((network.extend(first, lane=ME),), commitment=None, oldest=1, newest=1)
    scenario.receive(0, response, wait=200, observe=["lane"])
    scenario.expect_lane([second])


def test_E5d_lane_starts_at_position_1_in_the_epoch_after_a_restart():
    network = Network(epoch_ms=2_000)
    first = network.make_item()
    second = network.make_item(sequence=1)
    scenario = start_member(network)
    submit_items(scenario, first)
    scenario.finalize(network.extend(first, lane=ME))
    submit_items(scenario, second)
    scenario.step(restart=True)
    finalize_and_certify(scenario, network.extend())
    scenario.greet(0, 1)
    scenario.expect_voting(True)
    scenario.finalize(network.extend(second, lane=ME))
    scenario.expect(height=3)


def test_E6c_validator_signs_nothing_in_an_epoch_below_that_of_its_vote_log():
    network = Network(epoch_ms=2_000)
    blocks = network.grow(3)
    scenario = start_member(network, "commitment_vote")
    finalize_and_certify(scenario, *blocks[:2])
    scenario.wait(3_000)
    scenario.step(restart="without_blocks")
    scenario.finalize(*blocks[:2])
    scenario.expect_silence()
    scenario.receive(0, network.certify_height(2))
    scenario.finalize(blocks[2])
    scenario.expect("commitment_vote 3 *")


def test_E6c_validator_neither_greets_nor_signs_in_an_epoch_that_had_ended_when_it_entered():
    network = Network(epoch_ms=1_000)
    blocks = network.grow(3)
    scenario = start_member(network, "hello commitment_vote")
    scenario.receive_changes(1, network.end_epoch(0), network.end_epoch(1))
    scenario.finalize(blocks[0])
    scenario.expect("commitment_vote 1 *", epoch=1)
    scenario.finalize(blocks[1])
    scenario.expect("hello 2 to 0 1 2")
    scenario.finalize(blocks[2])
    scenario.expect("commitment_vote 3 *")


@pytest.mark.parametrize("cause", ["observer", "alarm", "unknown batch"])
def test_D1_D3_E2c_validator_that_has_stopped_signs_nothing_in_any_role(cause):
    network = Network(has_l1=True, epoch_ms=3_000)
    scenario = start_member(network, "commitment_vote l1_vote range_vote lane", observer=cause == "observer")
    scenario.finalize(network.extend())
    if cause == "alarm":
        scenario.receive(0, network.certify_height(1, exec_root=WRONG_DIGEST))
    scenario.hello(0, finalized_height=9)
    scenario.respond(0, network.extend(b"item", lane=ME if cause == "unknown batch" else 0))
    scenario.expect(height=2)

    # It signs no range, batch or vote.
    scenario.read_l1([checkpoint(epoch=0, height=1)])
    scenario.expect_silence()
    submit_items(scenario, network.make_item())
    scenario.expect_lane([])
    scenario.step(connect=2)
    scenario.expect_silence()
    scenario.expect_voting(False)

    # It signs neither the closing commitment nor its checkpoint.
    scenario.finalize(network.extend())
    scenario.expect_silence()
    scenario.receive(0, network.certify_height(3))
    scenario.expect_silence()

    # Neither the next epoch nor a restart changes that.
    if cause != "alarm":
        for peer in PEERS:
            scenario.receive(peer, network.make_l1_vote(peer))
        scenario.greet(*PEERS)
        scenario.finalize(network.extend())
        scenario.expect(epoch=1)
        scenario.expect_voting(False)
    scenario.step(restart=True)
    scenario.expect_silence()
    scenario.greet(*PEERS)
    scenario.expect_voting(False)


@pytest.mark.parametrize("interval", [1_000, 1])
def test_E2c_result_is_compared_with_a_stored_certificate_after_a_crash_has_lost_the_alarm(interval):
    network = Network(snapshot_interval_heights=interval)
    block = network.extend()
    scenario = start_member(network)
    scenario.receive(0, network.certify_height(1, exec_root=WRONG_DIGEST))
    scenario.finalize(block)
    scenario.step(restart="without_alarm")
    scenario.expect(alarm=True)


def test_D1_observer_without_a_vote_log_finds_a_fork_in_a_synced_block():
    network = Network()
    scenario = start_member(network)
    submit_items(scenario, network.make_item())
    scenario.step(restart="as_observer")
    scenario.receive(0, network.make_batch(network.genesis.header, [b"fork"]))
    scenario.hello(1, finalized_height=9)
    scenario.respond(1, network.extend(b"item"))
    scenario.expect(height=1)
    assert scenario.result["evidence"]


def test_K2_key_that_a_validator_already_has_does_not_interrupt_its_lane():
    network = Network()
    first, second = (network.make_item(sequence=sequence) for sequence in range(2))
    scenario = start_member(network, "lane")
    submit_items(scenario, first)
    scenario.step(add_keys=True)
    submit_items(scenario, second)
    scenario.expect_lane([second])


def test_K2_key_that_arrives_after_a_restart_and_the_closing_block_signs_in_the_next_epoch():
    network = Network(epoch_ms=2_000)
    blocks = [network.extend(b"item") for _ in range(3)]
    scenario = start_without_keys(network)
    scenario.respond(0, blocks[0])
    scenario.step(restart=True, wait=CONNECT_WAIT_MS)
    scenario.receive(PEERS, NO_OFFER)
    scenario.respond(0, blocks[1])
    scenario.step(add_keys=True, observe=[])
    scenario.receive(0, network.certify_height(2))
    scenario.finalize(blocks[2])
    scenario.expect("commitment_vote 3 *")


def test_D3b_late_key_waits_for_a_quorum_of_hellos():
    network = Network()
    scenario = start_without_keys(network)
    scenario.step(add_keys=True)
    scenario.expect_voting(False)
    scenario.greet(0, 1)
    scenario.expect_voting(True)


def test_E6c_key_that_arrives_in_an_ended_epoch_signs_from_the_next_one_on():
    network = Network(epoch_ms=2_000)
    blocks = [network.extend(b"item") for _ in range(3)]
    scenario = start_without_keys(network)
    scenario.receive_changes(0, network.end_epoch(0))
    scenario.step(add_keys=True)
    scenario.respond(0, *blocks[:2])
    scenario.expect(epoch=1)
    scenario.finalize(blocks[2])
    scenario.expect("commitment_vote 3 *")


def test_E2c_new_key_does_not_clear_the_alarm():
    network = Network(epoch_ms=2_000)
    blocks = [network.extend(b"item") for _ in range(3)]
    scenario = start_without_keys(network)
    scenario.respond(0, blocks[0])
    scenario.wait(MIN_REQUEST_INTERVAL_MS)
    scenario.respond(0, commitment=network.certify_height(1, exec_root=WRONG_DIGEST))
    scenario.step(add_keys=True)
    scenario.expect(alarm=True)
    scenario.greet(*PEERS)
    scenario.expect_voting(False)


@pytest.mark.parametrize("height", [1, 2])
def test_H7_late_key_releases_its_shares_for_the_waiting_block(height):
    network = Network(has_encryption=True)
    blocks = [*network.grow(height - 1), network.extend_encrypted()]
    scenario = start_without_keys(network)
    scenario.respond(0, *blocks)
    scenario.step(add_keys=True, merge=True)
    scenario.finalize(blocks[-1], observe=["decryption_shares"])
    scenario.expect(f"decryption_shares {height} *")
    scenario.receive_shares(height=height, peers=[0, 1])
    scenario.expect("commitment_vote *", height=height)


@pytest.mark.parametrize("height", [1, 3])
def test_R1_validator_that_restarts_without_its_key_resumes_when_it_gets_it(height):
    network = Network()
    blocks = [network.extend(b"item") for _ in range(4)]
    scenario = start_member(network)
    scenario.finalize(blocks[0])
    for block in blocks[1:3]:
        scenario.receive(0, block.batches[0])
    scenario.step(restart="without_keys", wait=CONNECT_WAIT_MS)
    scenario.receive(PEERS, NO_OFFER)
    scenario.respond(0, *blocks[:height])
    scenario.step(add_keys=True)
    scenario.greet(0, 1)
    scenario.expect_voting(True)
    scenario.finalize(*blocks[height:])
    scenario.expect(height=4)


def test_E6_membership_includes_the_newest_verified_committee():
    network = make_shrinking_network()
    network.grow(2)
    network.extend(network.make_item(make_leg(0, Operation("bond", (2 * STAKE_UNIT,))), sequence=1))
    network.extend()
    scenario = start_member(network, "connections")
    for block in network.blocks[:3]:
        finalize_and_certify(scenario, block, peer=1)
    scenario.expect(connections=[1, 2, 3, 4])
    scenario.receive_changes(1, network.end_epoch(3), network.end_epoch(4))
    scenario.expect(connections=[0, 1, 2, 3, 4], epoch=3)
