"""How a validator builds its batches and gets them to everybody. # L1 L2 L2b"""

from __future__ import annotations

from collections.abc import Callable
from itertools import pairwise

import pytest

from sequencer.errors import LocalError
from sequencer.lanes.own_lane import MAX_REPUSH_BATCHES, MAX_WAITING_BYTES
from sequencer.lanes.spam import ItemClass
from sequencer.types.batch import Batch, decode_payload
from sequencer.types.effects import PersistBatch, PersistVote, Send
from sequencer.types.parameters import MAX_BATCH_ITEMS
from sequencer.types.peer_messages import HaveEntry
from sequencer.types.primitives import Tip
from sequencer.types.recovery import RecordKind
from tests.support.committee import PARAMETERS, VERIFY, at, make_signer, name_digest, tip
from tests.support.lanes import BATCH_MS, FETCH_MS, SIGNERS, LanesHarness, have_entry

WINDOW, ADVANCE = PARAMETERS.lane_window, PARAMETERS.max_lane_advance


def get_batches(holder: LanesHarness) -> list[Batch]:
    return [e.batch for e in holder.effects if isinstance(e, PersistBatch)]


def get_own(holder: LanesHarness, position: int) -> Batch:
    chain = holder.lanes.get_chain(0, Tip(position, find_own(holder, position)), position - 1)
    assert chain is not None
    return chain[0]


def find_own(holder: LanesHarness, position: int) -> bytes:
    cut = holder.lanes.get_proposable_cut(SIGNERS.root.cut, (position,) * 4, is_stable=True, now_ms=holder.now_ms)
    return cut[0].digest


def test_L1_batch_is_built_when_its_delay_has_passed() -> None:
    """A lone item waits T_BATCH, and the timer says until when."""
    holder = LanesHarness().add(b"a")
    assert (get_batches(holder), holder.lanes.get_timer()) == ([], BATCH_MS)


def test_L1_batch_holds_what_waited_in_order() -> None:
    """The owner's order is the order of arrival."""
    batch = get_batches(LanesHarness().add(b"a").add(b"b", b"c").advance_to(BATCH_MS))[0]
    assert decode_payload(batch.payload) == (b"a", b"b", b"c")


def test_L1_batch_is_signed_by_its_owner_and_counts_from_1() -> None:
    """Others verify exactly this."""
    header, signature = (batch := get_batches(LanesHarness().build())[0]).header, batch.signature
    assert (header.lane, header.position, header.parent, header.item_count) == (0, 1, bytes(32), 1)
    assert VERIFY(make_signer(0).public_key, header.compute_signing_bytes(SIGNERS.chain_id), signature)


def test_L1_full_target_is_flushed_at_once() -> None:
    """A lane under load does not wait."""
    holder = LanesHarness().add(*[bytes(65_000)] * 3)
    assert [batch.header.item_count for batch in get_batches(holder)] == [3]


def test_L1_batches_stay_within_their_largest_size() -> None:
    """What does not fit waits for the next batch."""
    holder = LanesHarness()
    for number in range(9):
        assert holder.lanes.add_item(name_digest(str(number)), bytes(60_000), at(0))
    sizes = [(len(b.payload) <= PARAMETERS.max_batch_bytes, b.header.item_count) for b in get_batches(holder.step())]
    assert sizes == [(True, 4), (True, 4)]


def test_A14_certificate_goes_before_what_clients_have_filled_the_lane_with() -> None:
    """Bundles wait for it, and abort if it comes too late; clients keep half of each batch."""
    holder, number = LanesHarness(), 0
    while holder.lanes.add_item(number.to_bytes(32, "big"), bytes(60_000), at(0)):
        number += 1
    certificates = [bytes([first]) * 30_000 for first in range(1, 6)]
    added = [holder.lanes.add_certificate(name_digest(str(item[0])), item, at(0)) for item in certificates]
    batches = [decode_payload(batch.payload) for batch in get_batches(holder.step())]
    assert added == [True] * 4 + [False]
    assert batches[0] == (*certificates[:4], bytes(60_000), bytes(60_000))
    assert sum(map(len, batches)) == number + 4


