"""A validator announces only one batch per position of a forked lane, even across restarts (L4d)."""

import pytest

from sequencer.protocol.chain.batch import Batch
from sequencer.protocol.host.effects import Broadcast, PersistBatch, PersistVote
from sequencer.protocol.host.peer_messages import HaveEntry
from sequencer.protocol.host.recovery import RecordKind, VoteRecord, compute_have_number, split_have_number
from sequencer.protocol.primitives import Tip
from tests.support.core.committee import tip
from tests.support.core.lanes import ROOT_CUT, SIGNERS, LanesHarness, have_entry

CHOSEN = SIGNERS.chain(1, 3, "chosen")
FORK = SIGNERS.chain(1, 3, "fork")


class RestartableNode:
    """A validator's lanes together with its disk, which consists of `stored` and `log`."""

    def __init__(self) -> None:
        self.harness = LanesHarness()
        self.stored: list[Batch] = []
        self.log: list[VoteRecord] = []

    def persist(self) -> RestartableNode:
        self.stored += [e.batch for e in self.harness.effects if isinstance(e, PersistBatch)]
        self.log += self.harness.records
        return self

    def push(self, *batches: Batch) -> RestartableNode:
        for batch in batches:
            self.harness.push(batch)
            self.persist()
        return self

    def fetch(self, *batches: Batch) -> RestartableNode:
        """Fetch the first batch for a vote and receive `batches` as the response."""
        self.harness.fetch(tip(batches[0]))
        self.harness.respond(1, *batches)
        return self.persist()

    def restart(self, order: int = 1, floor: Tip = ROOT_CUT[1]) -> RestartableNode:
        """Restart from the stored batches above `floor`, in write order (1) or reversed (-1)."""
        self.harness = LanesHarness(cut=(ROOT_CUT[0], floor, *ROOT_CUT[2:]))
        self.stored = [batch for batch in self.stored if batch.header.position > floor.position]
        self.harness.lanes.restore(self.stored[::order], self.log)
        self.harness.step()
        return self.persist()

    @property
    def announced(self) -> HaveEntry | None:
        return self.harness.announced()


@pytest.mark.parametrize("order", [1, -1])
def test_L4d_O2_fork_stored_before_the_announced_batch_is_not_announced_after_a_restart(order: int) -> None:
    node = RestartableNode().fetch(FORK[1]).push(*CHOSEN[:2])
    assert node.announced == have_entry(CHOSEN[1])
    assert node.restart(order, tip(CHOSEN[0])).announced == have_entry(CHOSEN[1])
    assert node.restart(order, tip(FORK[0])).announced == have_entry(CHOSEN[1])


@pytest.mark.parametrize("order", [1, -1])
def test_L4d_fork_stored_after_the_announced_batch_is_not_announced_after_a_restart(order: int) -> None:
    node = RestartableNode().push(*CHOSEN[:2]).fetch(FORK[1], FORK[0])
    assert node.restart(order).announced == have_entry(CHOSEN[1])


def test_L4d_choice_made_at_one_restart_survives_the_next() -> None:
    node = RestartableNode().fetch(FORK[1]).fetch(CHOSEN[1]).restart(-1, tip(CHOSEN[0]))
    first = node.announced
    assert first == have_entry(CHOSEN[1])
    assert node.restart(1, tip(CHOSEN[0])).announced == first


def test_L4d_choice_is_logged_before_it_is_announced() -> None:
    node = RestartableNode().fetch(FORK[1]).push(CHOSEN[0])
    node.harness.advance_to(node.harness.now_ms + 1_000)
    kinds = [type(effect) for effect in node.push(CHOSEN[1]).harness.effects]
    assert kinds == [PersistBatch, PersistVote, Broadcast]
    assert node.log == [VoteRecord(RecordKind.HAVE, 0, compute_have_number(1, 2), CHOSEN[1].digest)]


def test_L4d_lane_without_forks_logs_no_choice() -> None:
    node = RestartableNode().push(*CHOSEN).restart()
    assert (node.log, node.announced) == ([], have_entry(CHOSEN[2]))


def test_L4d_full_node_logs_no_choice() -> None:
    node = LanesHarness(index=None)
    node.fetch(tip(FORK[0])).respond(1, FORK[0])
    node.fetch(tip(CHOSEN[0])).respond(1, CHOSEN[0])
    assert node.records == []


def test_L4d_finalizing_the_other_fork_overrides_the_choice() -> None:
    node = RestartableNode().push(*CHOSEN[:2]).fetch(FORK[2], FORK[1], FORK[0])
    node.harness.finalize(1, tip(FORK[1]))
    assert node.persist().announced == have_entry(FORK[2])
    assert node.restart(1, tip(FORK[1])).announced == have_entry(FORK[2])


def announce_above_finalized_fork() -> RestartableNode:
    """Return a node that announced a batch on top of a finalized fork, without persisting the finalization."""
    node = RestartableNode().push(*CHOSEN[:2])
    node.harness.finalize(1, tip(FORK[1]))
    assert node.push(FORK[2]).announced == have_entry(FORK[2])
    return node


def test_L4d_R1_announcement_still_binds_after_a_restart_with_a_lower_floor() -> None:
    node = announce_above_finalized_fork().restart()
    assert node.announced == have_entry(CHOSEN[1])
    assert node.push(CHOSEN[2]).announced == have_entry(CHOSEN[1])
    assert node.restart().fetch(*reversed(CHOSEN)).announced == have_entry(CHOSEN[1])
    node.harness.finalize(1, tip(FORK[1]))
    assert node.persist().announced == have_entry(FORK[2])


@pytest.mark.parametrize("has_record", [True, False])
def test_L4d_first_stored_batch_binds_after_a_restart_with_or_without_a_log_record(has_record: bool) -> None:
    node = announce_above_finalized_fork().fetch(CHOSEN[2])
    node.log = node.log if has_record else []
    assert node.restart().announced == have_entry(CHOSEN[1])


def test_L4d_D1_restored_batch_is_logged_as_the_choice_when_a_fork_arrives() -> None:
    node = announce_above_finalized_fork().restart().fetch(CHOSEN[2])
    assert node.restart(-1).announced == have_entry(CHOSEN[1])
    assert VoteRecord(RecordKind.HAVE, 0, compute_have_number(1, 3), FORK[2].digest) in node.log


@pytest.mark.parametrize(("lane", "position"), [(0, 1), (127, 2**48 - 1)])
def test_have_record_number_round_trips_lane_and_position(lane: int, position: int) -> None:
    assert split_have_number(compute_have_number(lane, position)) == (lane, position)


def test_L4d_logged_choice_binds_even_if_its_batches_are_lost() -> None:
    node = RestartableNode().push(CHOSEN[0]).fetch(FORK[0])
    node.stored.clear()
    assert node.restart().push(FORK[0]).announced is None
    assert node.push(CHOSEN[0]).announced == have_entry(CHOSEN[0])
