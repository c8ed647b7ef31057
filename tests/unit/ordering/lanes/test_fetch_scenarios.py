"""When a whole replica fetches batches, whom it asks, and which responses it takes (L6)."""

import pytest

from sequencer.ordering.delivery import CATCH_UP_FETCH_DELAY_MS, MAX_PREFETCH_BLOCKS, OLD_BLOCK_MS
from sequencer.ordering.lanes.batch_fetcher import MAX_REQUESTS_PER_PEER, PEERS_PER_ATTEMPT
from sequencer_spec import peer_messages as messages
from sequencer_spec.consensus.voting import FINALIZE, NOTARIZE
from sequencer_spec.generators.consensus.links import forward
from sequencer_spec.generators.consensus.scenario import DEFAULTS, IDLE_MS, PUSH_WAIT_MS, Scenario
from sequencer_spec.types.block import Tip
from tests.support.core.scenarios import expect_proposal

pytestmark = pytest.mark.usefixtures("real_node")


def test_L6_fetch_for_a_vote_asks_the_owner_and_the_leader_for_the_batches_above_the_parent():
    scenario = Scenario(observe="fetches")
    lane = scenario.make_lane(scenario.peer3, length=3)
    scenario.push(lane[0])
    scenario.commit(lane[0])
    scenario.propose_block(view=2, tips=[lane[2]])
    scenario.expect_after(PUSH_WAIT_MS, "fetch")
    scenario.expect_sent("to", scenario.peer2, scenario.peer3)
    scenario.expect_sent("low", 2, 2)
    scenario.expect_after(DEFAULTS.fetch_retry_ms, "fetch")


def test_I14_two_fetches_that_reach_the_same_batch_request_it_once_and_share_their_peers():
    scenario = Scenario(observe="fetches")
    scenario.boot(offline=[scenario.peer3])
    lane = scenario.make_lane(scenario.peer3, length=2)
    scenario.propose_block(view=1, tips=[lane[0]])
    scenario.nullify_views(1)
    scenario.propose_block(view=2, tips=[lane[1]])
    scenario.wait(100)
    scenario.respond(lane[1])
    scenario.expect_silence()
    scenario.expect_after(DEFAULTS.fetch_retry_ms - 100, "fetch")
    scenario.expect_sent("to", scenario.peer2, scenario.peer3)
    scenario.expect_after(DEFAULTS.fetch_retry_ms, "fetch")
    scenario.expect_sent("to", scenario.peer1, scenario.peer2)


def test_L6c_digest_that_a_leader_names_in_two_lanes_is_fetched_in_each_and_is_valid_in_one():
    scenario = Scenario(observe="consensus fetches")
    scenario.boot(offline=[scenario.peer2])
    batch = scenario.make_batch(scenario.peer2)
    cut = list(scenario.root.cut)
    for owner in (scenario.peer2, scenario.peer3):
        cut[owner] = Tip(position=1, digest=batch.digest)
    scenario.propose_block(view=1, cut=tuple(cut))
    scenario.expect_after(PUSH_WAIT_MS, "fetch")
    scenario.respond(batch)
    scenario.expect_silence()


def test_L6b_request_beyond_the_limit_of_a_peer_waits_until_a_fetch_ends():
    scenario = Scenario(powers=(1,) * 10, observe="fetches")
    for peer in scenario.others[1:]:
        scenario.step({"disconnect": peer})
    batches = [scenario.make_batch(owner) for owner in scenario.others]
    scenario.propose_block(view=1, tips=batches)
    # The fetches of the eight offline lanes start at once, and each asks the leader and the lane's owner.
    scenario.expect_count("sent", MAX_REQUESTS_PER_PEER * PEERS_PER_ATTEMPT)
    scenario.expect_silence_for(200)
    scenario.respond(batches[1])
    scenario.expect_sent("lane", scenario.peer1)
    scenario.expect_after(DEFAULTS.fetch_retry_ms - 200, "fetch")
    scenario.expect_count("sent", (MAX_REQUESTS_PER_PEER - 1) * PEERS_PER_ATTEMPT)


def test_L6b_peer_that_has_announced_only_a_lower_batch_is_not_asked_first():
    scenario = Scenario(powers=(1,) * 5, observe="fetches")
    lane = scenario.make_lane(scenario.peer1, length=2)
    peers = sorted(scenario.others)
    scenario.announce(peers[:2], lane[0])
    scenario.announce(peers[2:], lane[1])
    scenario.commit_without_proposals(lane[1])
    scenario.expect_after(PUSH_WAIT_MS, "fetch")
    scenario.expect_sent("to", *peers[2:])


