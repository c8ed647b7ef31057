"""Creation, pushing and retransmission of a validator's own batches (L1, L2, L2b)."""

from collections.abc import Callable

import pytest

from sequencer.ordering.lanes.own_lane import MAX_WAITING_BYTES
from sequencer.ordering.lanes.spam import ItemClass
from sequencer.protocol.chain.batch import Batch, decode_payload
from sequencer.protocol.errors import LocalError
from sequencer.protocol.host.effects import PersistBatch, PersistVote, Send
from sequencer.protocol.host.peer_messages import HaveEntry
from sequencer.protocol.host.recovery import RecordKind
from sequencer.protocol.parameters import MAX_BATCH_ITEMS, Parameters
from sequencer.protocol.primitives import Tip
from tests.support.core.committee import PARAMETERS, VERIFY, at, make_signer, name_digest, set_tip, tip
from tests.support.core.lanes import BATCH_MS, ROOT_CUT, SIGNERS, LanesHarness, have_entry

WINDOW = PARAMETERS.lane_window
ADVANCE = PARAMETERS.max_lane_advance


def get_batches(node: LanesHarness) -> list[Batch]:
    return [e.batch for e in node.effects if isinstance(e, PersistBatch)]


def get_own_batch(node: LanesHarness, position: int) -> Batch:
    chain = node.lanes.get_chain(0, Tip(position, get_own_digest(node, position)), position - 1)
    assert chain is not None
    return chain[0]


def get_own_digest(node: LanesHarness, position: int) -> bytes:
    cut = node.lanes.get_proposable_cut(SIGNERS.root.cut, (position,) * 4, is_stable=True)
    return cut[0].digest


def test_L1_quiet_lane_builds_a_batch_at_once() -> None:
    node = LanesHarness().add(b"a")
    assert len(get_batches(node)) == 1
    assert len(get_batches(node.advance_to(BATCH_MS).add(b"b"))) == 1


def test_L1_busy_lane_counts_the_interval_from_the_previous_batch() -> None:
    node = LanesHarness().add(b"a").advance_to(BATCH_MS - 1).add(b"b")
    assert (get_batches(node), node.lanes.get_timer()) == ([], BATCH_MS)


def test_L1_batch_holds_items_in_arrival_order() -> None:
    batch = get_batches(LanesHarness().add().add(b"a").add(b"b", b"c").advance_to(BATCH_MS))[0]
    assert decode_payload(batch.payload) == (b"a", b"b", b"c")


def test_L1b_first_batch_has_position_1_and_the_owners_signature() -> None:
    batch = get_batches(LanesHarness().build())[0]
    header = batch.header
    signature = batch.signature
    assert (header.lane, header.position, header.parent, header.item_count) == (0, 1, bytes(32), 1)
    assert VERIFY(make_signer(0).public_key, header.compute_signing_bytes(SIGNERS.network_id), signature)


def test_L1_reaching_the_target_size_builds_a_batch_immediately() -> None:
    node = LanesHarness().build().add(*[bytes(65_000)] * 3)
    assert [batch.header.item_count for batch in get_batches(node)] == [3]


def test_L1_batches_stay_within_the_size_limit() -> None:
    node = LanesHarness()
    for number in range(9):
        assert node.lanes.add_item(name_digest(str(number)), bytes(60_000), at(0))
    sizes = [(len(b.payload) <= PARAMETERS.max_batch_bytes, b.header.item_count) for b in get_batches(node.step())]
    assert sizes == [(True, 4), (True, 4)]


def test_A14h_relayed_items_bypass_a_full_queue_as_far_as_they_fit_into_one_batch() -> None:
    node = LanesHarness()
    number = 0
    while node.lanes.add_item(number.to_bytes(32, "big"), bytes(60_000), at(0)):
        number += 1
    large = [bytes([first]) * 60_000 for first in range(1, 6)]
    assert node.lanes.add_relayed([*large, b"small"], at(0))
    batches = [
        decode_payload(batch.payload) for batch in get_batches(node.step()) + get_batches(node.advance_to(60_000))
    ]
    assert batches[0] == (*large[:4], b"small")
    assert sum(map(len, batches)) == number + 5


