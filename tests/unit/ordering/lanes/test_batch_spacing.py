"""A validator with spare CPU time builds no more batches than distant leaders can order (L1d)."""

import pytest

from sequencer.ordering.lanes.own_lane import OwnLane
from sequencer.protocol.parameters import Parameters
from sequencer.protocol.primitives import Tip
from tests.support.core.committee import TOKEN_SCHEME

PARAMETERS = Parameters()


@pytest.mark.parametrize("block_ms", [100, 400, 600, 2_000, 6_000])
def test_L1d_batches_do_not_queue_for_blocks_at_any_distance(block_ms: int) -> None:
    lane = OwnLane(bytes(32), 0, 0, TOKEN_SCHEME.make_signer("owner"), PARAMETERS, Tip(0, bytes(32)))
    lane.interval_ms = PARAMETERS.batch_interval_ms // 6
    cuts = [0, 0, 0]
    for now_ms in range(0, 50 * block_ms, 5):
        if now_ms % block_ms == 0:
            cuts.append(min(lane.top.position, cuts[-1] + PARAMETERS.max_lane_advance))
        lane.add(bytes(32), b"item", now_ms)
        flush_ms = lane.get_flush_time(floor=cuts[-3])
        if flush_ms is not None and flush_ms <= now_ms:
            lane.build(now_ms)
    assert lane.top.position - cuts[-1] <= PARAMETERS.max_lane_advance
