"""Tests of how a bundle's status is derived from its trace."""

import pytest
from msgspec import structs

from sequencer.api.results.submissions import BundleStatus
from sequencer.node.rpc.bundle_trace import BundleTrace
from sequencer.ordering.mempool.tables import DroppedTx, DropReason
from sequencer.protocol.items.extensions.inbox import FORCED_ONLY_HEIGHT
from sequencer.protocol.items.outcome import ItemResult, Reason, Status
from tests.support.rpc_backend import make_genesis, make_transfer

ID = bytes(32)
OTHER = bytes(31) + b"\x01"
BUNDLE = make_transfer(make_genesis(), 0).bundle


def make_result(status: Status, reason: str = "") -> ItemResult:
    return ItemResult(0, ID, status, reason, 0)


@pytest.mark.parametrize(
    ("trace", "status"),
    [
        (BundleTrace(ID), BundleStatus.UNKNOWN),
        (BundleTrace(ID, BUNDLE), BundleStatus.PENDING),
        (BundleTrace(ID, dropped=DroppedTx(DropReason.REPLACED, 3, OTHER)), BundleStatus.REPLACED),
        (BundleTrace(ID, dropped=DroppedTx(DropReason.EXPIRED, 3, None)), BundleStatus.EXPIRED),
        (BundleTrace(ID, BUNDLE, 4, make_result(Status.PENDING)), BundleStatus.PENDING),
        (BundleTrace(ID, BUNDLE, 4, make_result(Status.COMMIT)), BundleStatus.COMMITTED),
        (BundleTrace(ID, BUNDLE, 4, make_result(Status.ABORT, "TIMEOUT:gamma")), BundleStatus.ABORTED),
        (BundleTrace(ID, None, 4, make_result(Status.INADMISSIBLE, "SEQUENCE_USED")), BundleStatus.REPLACED),
        (BundleTrace(ID, None, 4, make_result(Status.INADMISSIBLE, "EXPIRED")), BundleStatus.EXPIRED),
        (BundleTrace(ID, None, 4, make_result(Status.INADMISSIBLE, "SEQUENCE_GAP")), BundleStatus.INADMISSIBLE),
    ],
)
def test_trace_maps_to_the_expected_status(trace: BundleTrace, status: BundleStatus) -> None:
    assert trace.status is status


@pytest.mark.parametrize("reason", [reason.value for reason in Reason])
@pytest.mark.parametrize("status", Status)
def test_A8_every_result_maps_to_a_status_and_none_is_partial(status: Status, reason: str) -> None:
    name = BundleTrace(ID, BUNDLE, 1, make_result(status, reason)).status.value
    assert name in {"pending", "committed", "aborted", "expired", "replaced", "inadmissible"}


@pytest.mark.parametrize(
    ("valid_from", "reason", "dropped_height", "may_be_wrong"),
    [
        (9, "SEQUENCE_USED", None, True),
        (10, "SEQUENCE_USED", None, False),
        (FORCED_ONLY_HEIGHT, "SEQUENCE_USED", None, True),
        (9, "SEQUENCE_USED", 12, False),
        (9, "EXPIRED", None, False),
        (None, "EXPIRED", None, True),
        (None, "UNFUNDED", None, False),
        (None, None, 8, True),
        (None, None, 9, False),
    ],
)
def test_drop_is_doubtful_only_if_the_bundle_may_have_run_below_height_10(
    valid_from: int | None, reason: str | None, dropped_height: int | None, may_be_wrong: bool
) -> None:
    bundle = make_transfer(make_genesis(), 0, 1).bundle
    trace = BundleTrace(
        ID,
        bundle=None if valid_from is None else structs.replace(bundle, valid_from=valid_from),
        result=None if reason is None else make_result(Status.INADMISSIBLE, reason),
        dropped=None if dropped_height is None else DroppedTx(DropReason.REPLACED, dropped_height, OTHER),
    )
    assert trace.may_be_wrongly_dropped(oldest_height=10) == may_be_wrong