def test_A14h_latest_relayed_items_take_the_next_free_position_of_a_full_window() -> None:
    node = LanesHarness()
    while node.lanes.can_close_batch:
        node.lanes.add_relayed([b"early"], at(0))
    first = get_batches(node.step())[0]
    node.lanes.add_item(name_digest("transaction"), b"transaction", at(0))
    assert not node.lanes.add_relayed([b"outdated"], at(0))
    assert not node.lanes.add_relayed([b"certificate"], at(0))
    node.lanes.on_finalized((Tip(1, first.digest), *[Tip(0, bytes(32))] * 3), at(0))
    batches = get_batches(node.advance_to(60_000))
    assert decode_payload(batches[-1].payload) == (b"certificate", b"transaction")


def test_L1_items_beyond_the_count_limit_go_into_the_next_batch() -> None:
    node = LanesHarness()
    for number in range(MAX_BATCH_ITEMS + 5):
        node.lanes.add_item(number.to_bytes(32, "big"), b"x", at(0))
    batches = get_batches(node.advance_to(BATCH_MS)) + get_batches(node.advance_to(2 * BATCH_MS))
    assert [batch.header.item_count for batch in batches] == [MAX_BATCH_ITEMS, 5]


def test_L1b_batch_and_log_record_are_persisted_before_the_push() -> None:
    node = LanesHarness().hello(1).build()
    assert [type(effect) for effect in node.effects][:3] == [PersistBatch, PersistVote, Send]


def test_L1b_log_record_holds_the_position_and_digest() -> None:
    node = LanesHarness().build()
    records = [e.record for e in node.effects if isinstance(e, PersistVote)]
    assert [(r.kind, r.number, r.digest) for r in records] == [(RecordKind.OWN_BATCH, 1, get_batches(node)[0].digest)]


def test_L1b_batch_links_to_its_predecessor() -> None:
    node = LanesHarness().build(2)
    assert get_own_batch(node, 2).header.parent == get_own_batch(node, 1).digest


def test_L1c_full_window_stops_batching_and_sets_no_timer() -> None:
    node = LanesHarness().build(WINDOW).add(b"late")
    node.advance_to(2 * node.now_ms)
    assert (node.announced_position(0), node.lanes.get_timer()) == (WINDOW, None)


def test_L1c_finalization_reopens_the_window() -> None:
    node = LanesHarness().build(WINDOW).add(b"late")
    node.advance_to(2 * node.now_ms)
    node.finalize(0, Tip(1, get_own_digest(node, 1)))
    assert [batch.header.position for batch in get_batches(node)] == [WINDOW + 1]


@pytest.mark.parametrize(("count", "blocks"), [(1, 1), (ADVANCE, 1), (ADVANCE + 1, 2), (3 * ADVANCE, 3)])
def test_L1d_backlog_delays_small_batches_but_not_full_ones(count: int, blocks: int) -> None:
    node = LanesHarness().build(count).add()
    assert (node.lanes.get_timer() or 0) - node.now_ms == blocks * BATCH_MS
    node.add(bytes(PARAMETERS.batch_target_bytes)).advance_to(node.now_ms)
    assert node.announced_position(0) == count + 1


def test_L1d_L9_throttled_lane_waits_one_delay_per_unfinalized_batch() -> None:
    node = LanesHarness()
    for block in range(PARAMETERS.max_delivery_lag + 1):
        node.lanes.on_executed([] if block else [(0, ItemClass.REJECTED)])
    node.build(3).add()
    assert (node.lanes.get_timer() or 0) - node.now_ms == 3 * BATCH_MS


def test_L1d_lane_slows_down_while_blocks_order_only_one_of_several_batches() -> None:
    node = LanesHarness().build(5).add()
    own = node.lanes.own
    assert own is not None
    own.on_finalized(0, 1)
    assert own.get_flush_time(1) == node.now_ms + 3 * max(BATCH_MS, PARAMETERS.pace_ms)
    own.on_finalized(1, 3)
    assert own.get_flush_time(3) == node.now_ms + BATCH_MS


def test_L1b_restart_continues_after_the_newest_signed_batch() -> None:
    before = get_batches(LanesHarness().build())[0]
    node = LanesHarness(own_top=tip(before))
    node.lanes.restore([before])
    batch = get_batches(node.build())[0]
    assert (batch.header.position, batch.header.parent) == (2, before.digest)


