"""What a whole executor does while it lags, and which state it needs after a snapshot (A13e, A49)."""

import pytest

from sequencer.replica.sync.block_sync import RESPONSE_TIMEOUT_MS
from sequencer.replica.sync.snapshot_download import DOWNLOAD_BASE_MS
from sequencer.replica.sync.state_sync import MIN_ROUND_PAUSE_MS
from sequencer_spec.execution.executor import make_root_attestation
from sequencer_spec.generators.case import to_hex
from sequencer_spec.generators.execution.scenario import fail, put
from sequencer_spec.generators.replication.executors import make_spending, start_behind, start_with_registration
from sequencer_spec.generators.replication.rollups import NEW, OPTIMISTIC, OTHER, OWN, RollupScenario
from sequencer_spec.generators.replication.scenario import WRONG_DIGEST, strip_batches
from sequencer_spec.peer_messages import Batches

pytestmark = pytest.mark.usefixtures("real_node")


def test_A9e_aborted_ancestor_gets_no_verdict_and_stays_in_later_assumptions():
    scenario = RollupScenario("verdict")
    first = scenario.add_bundle(make_spending(OWN, 1))
    second = scenario.add_bundle(make_spending(OWN), fail(OTHER))
    third = scenario.add_bundle(make_spending(OWN))
    scenario.deliver_block()
    scenario.deliver_block(scenario.predict(second, OTHER))
    scenario.expect_verdicts(yes=[third])
    scenario.restart()
    scenario.expect_verdicts(yes=[first, third])
    scenario.deliver_block(scenario.predict(first), merge=True)
    scenario.restart()
    scenario.expect_verdicts(yes=[third])


def test_A13e_executor_does_not_attest_while_the_end_of_its_epoch_is_too_far_ahead():
    scenario = start_behind(epoch_ms=4_000)
    scenario.receive_changes(0, scenario.network.end_epoch(0))
    scenario.deliver(scenario.network.blocks[0])
    scenario.expect_published([])


def test_A13e_executor_does_not_attest_while_too_many_blocks_wait():
    scenario = RollupScenario("roots", max_delivery_lag=2)
    scenario.add_transfer()
    blocks = [scenario.extend(b"item") for _ in range(4)]
    scenario.deliver(*strip_batches(blocks))
    for block in blocks[:2]:
        scenario.expect_published([])
        scenario.receive(0, Batches(lane=0, batches=block.batches))
    scenario.expect_published(["roots 2"])


@pytest.mark.parametrize(("has_executed_change", "is_root_certified"), [(True, False), (False, True), (False, False)])
def test_A49c_executor_downloads_its_state_only_if_it_has_missed_the_last_change(
    has_executed_change, is_root_certified
):
    scenario = RollupScenario("verdict")
    first = scenario.add_bundle(make_spending(OWN))
    scenario.deliver_block()
    change = scenario.extend(scenario.predict(first))
    if has_executed_change:
        scenario.deliver(change)
    roots = make_root_attestation(scenario.state, OWN)
    scenario.extend(*([roots] if is_root_certified else []))

    scenario.install_snapshot()
    if not has_executed_change:
        scenario.expect(height=1, needs_state=[2, to_hex(roots.state_root) if is_root_certified else None])
        # The deadline of the snapshot's download does not apply to the rollup's state.
        scenario.wait(DOWNLOAD_BASE_MS + 1_000)
        scenario.send_state()
    scenario.expect(height=3)

    # These verdicts show that the executor's state has the first bundle's payment.
    second = scenario.add_bundle(make_spending(OWN, 30), fail(OTHER))
    third = scenario.add_bundle(make_spending(OWN, 30))
    scenario.deliver_block()
    scenario.expect_verdicts(yes=[second], no=[third])


def test_A49c_executor_that_cannot_get_its_rollups_state_installs_nothing_and_tries_again():
    scenario = RollupScenario("get_snapshot")
    scenario.add_transfer()
    scenario.extend()
    scenario.install_snapshot()
    scenario.step(rollup_state=None)
    scenario.expect(height=0)
    scenario.expect_after(MIN_ROUND_PAUSE_MS, "get_snapshot to 0 1 2 3")


