"""Cases for what a validator owes to its lane and to those of its peers, however it times its messages."""

from dataclasses import replace

from sequencer_spec import peer_messages as messages
from sequencer_spec.generators.case import Json
from sequencer_spec.generators.choices import Choice
from sequencer_spec.generators.consensus.scenario import (
    FORGED_SIGNATURE,
    Suite,
    make_have_record,
)
from sequencer_spec.generators.consensus.steps import name_batch
from sequencer_spec.generators.obligations import GRACE_MS, containing, other_than, with_message
from sequencer_spec.types.batch import Batch


def add_outcomes(suite: Suite) -> None:
    """Add the cases to the suite of `lane_steps`."""
    for add_cases in (_add_batches, _add_windows, _add_announcements, _add_responses):
        add_cases(suite)


def _announcement(batch: Batch) -> Json:
    """Return the pattern of messages that include a HAVE for this batch."""
    return with_message("have", tips=containing(name_batch(batch)))


def _add_batches(suite: Suite) -> None:
    """Add cases for a new batch. With only one waiting item, the rules determine its every byte."""
    for length in (0, 2):
        scenario = suite.case(f"An item reaches every peer in a durable batch that continues a lane of {length}", "L1")
        scenario.rely_on(Choice.MEMPOOL)
        scenario.boot_with_lane(length=length)
        scenario.submit(0)
        scenario.wait(GRACE_MS)
        batch = scenario.own_batches[-1]
        for peer in scenario.others:
            scenario.require("L1b.1 L1b.2 L2.1 R1.3 X7.2", sent=with_message("batch", to=peer, batch=name_batch(batch)))
        scenario.forbid("L1b.3", sent=with_message("batch", durable=other_than(["record", "batch"])))

    scenario = suite.case("A batch that was sent survives a crash, and no other takes its position", "L1")
    scenario.rely_on(Choice.MEMPOOL)
    scenario.submit(0)
    scenario.wait(GRACE_MS)
    lane, position, digest = name_batch(scenario.own_batches[0])
    scenario.begin_period()
    scenario.restart()
    scenario.submit(1)
    scenario.wait(GRACE_MS)
    for peer in scenario.others:
        scenario.require("L2b.1", sent=with_message("batch", to=peer, batch=[lane, position, digest]))
    scenario.forbid("L1b.4 X5.1", sent=with_message("batch", batch=[lane, position, other_than(digest)]))


def _add_windows(suite: Suite) -> None:
    """Add cases for the batches that a peer must and must not get."""
    name = "A full lane grows only after finality, and reaches only peers with room"
    scenario = suite.negative(name, "L2", lane_window=2)
    scenario.rely_on(Choice.MEMPOOL)
    lane = scenario.boot_with_lane(length=2)
    third_batch = [scenario.me, 3, "*"]
    scenario.submit(0)
    scenario.wait(GRACE_MS)
    scenario.forbid("L1c.1", stored=containing(third_batch))
    scenario.commit(lane[1])
    scenario.submit(0)
    scenario.wait(GRACE_MS)
    scenario.forbid("L2.2", sent=with_message("batch", batch=third_batch))
    scenario.announce([scenario.peer2], finalized={scenario.me: 1})
    scenario.wait(GRACE_MS)
    scenario.require("L2.1", sent=with_message("batch", to=scenario.peer2, batch=third_batch))

    scenario = suite.case("A peer that connects late gets every batch that it lacks", "L2b")
    scenario.rely_on(Choice.PUSHES)
    lane = scenario.boot_with_lane(length=3, offline=[scenario.peer1])
    scenario.connect_with_hello(scenario.peer1, have=scenario.make_have(lane[0]))
    scenario.wait(GRACE_MS)
    for batch in lane[1:]:
        scenario.require("L2b.1", sent=with_message("batch", to=scenario.peer1, batch=name_batch(batch)))


def _add_announcements(suite: Suite) -> None:
    """Add cases for what a validator must and must not announce."""
    scenario = suite.case("A validator announces a complete chain, but neither a gap nor a fork", "L4")
    scenario.rely_on(Choice.ANNOUNCEMENTS)
    lane = scenario.make_lane(scenario.peer1, length=2)
    fork = scenario.make_fork(scenario.peer1, parent=lane[0])
    scenario.push(lane[1])
    scenario.wait(GRACE_MS)
    scenario.forbid("L4.2", sent=_announcement(lane[1]))
    scenario.push(*lane)
    scenario.wait(GRACE_MS)
    scenario.require("L4.1", sent=_announcement(lane[1]))
    scenario.forbid("L4.1", sent=with_message("have", durable=[]))
    scenario.push(fork)
    scenario.wait(GRACE_MS)
    scenario.forbid("L4d.1", sent=_announcement(fork))

    scenario = suite.case("Peers learn that a quarter of a lane's window has become final", "L4b", lane_window=8)
    scenario.rely_on(Choice.ANNOUNCEMENTS)
    lane = scenario.push_lane(scenario.peer1, length=2)
    scenario.commit(lane[1])
    scenario.wait(GRACE_MS)
    scenario.require("L4.3 L4b.1", sent=with_message("have", finalized=[tip.position for tip in scenario.head.cut]))

    def add_restart(subject: str, rule: str, *, is_second_logged: bool) -> None:
        name = f"After a restart, a validator never announces the fork {subject}"
        scenario = suite.negative(name, "L4", observe="consensus lanes")
        scenario.rely_on(Choice.ANNOUNCEMENTS)
        first = scenario.make_batch(scenario.peer1)
        second = scenario.make_fork(scenario.peer1)
        scenario.boot(log=[make_have_record(second)] if is_second_logged else [], batches=[first, second])
        scenario.connect(scenario.peer2)
        excluded = first if is_second_logged else second
        scenario.forbid(rule, sent=with_message("hello", have=containing(name_batch(excluded))))
        scenario.forbid(rule, sent=_announcement(excluded))

    add_restart("that its log omits", "L4d.2", is_second_logged=True)
    add_restart("that it wrote second", "L4d.3", is_second_logged=False)


def _add_responses(suite: Suite) -> None:
    """Add cases which show that a validator accepts and serves only the requested batches."""
    scenario = suite.negative("A final block is delivered with neither a forged batch nor another one", "L6c")
    scenario.rely_on(Choice.REQUESTS)
    batch = scenario.make_batch(scenario.peer2)
    unrequested = scenario.make_batch(scenario.peer3)
    scenario.boot(offline=[scenario.peer2])
    scenario.commit(batch)
    scenario.wait(GRACE_MS)
    scenario.respond(unrequested)
    scenario.forbid("L6c.3", stored=containing(name_batch(unrequested)))
    scenario.respond(scenario.make_fork(scenario.peer2))
    scenario.forbid("L6c.1", delivered=containing("*"))
    scenario.respond(replace(batch, signature=FORGED_SIGNATURE), sender=scenario.peer3)
    scenario.forbid("L6c.2", stored=containing(name_batch(batch)))

    scenario = suite.negative("A response has no batch above or below the requested positions", "I14")
    scenario.rely_on(Choice.RESPONSES)
    lane = scenario.push_lane(scenario.peer1, length=3)
    scenario.receive(scenario.peer2, messages.GetBatches(scenario.peer1, lane[1].digest, low=2, high=2))
    scenario.wait(GRACE_MS)
    scenario.forbid("I14.1", sent=with_message("batches", batches=containing(other_than(name_batch(lane[1])))))
    scenario.require(
        "messages#getbatches.1", sent=with_message("batches", to=scenario.peer2, batches=[name_batch(lane[1])])
    )
