"""When a whole watcher asserts and challenges, and at what price (W10, W13).

An upload appears as "upload SEQUENCE MAX_PRICE CONTENT".
"""

import pytest

from sequencer.execution.extensions.secured_rollups.uploads import ANNOUNCEMENT_MS
from sequencer.replica.extensions.watcher import MIN_REMAINING_MS, RESEND_HEIGHTS
from sequencer_spec.encoding import encode
from sequencer_spec.execution.secured_rollups.execution import make_true_assertion
from sequencer_spec.execution.secured_rollups.window_clock import MAX_CHALLENGE_PRICE
from sequencer_spec.generators.execution.scenario import leg, op, put
from sequencer_spec.generators.replication.network import BLOCK_INTERVAL_MS
from sequencer_spec.generators.replication.rollups import OWN, RollupScenario
from sequencer_spec.generators.replication.scenario import WRONG_DIGEST
from sequencer_spec.generators.replication.watchers import BOND, make_false_assertion, start_watcher
from sequencer_spec.generators.samples import get_key, get_seed, make_bundle
from sequencer_spec.signatures import sign
from sequencer_spec.types.bundle import Bundle
from sequencer_spec.types.item import SignedBundle
from sequencer_spec.types.uploads import AccountAssertion, Announcement

pytestmark = pytest.mark.usefixtures("real_node")

SMALL_SPARE = 3_000_000
"""Pays for a case's challenges, but is less than a second deposit and than the reserve for two challenges (W13)."""


def order_as_watcher(scenario: RollupScenario, bundle: Bundle) -> None:
    """Deliver a block with a bundle that the watcher has signed."""
    signature = sign(get_seed("own-a"), bundle.signing_bytes)
    scenario.deliver_block(SignedBundle(bundle, (signature,)).item_bytes)


def order_part(scenario: RollupScenario) -> None:
    """Deliver a block with the watcher's next part."""
    assert scenario.node.attester is not None
    order_as_watcher(scenario, scenario.node.attester.watcher.parts[0])


def upload(scenario: RollupScenario, content: object) -> None:
    """Put an upload by Alice in the next block."""
    data = encode(content)
    scenario.add_bundle(leg(0, op("upload", len(data), 0), entries=[data]))


def test_W10_assertion_is_signed_once_it_would_be_admitted_and_again_at_intervals():
    scenario = start_watcher("assertion")
    scenario.expect_published(["assertion 2"])
    # Height 4 is skipped, because it is less than `ASSERTION_HEIGHTS` above that of the first signature.
    scenario.deliver_blocks(6)
    scenario.expect_published(["assertion 8"])
    scenario.add_bundle(put(OWN), no_verdict=True)
    scenario.deliver_blocks(3)
    scenario.deliver_block(make_true_assertion(scenario.state, OWN, 0))
    scenario.expect_published(["assertion 12"])
    scenario.deliver_blocks(4)
    scenario.expect_published(["assertion 16"])
    scenario.deliver_block(make_true_assertion(scenario.state, OWN, 1))
    scenario.deliver_blocks(3)
    scenario.expect_published([])


def test_W10_no_assertion_follows_a_false_root_even_a_final_one():
    scenario = start_watcher("assertion", challenge_ms=2_000)
    scenario.add_bundle(put(OWN), no_verdict=True)
    scenario.deliver_block(make_false_assertion(scenario, steps=[2]))
    scenario.deliver_blocks(5)
    scenario.expect_published([])


def test_W10_no_assertion_follows_a_false_one_that_has_the_true_last_root():
    scenario = start_watcher("assertion")
    scenario.add_bundle(put(OWN), no_verdict=True)
    scenario.deliver_block(make_false_assertion(scenario, steps=[0]))
    scenario.deliver_block()
    scenario.expect_published([])


def test_W13_watcher_uploads_its_assertion_once_the_seats_have_had_their_time():
    scenario = start_watcher("upload", challenge_ms=4_000)
    scenario.deliver_blocks(2)
    scenario.expect_published([])
    scenario.deliver_block()
    scenario.expect_published(["upload 0 * assertion"])
    order_part(scenario)
    scenario.deliver_block()
    scenario.expect_published([])


def test_W13_watcher_keeps_the_fees_of_two_challenges_and_uses_them_for_one():
    scenario = start_watcher("upload", spare=SMALL_SPARE, challenge_ms=2_000)
    scenario.deliver_blocks(2)
    scenario.expect_published([])
    scenario.deliver_block(make_false_assertion(scenario, steps=[0]))
    scenario.expect_published(["upload 0 * challenge 0"])


