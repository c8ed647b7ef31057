"""What the whole executor of a geth rollup signs while its client is slow, failing or out of step (A38, A49)."""

import pytest

from sequencer_spec.generators.execution.scenario import fail
from sequencer_spec.generators.replication.geth import GethScenario
from sequencer_spec.generators.replication.rollups import OTHER

pytestmark = pytest.mark.usefixtures("real_node")


def test_A38_bundle_that_is_predicted_to_abort_gets_a_verdict_but_later_ones_do_not_see_it():
    scenario = GethScenario("verdict")
    dep = scenario.add_bundle(fail(OTHER))
    first = scenario.add_bound(nonce=0)
    second = scenario.add_bound(nonce=1, data=b"a", deps=(dep,))
    third = scenario.add_bound(nonce=1, data=b"a")
    scenario.deliver_block()
    scenario.expect_verdicts(yes=[first, second], no=[third])
    scenario.gossip(scenario.predict(dep, OTHER))
    scenario.expect_verdicts(yes=[third])
    scenario.step(client="slow")
    scenario.restart()
    scenario.gossip(scenario.predict(dep, OTHER))
    scenario.step(client="ready")
    scenario.expect_verdicts(yes=[first, second, third])


def test_A38b_verdict_waits_until_a_block_has_taken_the_bundle_and_the_client_has_built_its_parent():
    scenario = GethScenario("verdict")
    first = scenario.add_bound(nonce=0)
    scenario.deliver_block()
    second = scenario.add_bound(nonce=1)
    scenario.deliver_block()
    scenario.expect_published([])
    scenario.deliver_block(scenario.predict(first))
    scenario.expect_verdicts(yes=[second])
    third = scenario.add_bound(nonce=2)
    yes = scenario.predict(second)
    scenario.step(client="slow")
    scenario.deliver_block(yes)
    scenario.deliver_block()
    scenario.expect_published([])
    scenario.step(client="ready")
    scenario.expect_verdicts(yes=[third])


def test_A38b_executor_signs_nothing_from_an_error_of_its_client_until_that_works_again():
    scenario = GethScenario("verdict roots")
    scenario.add_plain(nonce=0)
    scenario.deliver_blocks(2)
    scenario.step(client="failed")
    scenario.add_bound(nonce=1)
    scenario.deliver_block()
    scenario.expect_published([])
    scenario.step(client="failed")
    scenario.step(client="ready")
    scenario.expect_published(["roots 3", "verdict"])


def test_A38b_client_that_is_ahead_of_the_node_gives_no_verdict():
    scenario = GethScenario("verdict")
    first = scenario.add_bound(nonce=0)
    scenario.deliver_block()
    second = scenario.add_bound(nonce=1)
    scenario.deliver_block(scenario.predict(first))
    scenario.step(restart="without_blocks")
    scenario.deliver(scenario.network.blocks[0])
    scenario.expect_published([])
    scenario.deliver(scenario.network.blocks[1])
    scenario.expect_verdicts(yes=[second])


def test_A38c_roots_wait_until_the_client_has_built_the_last_sealed_block():
    scenario = GethScenario("roots")
    scenario.add_plain(nonce=0, data=b"a")
    scenario.add_plain(nonce=1, data=b"a")
    first = scenario.add_bound(nonce=2, data=b"a")
    second = scenario.add_bound(nonce=2)
    scenario.deliver_block()
    scenario.deliver_block(scenario.predict(first), scenario.predict(second))
    scenario.expect_published(["roots 2"])
    scenario.add_plain(nonce=3)
    scenario.deliver_block()
    scenario.deliver_block(scenario.make_roots())
    scenario.expect_published(["roots 4"])
    scenario.deliver_block(scenario.make_roots())
    scenario.add_plain(nonce=4)
    scenario.deliver_block()
    scenario.step(client="slow")
    scenario.add_plain(nonce=5)
    scenario.deliver_block()
    scenario.expect_published([])
    scenario.step(restart=True)
    scenario.deliver_block()
    scenario.expect_published([])
    scenario.step(client="ready")
    scenario.expect_published(["roots 8"])


def test_A38c_client_that_lacks_many_blocks_builds_them_all():
    scenario = GethScenario("roots")
    scenario.step(client="slow")
    for _ in range(2):
        scenario.deliver_plain_blocks(17)
    scenario.step(client="ready", observe=[])
    scenario.deliver_block()
    scenario.expect_published(["roots 35"])


def test_A49_executor_keeps_a_geth_rollup_whose_blocks_are_certified_after_a_snapshot():
    scenario = GethScenario("verdict")
    scenario.add_plain(nonce=0)
    scenario.deliver_blocks(2)
    scenario.deliver_block(scenario.make_roots())
    scenario.extend()
    scenario.install_snapshot()
    bundle = scenario.add_bound(nonce=1)
    scenario.deliver_block()
    scenario.expect_verdicts(yes=[bundle])


@pytest.mark.parametrize("executed_height", [0, 1])
def test_A49c_executor_needs_the_snapshots_state_after_a_missed_item_or_an_uncertified_block(executed_height):
    scenario = GethScenario(observe="")
    scenario.add_plain(nonce=0)
    scenario.deliver_blocks(executed_height)
    scenario.grow(3 - executed_height)
    scenario.install_snapshot()
    scenario.expect(needs_state=[3, None])


def test_A38d_false_yes_freezes_the_rollup_again_after_the_node_has_lost_its_blocks():
    scenario = GethScenario("roots")
    scenario.add_plain(nonce=0, data=b"a")
    failing = scenario.add_bound(nonce=1, data=b"a")
    scenario.deliver_block()
    scenario.deliver_block(scenario.make_false_yes(failing))
    scenario.step(restart="without_blocks")
    scenario.deliver(*scenario.network.blocks, observe=[])
    scenario.deliver_block()
    scenario.expect_published([])