def test_L1_batch_holds_at_most_4096_items() -> None:
    """A longer payload would hold nothing for anybody."""
    holder = LanesHarness()
    for number in range(MAX_BATCH_ITEMS + 5):
        holder.lanes.add_item(number.to_bytes(32, "big"), b"x", at(0))
    batches = get_batches(holder.advance_to(BATCH_MS)) + get_batches(holder.advance_to(2 * BATCH_MS))
    assert [batch.header.item_count for batch in batches] == [MAX_BATCH_ITEMS, 5]


def test_L1_batch_and_its_record_are_durable_before_the_push() -> None:
    """Nobody may see a batch that its owner could forget."""
    holder = LanesHarness().hello(1).build()
    assert [type(effect) for effect in holder.effects][:3] == [PersistBatch, PersistVote, Send]


def test_L1_record_names_position_and_digest() -> None:
    """After a restart the owner knows what it must not sign again."""
    holder = LanesHarness().build()
    records = [e.record for e in holder.effects if isinstance(e, PersistVote)]
    assert [(r.kind, r.number, r.digest) for r in records] == [(RecordKind.OWN_BATCH, 1, get_batches(holder)[0].digest)]


def test_L1_batches_are_chained() -> None:
    """Each names the one before."""
    holder = LanesHarness().build(2)
    assert get_own(holder, 2).header.parent == get_own(holder, 1).digest


def test_L1_window_full_builds_nothing_more() -> None:
    """At most W_LANE batches are open, and the timer does not spin meanwhile."""
    holder = LanesHarness().build(WINDOW).add(b"late").advance_to(20_000)
    assert (holder.announced_position(0), holder.lanes.get_timer()) == (WINDOW, None)


def test_L1_window_opens_when_finality_advances() -> None:
    """What waited is built at once."""
    holder = LanesHarness().build(WINDOW).add(b"late").advance_to(20_000)
    holder.finalize(0, Tip(1, find_own(holder, 1)))
    assert [batch.header.position for batch in get_batches(holder)] == [WINDOW + 1]


@pytest.mark.parametrize(("count", "blocks"), [(0, 1), (ADVANCE, 1), (ADVANCE + 1, 2), (3 * ADVANCE, 3)])
def test_L1_small_batch_waits_longer_the_more_blocks_the_open_ones_need(count: int, blocks: int) -> None:
    """Items gather meanwhile; a full batch waits for nothing."""
    holder = LanesHarness().build(count).add()
    assert (holder.lanes.get_timer() or 0) - holder.now_ms == blocks * BATCH_MS
    holder.add(bytes(PARAMETERS.batch_target_bytes)).advance_to(holder.now_ms)
    assert holder.announced_position(0) == count + 1


def test_L1_L9_small_batch_of_a_lane_under_spam_waits_a_block_for_each_open_one() -> None:
    """Blocks take one at a time of it."""
    holder = LanesHarness()
    for block in range(PARAMETERS.max_delivery_lag + 1):
        holder.lanes.on_executed([] if block else [(0, ItemClass.REJECTED)])
    holder.build(3).add()
    assert (holder.lanes.get_timer() or 0) - holder.now_ms == 3 * BATCH_MS


def test_L1_restart_goes_on_above_the_newest_signed_batch() -> None:
    """A position is never signed twice."""
    before = get_batches(LanesHarness().build())[0]
    holder = LanesHarness(own_top=tip(before))
    holder.lanes.restore([before])
    batch = get_batches(holder.build())[0]
    assert (batch.header.position, batch.header.parent) == (2, before.digest)


