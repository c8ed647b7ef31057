"""When a whole replica pushes its own batches, and when it announces or reports those of others (L2, L4, L8, X5)."""

import pytest

from sequencer_spec.generators.consensus.scenario import DEFAULTS, HAVE_DELAY_MS, VIEW_TIMEOUT_MS, Scenario
from sequencer_spec.generators.consensus.steps import name_batch

pytestmark = pytest.mark.usefixtures("real_node")


def start_busy(block_count=4):
    """Return a validator after blocks with batches, each of which it has announced before it was final."""
    scenario = Scenario(powers=(1,) * 7, leads=7, observe="lanes")
    for batch in scenario.make_lane(scenario.peer1, length=block_count):
        scenario.push(batch)
        scenario.commit(batch)
    scenario.wait(scenario.genesis.parameters.have_interval_ms)
    return scenario


def test_L2_peer_that_announces_a_batch_before_it_exists_still_gets_it():
    scenario = Scenario(observe="lanes")
    scenario.connect_with_hello(scenario.peer3, have=scenario.make_have(scenario.make_batch(scenario.me)))
    scenario.submit(0)
    scenario.expect_sent("to", *scenario.others)


def test_L2b_tips_of_other_lanes_in_a_hello_neither_delay_the_lane_nor_replace_its_batches():
    scenario = Scenario(observe="lanes")
    have = scenario.make_have(scenario.make_batch(scenario.peer1))
    scenario.boot(offline=[scenario.peer2, scenario.peer3])
    scenario.connect_with_hello(scenario.peer2, have=have)
    scenario.submit(0)
    scenario.expect_sent("to", scenario.peer1, scenario.peer2)
    scenario.connect_with_hello(scenario.peer3, have=have)
    scenario.expect_sent("to", scenario.peer3)


def test_L2b_have_before_the_hello_causes_no_push():
    scenario = Scenario(observe="lanes")
    scenario.boot(offline=[scenario.peer3])
    scenario.submit(0)
    scenario.connect(scenario.peer3)
    scenario.announce([scenario.peer3])
    scenario.expect_silence()


def test_L2_pushes_stop_at_the_receivers_window_until_it_reports_progress():
    scenario = Scenario(lane_window=2, observe="lanes")
    lane = scenario.boot_with_lane(length=2, offline=scenario.others)
    scenario.connect_with_hello(scenario.peer2)
    scenario.connect_with_hello(scenario.peer3)
    scenario.commit(lane[1])
    scenario.wait(300)
    scenario.submit(0)
    scenario.expect_silence()
    scenario.announce([scenario.peer2], finalized={scenario.me: 1})
    scenario.expect("batch")


def test_R1_lane_continues_after_its_logged_position():
    scenario = Scenario(observe="lanes")
    scenario.submit(0)
    scenario.wait(DEFAULTS.batch_interval_ms)
    scenario.restart()
    scenario.expect("batch")
    scenario.wait(200)
    scenario.submit(1)
    scenario.expect_sent("batch", *[name_batch(scenario.own_batches[1])] * len(scenario.others))


def test_O5b_resent_item_gets_no_second_copy():
    scenario = Scenario(observe="lanes")
    scenario.submit(0)
    scenario.wait(DEFAULTS.batch_interval_ms)
    scenario.submit(0)
    scenario.expect_silence()
    scenario.expect_silence_for(300)


def test_L3b_finalized_position_frees_its_place_in_the_reorder_buffer_and_completes_its_successors():
    scenario = Scenario(observe="lanes")
    lane = scenario.make_lane(scenario.peer1, length=36)
    # These 32 batches fill the buffer.
    scenario.push(lane[1], *lane[4:35])
    scenario.commit_without_proposals(lane[1])
    scenario.push(lane[35])
    scenario.respond(lane[1], lane[0])
    scenario.commit_without_proposals(lane[3])
    scenario.expect_count("stored", 32)