def test_L6_fetch_for_an_old_block_asks_its_first_two_peers_in_separate_attempts():
    scenario = Scenario(powers=(1,) * 5, observe="fetches")
    peers = sorted(scenario.others)
    batch = scenario.make_batch(scenario.peer1)
    header = scenario.make_block(view=1, tips=[batch])
    scenario.step({"disconnect": batch.header.lane})
    scenario.announce(peers[2:], batch)
    scenario.wait(2 * OLD_BLOCK_MS)
    scenario.certify(FINALIZE, header)
    scenario.respond_with_headers(header)
    for _ in range(PEERS_PER_ATTEMPT):
        scenario.expect_count("sent", 1)
        scenario.expect_after(DEFAULTS.fetch_retry_ms, "fetch")
    scenario.expect_sent("to", *peers[:2])


def test_L6b_fetch_for_a_vote_goes_on_to_the_other_peers_once_its_block_is_final():
    scenario = Scenario(powers=(1,) * 5, observe="fetches")
    scenario.commit(scenario.make_batch(scenario.peer2))
    scenario.wait(PUSH_WAIT_MS)
    scenario.expect_sent("to", scenario.peer1, scenario.peer2)
    scenario.wait(DEFAULTS.fetch_retry_ms)
    scenario.expect_sent("to", *scenario.others[2:])


def test_L6b_forwarder_is_not_asked_for_batches_while_the_leader_is_reachable():
    scenario = Scenario(observe="fetches")
    block = scenario.make_block(view=1, tips=[scenario.make_batch(scenario.peer3)])
    forward(scenario, block, signer=scenario.peer1, sender=scenario.peer2)
    scenario.expect_after(PUSH_WAIT_MS, "fetch")
    scenario.expect_sent("to", scenario.peer1, scenario.peer3)


@pytest.mark.parametrize(
    ("count", "delay_ms"), [(MAX_PREFETCH_BLOCKS, 0), (MAX_PREFETCH_BLOCKS + 1, CATCH_UP_FETCH_DELAY_MS)]
)
def test_R2_fetch_is_delayed_only_if_many_blocks_wait(count, delay_ms):
    scenario = Scenario(observe="lanes")
    scenario.commit_without_proposals(scenario.make_batch(scenario.peer1), count=count)
    scenario.expect_after(PUSH_WAIT_MS + delay_ms, "get_batches")


def test_V6_fetched_batch_allows_the_vote_without_the_batches_of_the_parent_block():
    scenario = Scenario()
    scenario.boot(offline=[scenario.peer3])
    lane = scenario.make_lane(scenario.peer3, length=2)
    parent = scenario.notarize_block(view=1, tips=[lane[0]])
    scenario.propose_block(view=2, parent=parent, tips=[lane[1]])
    scenario.wait(PUSH_WAIT_MS)
    scenario.respond(lane[1])
    scenario.expect("notarize")


def test_V6_fetched_fork_allows_the_vote():
    scenario = Scenario()
    scenario.push_batch(scenario.peer2)
    fork = scenario.make_fork(scenario.peer2)
    scenario.propose_block(view=1, tips=[fork])
    scenario.respond(fork)
    scenario.expect("notarize")


def test_L6c_empty_response_and_batches_that_a_fetch_does_not_name_are_discarded():
    scenario = Scenario(observe="lanes")
    scenario.boot(offline=[scenario.peer2])
    batch = scenario.make_batch(scenario.peer2)
    scenario.propose_block(view=1, tips=[batch])
    scenario.receive(scenario.peer1, messages.Batches(lane=scenario.peer2, batches=()))
    scenario.expect_silence()
    scenario.respond(scenario.make_fork(scenario.peer2))
    scenario.expect(stored=None)
    scenario.receive(scenario.peer1, messages.Batches(lane=scenario.peer3, batches=(batch,)))
    scenario.expect(stored=None)


def test_L6c_fetched_parent_from_another_epoch_bans_its_sender():
    scenario = Scenario()
    scenario.boot(offline=[scenario.peer2])
    lane = scenario.make_lane(scenario.peer2, length=2, epoch=1)
    scenario.propose_block(view=1, tips=[lane[1]])
    scenario.respond(lane[1], lane[0])
    scenario.expect(banned=[scenario.peer1])


def test_P1_leader_fetches_its_parents_header_although_an_older_block_has_become_final():
    scenario = Scenario()
    grandparent = scenario.propose_block(view=1)
    parent = scenario.make_block(view=2, parent=grandparent)
    scenario.certify(NOTARIZE, parent)
    scenario.certify(FINALIZE, grandparent)
    scenario.serve(scenario.others, parent)
    scenario.nullify_views(3)
    scenario.wait(IDLE_MS)
    expect_proposal(scenario, parent_view=2)