def test_W13_watcher_announces_a_challenge_reveals_it_once_the_log_has_that_and_then_asserts():
    scenario = start_watcher("upload")
    scenario.step(restart=True)
    scenario.deliver_block(make_false_assertion(scenario, steps=[1, 2]))
    scenario.expect_published(["upload 0 * announcement"])
    scenario.deliver_blocks(RESEND_HEIGHTS)
    scenario.expect_published(["upload 0 * announcement"])
    order_part(scenario)
    scenario.expect_published(["upload 1 * challenge 1"])
    scenario.deliver_block()
    scenario.expect_published([])
    order_part(scenario)
    scenario.expect_published(["upload 2 * assertion"])


def test_W13_challenge_is_not_announced_near_the_end_of_the_window_nor_repeated_while_it_is_queued():
    # A watcher counts the remaining time from the earliest next block, which is 1 ms later.
    scenario = start_watcher("upload", challenge_ms=2 * ANNOUNCEMENT_MS + 1)
    upload(scenario, Announcement(WRONG_DIGEST))
    scenario.deliver_block(make_false_assertion(scenario, steps=[2]))
    scenario.expect_published(["upload 0 * challenge 2"])
    order_part(scenario)
    scenario.deliver_block()
    scenario.expect_published([])


@pytest.mark.parametrize(
    ("lag", "further_parts"), [(RESEND_HEIGHTS, []), (RESEND_HEIGHTS + 1, ["upload 1 * challenge 0"])]
)
def test_W13_watcher_that_lags_far_publishes_its_challenge_with_the_announcement(lag, further_parts):
    scenario = start_watcher("upload", max_delivery_lag=2)
    block = scenario.extend(make_false_assertion(scenario, steps=[0]))
    scenario.network.grow(lag)
    scenario.deliver(block, certified=block.header.height + lag)
    scenario.expect_published(["upload 0 * announcement", *further_parts])


def test_W13_watcher_resumes_its_challenge_after_a_restart():
    scenario = start_watcher("upload", spare=SMALL_SPARE)
    scenario.deliver_block(make_false_assertion(scenario, steps=[0]))
    scenario.step(restart=True, merge=True)
    scenario.deliver_block()
    scenario.expect_published(["upload 0 * challenge 0"])


def test_W13_abandoned_upload_lends_its_deposit_to_a_challenge():
    scenario = start_watcher("upload", spare=SMALL_SPARE)
    first_half = leg(0, op("upload", 2_048, 0), signer=get_key("own-a"), entries=[bytes(1_024)])
    part = make_bundle(first_half, network_id=scenario.genesis.network_id, payer=first_half.signer)
    order_as_watcher(scenario, part)
    scenario.deliver_block(make_false_assertion(scenario, steps=[0]))
    scenario.expect_published(["upload 1 * announcement"])


def test_W13_watcher_keeps_its_steps_across_a_snapshot_that_skips_none():
    scenario = start_watcher("upload")
    scenario.extend()
    scenario.install_snapshot()
    scenario.deliver_block(make_false_assertion(scenario, steps=[1]))
    scenario.expect_published(["upload 0 * announcement"])


def test_W13_watcher_that_has_not_recovered_its_fees_challenges_only_near_the_end_of_the_window():
    # The watcher waits for two blocks. It counts the remaining time from 1 ms after the latest block.
    challenge_ms = MIN_REMAINING_MS + 2 * BLOCK_INTERVAL_MS + 1
    scenario = start_watcher("upload", spare=SMALL_SPARE, challenge_ms=challenge_ms)
    # The reward from so small a bond is less than the fees of the first challenge.
    scenario.add_bundle(leg(0, op("bond", BOND)))
    scenario.deliver_block(make_false_assertion(scenario, steps=[0]))
    scenario.expect_published(["upload 0 * announcement"])
    order_part(scenario)
    order_part(scenario)
    upload(scenario, AccountAssertion(make_false_assertion(scenario, steps=[1])))
    for _ in range(2):
        scenario.deliver_block()
        scenario.expect_published([])
    scenario.deliver_block()
    scenario.expect_published(["upload 2 * announcement"])


def test_W13_watcher_accepts_every_price_at_which_the_window_clock_runs():
    scenario = start_watcher("upload")
    # The price of uploads rises once a block has 32 complete ones (A54). These raise it by almost half.
    for _ in range(44):
        upload(scenario, Announcement(WRONG_DIGEST))
    scenario.deliver_block(make_false_assertion(scenario, steps=[0]))
    scenario.expect_published([f"upload 0 {MAX_CHALLENGE_PRICE} "])
