"""A whole replica batches each resent item once, whatever has happened to its predecessors (I13, O5b)."""

import pytest

from sequencer_spec.encoding import encode
from sequencer_spec.generators.case import to_hex
from sequencer_spec.generators.execution.scenario import leg, op
from sequencer_spec.generators.replication.network import ME, Network
from sequencer_spec.generators.replication.rollups import OWN
from sequencer_spec.generators.replication.scenario import start_member
from sequencer_spec.generators.replication.submissions import (
    EVM,
    TRANSFER_FEE,
    fund_senders,
    make_expiring_item,
    make_items,
    make_payment,
    order_empty_blocks,
    order_items,
    resend_items,
    start_validator,
    submit_items,
)
from sequencer_spec.generators.samples import ALICE, make_transaction
from sequencer_spec.peer_messages import Have
from sequencer_spec.types.control import AccountEdit, EditAccounts

pytestmark = pytest.mark.usefixtures("real_node")


def test_I13_consecutive_bundles_of_one_request_are_all_batched_at_once():
    scenario = start_validator(Network())
    submit_items(scenario, *make_items(scenario.network, 12), observe=["batched"])
    scenario.expect(batched=12)


def test_I13_bundles_are_batched_after_their_predecessor_has_expired_in_the_lane():
    network = Network()
    scenario = start_validator(network)
    expiring = make_expiring_item(network)
    # Setting `valid_from` to a time in the past only gives a bundle another id.
    replacement = network.make_item(valid_from=5)
    successors = [network.make_item(sequence=sequence, valid_from=1) for sequence in (1, 2)]
    submit_items(scenario, expiring)
    submit_items(scenario, successors[0])
    submit_items(scenario, make_expiring_item(network, sequence=3))
    order_empty_blocks(scenario, 2)
    order_items(scenario, expiring, lane=ME)
    order_items(scenario, successors[0], lane=ME)
    resend_items(scenario, [replacement, *successors])


def test_I13_bundle_that_is_resent_in_the_next_epoch_enters_the_new_lane():
    network = Network(epoch_ms=1_000, lane_window=1)
    scenario = start_member(network)
    first = network.make_item(nonce_key=1)
    second = network.make_item()
    submit_items(scenario, first)
    submit_items(scenario, second, network.make_item(sequence=2))
    order_items(scenario, first)
    scenario.wait(100)
    scenario.greet(0, 1)
    submit_items(scenario, second, observe=["batched"])
    scenario.expect(batched=1)


def test_I13_bundle_that_has_found_the_lane_full_is_batched_later():
    network = Network(lane_window=1)
    scenario = start_member(network)
    first = make_expiring_item(network)
    second = network.make_item(sequence=1)
    submit_items(scenario, first)
    submit_items(scenario, second)
    scenario.wait(1_000)
    order_items(scenario, first, lane=ME)
    scenario.receive(0, Have(entries=(), delivered=(0, 0, 0, 1), late=()))
    resend_items(scenario, [second])


def test_I13_transaction_is_batched_after_its_nonce_was_ordered_without_funds():
    scenario = start_validator(Network(rollups=[fund_senders(EVM)], evm_gas_burst=300_000))
    most_funds = 600 * 10**18  # Alice has 1,000 ether, so she can pay this only once.
    first = make_payment("alice", nonce=0)
    second = make_payment("alice", nonce=1, value=most_funds)
    submit_items(scenario, first)
    submit_items(scenario, second)
    order_items(scenario, make_payment("alice", nonce=0, value=most_funds))
    order_items(scenario, first, lane=ME)
    order_items(scenario, second, lane=ME)
    resend_items(scenario, [make_payment("alice", nonce=1)])


def test_I13_transaction_is_batched_after_a_test_control_has_raised_or_lowered_its_senders_nonce():
    network = Network(rollups=[EVM], is_development=True)
    scenario = start_validator(network)
    for sequence, nonce in enumerate((5, 2**60, 1)):
        edit = AccountEdit(make_transaction().sender, balance=(10**20).to_bytes(30), nonce=nonce)
        control = leg(0, op("control"), entries=[encode(EditAccounts(OWN, (edit,)))])
        order_items(scenario, network.make_item(control, sequence=sequence))
        submit_items(scenario, make_payment("alice", nonce=nonce), observe=["batched"])
        scenario.expect(batched=1)


def test_I13_payer_can_spend_the_fee_of_a_bundle_that_has_expired():
    network = Network(funds={ALICE: TRANSFER_FEE}, fee_per_byte=0, fee_per_state_byte=0)
    scenario = start_validator(network)
    expiring = make_expiring_item(network, nonce_key=1)
    submit_items(scenario, expiring)
    order_empty_blocks(scenario, 2)
    order_items(scenario, expiring, lane=ME)
    resend_items(scenario, [network.make_item()])


def test_O5b_neither_gossip_nor_a_restart_makes_a_resent_bundle_enter_the_lane_twice():
    items = make_items(Network(), 1)
    scenario = start_member(Network(), "lane")
    scenario.step(gossip=[to_hex(items[0])], wait=5_000, observe=[])
    submit_items(scenario, items[0], observe=[])
    scenario.step(gossip=[to_hex(items[0])], wait=5_000)
    scenario.expect_lane([])
    scenario.step(restart=True)
    scenario.greet(0, 1)
    scenario.expect_lane([])
    submit_items(scenario, items[0])
    scenario.expect_lane([])


def test_O5b_bundle_that_has_moved_to_the_next_epochs_lane_is_ordered_once():
    network = Network(epoch_ms=2_000)
    scenario = start_validator(network)
    first, second = make_items(network, 2)
    submit_items(scenario, first)
    order_empty_blocks(scenario, 2)
    scenario.greet(0, 1)
    submit_items(scenario, first, observe=["lane"])
    scenario.expect_lane([])
    order_items(scenario, first, lane=ME)
    resend_items(scenario, [second])


def test_O5b_batched_bundle_gets_no_second_copy_after_its_expired_predecessors_are_replaced():
    network = Network()
    scenario = start_validator(network)
    first, second, third = make_items(network, 3)
    submit_items(scenario, make_expiring_item(network), make_expiring_item(network, sequence=1), third)
    order_empty_blocks(scenario, 2)
    order_items(scenario, first, second)
    submit_items(scenario, third, observe=["lane"])
    scenario.expect_lane([])


def test_O6_forged_submissions_get_their_responses_and_leave_the_admission_window_free():
    scenario = start_member(Network(), "lane responses exceeded")
    item = scenario.network.make_item()
    forged = item[:-64] + bytes(64)
    # If these requests kept their places, they would overfill the admission window, which starts at 256 in this
    # project's node (O6).
    scenario.step(submit=[to_hex(forged)], repeat=2_048, wait=200)
    scenario.expect(responses=2_048, lane=[])
    scenario.step(submit=[to_hex(item)], wait=200)
    scenario.expect_lane([item])