def test_L1b_restored_batch_is_logged_before_it_is_pushed() -> None:
    """A crash between the block store's sync and the vote log's leaves a batch without its record."""
    before = get_batches(LanesHarness().build())[0]
    node = LanesHarness(own_top=tip(before))
    node.lanes.restore([before])
    node.hello(1)
    assert [type(e) for e in node.effects if isinstance(e, PersistVote | Send)] == [PersistVote, Send]
    assert (node.logged, node.pushed(1)) == ([1], [1])


def test_L1b_restored_batch_of_another_lane_is_not_logged() -> None:
    before = get_batches(LanesHarness().build())[0]
    node = LanesHarness(index=1)
    node.lanes.restore([before])
    assert node.step().logged == []


def test_L1_full_queue_rejects_items() -> None:
    node = LanesHarness(own_top=Tip(10_000, name_digest("far")))
    taken = [node.lanes.add_item(n.to_bytes(32, "big"), bytes(65_000), at(0)) for n in range(70)]
    assert (taken.count(True), taken[-1]) == (MAX_WAITING_BYTES // 65_005 + 1, False)


def test_L1_adding_directly_to_a_full_queue_raises_local_error() -> None:
    own = LanesHarness(own_top=Tip(10_000, name_digest("far"))).lanes.own
    assert own is not None
    with pytest.raises(LocalError):  # noqa: PT012 # the bound is reached on the way
        for number in range(100):
            own.add(number.to_bytes(32, "big"), bytes(65_000), 0)


@pytest.mark.parametrize("node", [LanesHarness(is_owner=False), LanesHarness(index=None)])
def test_D1_observers_and_full_nodes_have_no_lane(node: LanesHarness) -> None:
    assert not node.lanes.add_item(name_digest("x"), b"x", at(0))


# Pushing


def test_L2_batch_is_pushed_to_every_connected_peer_once() -> None:
    node = LanesHarness().hello(1).hello(3).build()
    first = [node.pushed(peer) for peer in range(4)]
    assert (first, node.step().effects) == ([[], [1], [], [1]], [])


def test_L2b_newly_connected_peer_receives_its_missing_batches_in_order() -> None:
    node = LanesHarness().build(5)
    node.hello(1, HaveEntry(0, 2, get_own_digest(node, 2)))
    assert node.pushed(1) == [3, 4, 5]


def test_L2b_reconnected_peer_receives_unacknowledged_batches_again() -> None:
    node = LanesHarness().hello(1).build(3)
    node.lanes.on_disconnected(1)
    assert node.hello(1).pushed(1) == [1, 2, 3]


def test_L2b_repeated_hello_triggers_no_retransmission() -> None:
    node = LanesHarness().hello(1).build(10)
    assert [node.hello(1).pushed(1) for _ in range(5)] == [[]] * 5


def test_L2_disconnected_peer_receives_no_pushes() -> None:
    node = LanesHarness().hello(1).build()
    node.lanes.on_disconnected(1)
    assert (node.build().pushed(1), node.advance_to(60_000).pushed(1)) == ([], [])


def test_L3_push_stays_within_the_receivers_window() -> None:
    node = LanesHarness().hello(1).build(WINDOW)
    node.finalize(0, Tip(10, get_own_digest(node, 10)))
    assert node.build(5).pushed(1) == []


def test_L3_push_resumes_when_the_receiver_reports_finalization() -> None:
    node = LanesHarness().hello(1).build(WINDOW)
    node.have(1, have_entry(get_own_batch(node, WINDOW))).finalize(0, Tip(10, get_own_digest(node, 10)))
    node.build(5).have(1, delivered=(3, 0, 0, 0))
    assert node.pushed(1) == [WINDOW + 1, WINDOW + 2, WINDOW + 3]


def test_L2b_slow_peer_is_not_sent_a_batch_twice_on_one_connection() -> None:
    node = LanesHarness().hello(1).build(2)
    assert (node.lanes.get_timer(), node.advance_to(60_000).pushed(1), node.have(1).pushed(1)) == (None, [], [])


def test_L2b_batches_that_the_peer_obtained_elsewhere_are_not_pushed() -> None:
    node = LanesHarness().hello(1).build(WINDOW)
    node.finalize(0, Tip(20, get_own_digest(node, 20)))
    node.build(10)
    top = get_own_batch(node, WINDOW + 8)
    assert node.have(1, have_entry(top), delivered=(20, 0, 0, 0)).pushed(1) == [WINDOW + 9, WINDOW + 10]


def test_L2b_have_for_a_nonexistent_position_does_not_stop_later_pushes() -> None:
    node = LanesHarness().hello(1).hello(2).build()
    node.have(1, HaveEntry(0, 2**60, name_digest("invented")))
    node.build()
    assert (node.pushed(1), node.pushed(2)) == ([2], [2])


@pytest.mark.parametrize("act", [lambda h: h, lambda h: h.have(1), lambda h: h.have(1, delivered=(2**60, 0, 0, 0))])
def test_no_timer_stays_due_after_it_has_fired(act: Callable[[LanesHarness], LanesHarness]) -> None:
    node = act(LanesHarness().hello(1).hello(2).build(3).add(b"x"))
    for _ in range(50):
        timer = node.lanes.get_timer()
        if timer is None:
            break
        node.advance_to(max(timer, node.now_ms))
        after = node.lanes.get_timer()
        assert after is None or after > node.now_ms


def test_L1d_lengthened_interval_postpones_the_next_batch() -> None:
    node = LanesHarness().add(b"a")
    assert node.lanes.own is not None
    node.lanes.own.interval_ms = 3 * BATCH_MS
    node.advance_to(BATCH_MS).add(b"b")
    assert (get_batches(node), node.lanes.get_timer()) == ([], 3 * BATCH_MS)


def test_L2_owner_pauses_before_its_batches_exceed_the_memory_budget_of_peers() -> None:
    owner = LanesHarness(0)
    peer = LanesHarness(1)
    for _ in range(400):
        owner.lanes.add_item(bytes(32), bytes(62_000), at(0))
        for effect in owner.step().effects:
            if isinstance(effect, PersistBatch):
                peer.push(last := effect.batch)
    assert peer.lanes.counters.batches_over_budget == 0
    cut = set_tip(ROOT_CUT, 0, Tip(last.header.position, last.digest))
    owner.lanes.on_finalized(cut, at(0))
    owner.lanes.on_delivered(cut)
    assert any(isinstance(effect, PersistBatch) for effect in owner.step().effects)


def test_L1_next_batch_skips_the_interval_once_the_previous_one_is_finalized() -> None:
    node = LanesHarness().add(b"a")
    assert node.lanes.own is not None
    assert get_batches(node.add(b"b")) == []
    node.lanes.on_finalized(set_tip(ROOT_CUT, 0, node.lanes.own.top), at(0))
    assert len(get_batches(node.step())) == 1


def test_L2b_batches_above_one_that_the_disk_lost_are_pushed_once_they_can_be_in_order() -> None:
    before = LanesHarness().build(3)
    first, lost, last = (get_own_batch(before, position) for position in (1, 2, 3))
    node = LanesHarness(own_top=tip(last))
    node.lanes.restore([first, last])
    assert node.hello(1, have_entry(lost)).pushed(1) == [3]
    assert node.hello(2).pushed(2) == [1]
    node.lanes.add_verified([lost], at(0))
    assert (node.step().pushed(2), node.pushed(1)) == ([2, 3], [])


@pytest.mark.parametrize(
    ("batches", "items", "is_full"), [(ADVANCE, 4, True), (ADVANCE, 3, False), (ADVANCE - 1, 8, False)]
)
def test_P4b_lane_is_full_if_it_takes_all_its_places_with_large_batches(batches, items, is_full) -> None:
    node = LanesHarness(parameters=Parameters(max_lane_advance=ADVANCE))
    for _ in range(batches):
        node.advance_to(node.now_ms + 10 * BATCH_MS).add(*[bytes(60_000)] * items)
    cut = node.lanes.get_proposable_cut(ROOT_CUT, (ADVANCE,) * 4, is_stable=True)
    assert (cut[0].position, node.lanes.has_full_lane(ROOT_CUT, cut)) == (batches, is_full)