def test_L1_restored_batch_is_logged_before_it_is_pushed() -> None:
    """A crash between the sync of the blocks and that of the vote log leaves a batch without its record."""
    before = get_batches(LanesHarness().build())[0]
    holder = LanesHarness(own_top=tip(before))
    holder.lanes.restore([before])
    holder.hello(1)
    assert [type(e) for e in holder.effects if isinstance(e, PersistVote | Send)] == [PersistVote, Send]
    assert (holder.logged, holder.pushed(1)) == ([1], [1])


def test_L1_restored_batch_of_another_lane_is_not_logged() -> None:
    """The vote log holds what its owner signed."""
    before = get_batches(LanesHarness().build())[0]
    holder = LanesHarness(index=1)
    holder.lanes.restore([before])
    assert holder.step().logged == []


def test_L1_lane_without_room_refuses_items() -> None:
    """Beyond 4 MB the mempool keeps what comes."""
    holder = LanesHarness(own_top=Tip(10_000, name_digest("far")))
    taken = [holder.lanes.add_item(n.to_bytes(32, "big"), bytes(65_000), at(0)) for n in range(70)]
    assert (taken.count(True), taken[-1]) == (MAX_WAITING_BYTES // 65_005 + 1, False)


def test_L1_adding_without_asking_for_room_is_the_callers_error() -> None:
    """The bound cannot be passed by mistake."""
    own = LanesHarness(own_top=Tip(10_000, name_digest("far"))).lanes.own
    assert own is not None
    with pytest.raises(LocalError):  # noqa: PT012 # the bound is reached on the way
        for number in range(100):
            own.add(number.to_bytes(32, "big"), bytes(65_000), 0)


@pytest.mark.parametrize("holder", [LanesHarness(is_owner=False), LanesHarness(index=None)])
def test_D1_whoever_may_not_sign_has_no_lane(holder: LanesHarness) -> None:
    """Observers and followers build nothing."""
    assert not holder.lanes.add_item(name_digest("x"), b"x", at(0))


# --- pushing ----------------------------------------------------------------------------


def test_L2_batch_is_pushed_to_every_connected_peer_once() -> None:
    """Push is the dissemination."""
    holder = LanesHarness().hello(1).hello(3).build()
    first = [holder.pushed(peer) for peer in range(4)]
    assert (first, holder.step().effects) == ([[], [1], [], [1]], [])


def test_L2b_peer_that_connects_later_gets_what_it_lacks_in_order() -> None:
    """HELLO says what the peer holds; the rest follows."""
    holder = LanesHarness().build(5)
    holder.hello(1, HaveEntry(0, 2, find_own(holder, 2)))
    assert holder.pushed(1) == [3, 4, 5]


def test_L2b_reconnected_peer_gets_the_lost_suffix_again() -> None:
    """What was in flight when the connection broke is lost."""
    holder = LanesHarness().hello(1).build(3)
    holder.lanes.on_disconnected(1)
    assert holder.hello(1).pushed(1) == [1, 2, 3]


def test_L2b_repeated_hello_costs_no_second_push() -> None:
    """A peer that greets again and again on one connection is no amplifier."""
    holder = LanesHarness().hello(1).build(10)
    assert [holder.hello(1).pushed(1) for _ in range(5)] == [[]] * 5


def test_L2_disconnected_peer_is_not_pushed_to() -> None:
    """Nothing is sent to whoever is not there, and no timer runs for it."""
    holder = LanesHarness().hello(1).build()
    holder.lanes.on_disconnected(1)
    assert (holder.build().pushed(1), holder.advance_to(60_000).pushed(1)) == ([], [])


def test_L3_push_stays_within_the_receivers_window() -> None:
    """The receiver would discard what lies beyond its finalized position + W_LANE."""
    holder = LanesHarness().hello(1).build(WINDOW)
    holder.finalize(0, Tip(10, find_own(holder, 10)))
    assert holder.build(5).pushed(1) == []


def test_L3_push_goes_on_when_the_receiver_reports_finality() -> None:
    """The receiver's HAVE moves its window."""
    holder = LanesHarness().hello(1).build(WINDOW)
    holder.have(1, have_entry(get_own(holder, WINDOW))).finalize(0, Tip(10, find_own(holder, 10)))
    holder.build(5).have(1, delivered=(3, 0, 0, 0))
    assert holder.pushed(1) == [WINDOW + 1, WINDOW + 2, WINDOW + 3]


def test_L2b_peer_without_progress_is_pushed_to_again_after_the_retry_time() -> None:
    """A receiver that never says HAVE lost the batch, or lies."""
    holder = LanesHarness().hello(1).build(2)
    sent_ms = holder.now_ms
    assert (
        holder.advance_to(sent_ms + FETCH_MS - BATCH_MS - 1).pushed(1),
        holder.advance_to(sent_ms + FETCH_MS).pushed(1),
    ) == (
        [],
        [1, 2],
    )


def test_L2b_repeated_pushes_back_off() -> None:
    """A silent receiver costs less and less: 250 ms doubling up to 32 times that."""
    holder = LanesHarness().hello(1).build()
    times: list[int] = []
    while len(times) < 8:
        timer = holder.lanes.get_timer()
        assert timer is not None
        if holder.advance_to(timer).pushed(1):
            times.append(timer)
    gaps = [later - earlier for earlier, later in pairwise(times)]
    assert gaps == [500, 1_000, 2_000, 4_000, 8_000, 8_000, 8_000]


def test_L2b_repeated_push_is_short() -> None:
    """Whoever makes no progress is not sent the whole window again and again."""
    holder = LanesHarness().hello(1).build(40)
    timer = holder.lanes.get_timer()
    assert timer is not None
    assert len(holder.advance_to(timer).pushed(1)) <= MAX_REPUSH_BATCHES


def test_L2b_progress_resets_the_back_off() -> None:
    """A receiver that says HAVE is slow, not silent."""
    holder = LanesHarness().hello(1).build(2).advance_to(FETCH_MS + 50).advance_to(1_000)
    holder.have(1, have_entry(get_own(holder, 1)))
    assert holder.lanes.get_timer() == 1_000 + FETCH_MS


def test_L2b_peer_that_has_everything_is_left_alone() -> None:
    """HAVE for the top ends the pushing."""
    holder = LanesHarness().hello(1).build(2)
    holder.have(1, have_entry(get_own(holder, 2)))
    assert (holder.lanes.get_timer(), holder.advance_to(60_000).pushed(1)) == (None, [])


def test_L2b_what_the_receiver_got_elsewhere_is_not_pushed() -> None:
    """A receiver that fetched ahead of the push window needs only the rest."""
    holder = LanesHarness().hello(1).build(WINDOW)
    holder.finalize(0, Tip(20, find_own(holder, 20)))
    holder.build(10)
    top = get_own(holder, WINDOW + 8)
    assert holder.have(1, have_entry(top), delivered=(20, 0, 0, 0)).pushed(1) == [WINDOW + 9, WINDOW + 10]


def test_L2b_receiver_that_claims_more_than_exists_hurts_only_itself() -> None:
    """A lie about the top stops no push to others, and new batches still go to the liar."""
    holder = LanesHarness().hello(1).hello(2).build()
    holder.have(1, HaveEntry(0, 2**60, name_digest("lie")))
    holder.build()
    assert (holder.pushed(1), holder.pushed(2)) == ([2], [2])


@pytest.mark.parametrize("act", [lambda h: h, lambda h: h.have(1), lambda h: h.have(1, delivered=(2**60, 0, 0, 0))])
def test_timers_always_move_forward(act: Callable[[LanesHarness], LanesHarness]) -> None:
    """After the work of a timer the next is strictly later, or there is none."""
    holder = act(LanesHarness().hello(1).hello(2).build(3).add(b"x"))
    for _ in range(50):
        timer = holder.lanes.get_timer()
        if timer is None:
            break
        holder.advance_to(max(timer, holder.now_ms))
        after = holder.lanes.get_timer()
        assert after is None or after > holder.now_ms