def test_A49_executor_whose_rollup_has_started_in_the_skipped_blocks_uses_its_initial_state():
    scenario = start_with_registration()
    scenario.grow(3)
    scenario.receive_changes(0, scenario.network.end_epoch(0))
    scenario.install_snapshot()
    scenario.expect(height=3)
    scenario.deliver_block(make_root_attestation(scenario.state, NEW))
    scenario.add_transfer(NEW)
    scenario.add_bundle(put(NEW))
    scenario.deliver_block(observe=["roots", "verdict"])
    scenario.expect_published(["roots 5", "verdict"])


def test_E2c_alarm_during_the_download_of_a_rollup_prevents_the_installation():
    scenario = RollupScenario(observe="")
    scenario.deliver_block()
    scenario.add_transfer()
    scenario.extend()
    scenario.install_snapshot()
    scenario.respond(0, commitment=scenario.network.certify_height(1, exec_root=WRONG_DIGEST))
    scenario.send_state()
    scenario.expect(height=1, alarm=True)


def test_A49_executor_keeps_an_evm_rollup_that_has_not_changed():
    evm = {"vm": "evm", "state": (), "chain_id": 902, "gas_per_second": 2**22}
    scenario = RollupScenario(observe="", own=evm)
    scenario.extend()
    scenario.install_snapshot()
    scenario.expect(height=1)


def test_A49_executor_that_overtakes_a_snapshot_during_the_download_of_its_rollup_resumes_block_sync():
    scenario = RollupScenario(observe="")
    scenario.wait(RESPONSE_TIMEOUT_MS)
    scenario.add_transfer()
    block = scenario.extend()
    scenario.install_snapshot()
    scenario.respond(0, block)
    scenario.expect(height=1)
    scenario.send_state()
    scenario.deliver_block()
    scenario.expect(height=2)


@pytest.mark.parametrize(("own", "missed_blocks"), [({}, 3), (OPTIMISTIC, 4)])
def test_A49_neither_an_executor_that_is_slightly_behind_nor_a_watcher_requests_a_snapshot(own, missed_blocks):
    scenario = RollupScenario("get_snapshot", own, retain_heights=3)
    blocks = scenario.grow(missed_blocks)
    scenario.deliver(blocks[0], head=scenario.prove_head())
    scenario.expect_silence()
    scenario.deliver(*blocks[1:])
    scenario.expect(height=missed_blocks)


def test_A49_executor_that_is_far_behind_takes_a_snapshot_if_its_rollup_has_not_changed():
    scenario = RollupScenario("get_snapshot", retain_heights=3)
    blocks = scenario.grow(4)
    scenario.reveal_history()
    scenario.deliver(blocks[0], head=scenario.prove_head())
    scenario.expect("get_snapshot to 0 1 2 3")
    scenario.send_snapshot()
    scenario.expect(height=4)


def test_A49_executor_that_is_far_behind_replays_its_rollups_last_change_before_it_takes_a_snapshot():
    scenario = RollupScenario("get_snapshot", retain_heights=3)
    blocks = scenario.grow(2)
    scenario.add_transfer()
    blocks += scenario.grow(4)
    scenario.reveal_history()
    scenario.deliver(blocks[0], head=scenario.prove_head())
    scenario.expect("get_snapshot to 0 1 2 3")
    scenario.send_snapshot()
    scenario.expect(height=1)
    scenario.wait(MIN_ROUND_PAUSE_MS)
    scenario.deliver(blocks[1])
    scenario.expect(height=2)
    scenario.deliver(blocks[2])
    scenario.expect("get_snapshot to 0 1 2 3", height=3)
    scenario.send_snapshot()
    scenario.expect(height=6)


def test_A49c_executor_votes_after_a_snapshot_that_skips_unasserted_steps():
    scenario = RollupScenario("verdict", own=OPTIMISTIC)
    scenario.add_bundle(put(OWN), no_verdict=True)
    scenario.grow(3)
    scenario.install_snapshot()
    scenario.send_state()
    bundle = scenario.add_bundle(put(OWN))
    scenario.deliver_block()
    scenario.expect_verdicts(yes=[bundle])