def test_L4b_first_have_waits_briefly_and_the_next_one_for_the_whole_interval():
    scenario = Scenario(observe="lanes")
    lane = scenario.make_lane(scenario.peer1, length=3)
    scenario.push(*lane[:2])
    scenario.push_batch(scenario.peer2)
    scenario.expect_after(HAVE_DELAY_MS, "have")
    scenario.push(lane[2])
    scenario.expect_after(DEFAULTS.have_interval_ms, "have")


def test_L4b_finalizing_a_quarter_of_the_lane_window_causes_a_have():
    scenario = Scenario(lane_window=8, observe="lanes")
    lane = scenario.push_lane(scenario.peer1, length=2)
    scenario.commit(lane[0])
    scenario.expect_silence_for(300)
    scenario.commit(lane[1])
    scenario.expect_after(HAVE_DELAY_MS, "have")


def test_L4_logged_votes_keep_no_lane_from_being_announced_after_a_restart():
    scenario = Scenario(observe="lanes")
    scenario.propose_block(view=1)
    scenario.restart()
    for peer in scenario.others:
        scenario.push_batch(peer)
    scenario.submit(0)
    scenario.expect_after(HAVE_DELAY_MS, "have")
    (have,) = scenario.result["sent"]
    assert [lane for lane, _, _ in have["tips"]] == [0, 1, 2, 3]


def test_L4c_no_lane_is_deferred_after_three_blocks_with_batches_and_an_empty_one():
    scenario = start_busy(block_count=3)
    scenario.commit()
    scenario.push_batch(scenario.peer2)
    scenario.expect_after(HAVE_DELAY_MS, "have")


def test_L4c_no_lane_is_deferred_four_views_above_the_finalized_one():
    scenario = start_busy()
    scenario.nullify_views(7)
    scenario.push_batch(scenario.peer2)
    scenario.expect_after(HAVE_DELAY_MS, "have")


def test_L4c_penalized_lane_is_not_deferred():
    scenario = start_busy()
    scenario.announce(scenario.others[:3], late=[scenario.peer2])
    scenario.push_batch(scenario.peer2)
    scenario.expect_after(HAVE_DELAY_MS, "have")


def test_L4c_penalty_ends_the_deferral_of_a_lane():
    scenario = start_busy()
    scenario.push_batch(scenario.peer2)
    scenario.announce(scenario.others[:3], late=[scenario.peer2])
    scenario.expect_after(HAVE_DELAY_MS, "have")


def test_L8_late_lane_is_reported_even_if_nothing_else_is_announced():
    scenario = Scenario(observe="lanes")
    batch = scenario.make_batch(scenario.peer2)
    scenario.propose_block(view=1, tips=[batch])
    scenario.wait(VIEW_TIMEOUT_MS // 2)
    scenario.announce([scenario.peer1, scenario.peer2], batch)
    scenario.expect_sent("late", [scenario.peer2])


def test_L8_wait_for_a_certificate_does_not_make_a_lane_late():
    scenario = Scenario(observe="lanes")
    batch = scenario.make_batch(scenario.peer2)
    scenario.nullify_views(2)
    scenario.propose_block(view=3, tips=[batch])
    scenario.wait(VIEW_TIMEOUT_MS // 2 + 50)
    scenario.nullify_views(1)
    scenario.push(batch)
    scenario.expect_sent("late", [])


def test_X5_batch_from_before_a_restart_is_compared_with_later_ones():
    scenario = Scenario(observe="evidence")
    scenario.push_batch(scenario.peer1)
    scenario.wait(HAVE_DELAY_MS)
    scenario.restart()
    scenario.push(scenario.make_fork(scenario.peer1))
    scenario.expect("evidence")


def test_X5_batch_is_shared_if_a_have_names_another_digest():
    scenario = Scenario(observe="evidence")
    batch = scenario.push_batch(scenario.peer1)
    scenario.announce([scenario.peer2], batch)
    scenario.expect_silence()
    scenario.announce([scenario.peer2], scenario.make_fork(scenario.peer1))
    scenario.expect("signed_digest")
