"""Executed items are attributed to their lanes and classified for spam accounting."""

from sequencer.ordering.lanes.spam import ItemClass
from sequencer.protocol.items.bundle import Operation
from sequencer.protocol.items.extensions.encrypted_bundle import MAX_ENCRYPTED_PER_BLOCK
from sequencer.protocol.items.item import check_item
from sequencer.replica.pipeline import classify_items
from tests.support.core.encryption import DecryptingHarness, add_encryption_keys
from tests.support.core.execution import (
    ALICE,
    ALPHA,
    BETA,
    BOB,
    GENESIS,
    make_leg,
    transfer,
    verify_token,
)
from tests.support.core.external_rollups import DELTA, ExternalHarness, yes_verdict


def test_L9_items_are_classified_as_admitted_relayed_duplicate_or_rejected() -> None:
    harness = ExternalHarness()
    harness.run(waiting := harness.bundle(make_leg(DELTA)))
    bundle = harness.bundle(make_leg(ALPHA, Operation("send", (BETA, "USD", BOB, 5))))
    junk = b"junk", check_item(b"junk", GENESIS.item_rules, verify_token)
    items = [harness.make_item(yes_verdict(waiting))] * 2 + [harness.make_item(bundle)] * 2
    block = harness.execute_items([junk, *items, junk])
    classes = [item_class for _, item_class in classify_items([(0, 4), (2, 2)], block)]
    assert classes == [
        ItemClass.REJECTED,
        ItemClass.RELAYED,
        ItemClass.DUPLICATE,
        ItemClass.ADMITTED,
        ItemClass.REJECTED,
        ItemClass.REJECTED,
    ]
    assert [lane for lane, _ in classify_items([(0, 4), (2, 2)], block)] == [0, 0, 0, 0, 2, 2]


def test_L9_plaintexts_belong_to_no_lane_and_displaced_encrypted_bundles_are_exempt() -> None:
    harness = DecryptingHarness(add_encryption_keys(GENESIS))
    leg = make_leg(ALPHA, transfer(BOB, 1), signer=ALICE)
    bundles = [harness.encrypt(harness.make_bundle(leg)) for _ in range(MAX_ENCRYPTED_PER_BLOCK + 2)]
    classes = classify_items([(0, MAX_ENCRYPTED_PER_BLOCK), (2, 2)], harness.execute(*bundles))
    assert classes == [(0, ItemClass.RELAYED)] * MAX_ENCRYPTED_PER_BLOCK + [(2, ItemClass.DUPLICATE)] * 2
