"""Cases for what a validator owes to its lane and to those of its peers, however it times its messages."""

from dataclasses import replace

from sequencer_spec import peer_messages as messages
from sequencer_spec.consensus.host import HAVE_RECORD, Record
from sequencer_spec.generators.case import Json, to_hex
from sequencer_spec.generators.consensus.scenario import Scenario, Suite
from sequencer_spec.generators.obligations import GRACE_MS, containing, other_than
from sequencer_spec.signatures import SignatureKind
from sequencer_spec.types.batch import Batch


def add_outcomes(suite: Suite) -> None:
    """Add the cases to the suite of `lane_steps`."""
    for add_cases in (_add_batches, _add_windows, _add_announcements, _add_responses):
        add_cases(suite)


def _name(batch: Batch) -> Json:
    return [batch.header.lane, batch.header.position, to_hex(batch.digest)]


def _message(kind: str, **fields: Json) -> Json:
    return containing({"type": kind, **fields})


def _announcement(batch: Batch) -> Json:
    return _message("have", tips=containing(_name(batch)))


def _boot_with_lane(s: Scenario, length: int, offline: list[int]) -> list[Batch]:
    lane = s.chain(s.me, length)
    records = [Record(SignatureKind.BATCH_HEADER, 0, batch.header.position, batch.digest) for batch in lane]
    s.boot(log=records, batches=lane, offline=offline)
    return lane


def _add_batches(suite: Suite) -> None:
    # With only one waiting item, the rules determine every byte of the batch.
    for length in (0, 2):
        s = suite.case(f"An item reaches every peer in a durable batch that continues a lane of {length}", "L1")
        _boot_with_lane(s, length, offline=[])
        s.submit(0).wait(GRACE_MS)
        for peer in s.others:
            s.require("L1.2 L1.3 L2.1 R1.3 X7.2", sent=_message("batch", to=peer, batch=_name(s.own_batches[-1])))
        s.forbid("L1.4", sent=_message("batch", durable=other_than(["record", "batch"])))

    s = suite.case("A batch that was sent survives a crash, and no other takes its position", "L1")
    s.submit(0).wait(GRACE_MS)
    lane, position, digest = _name(s.own_batches[0])
    s.begin_period().restart().submit(1).wait(GRACE_MS)
    for peer in s.others:
        s.require("L2b.1", sent=_message("batch", to=peer, batch=[lane, position, digest]))
    s.forbid("L1.5 X5.1", sent=_message("batch", batch=[lane, position, other_than(digest)]))


def _add_windows(suite: Suite) -> None:
    s = suite.negative("A full lane grows only after finality, and reaches only peers with room", "L2", lane_window=2)
    lane = _boot_with_lane(s, 2, offline=[])
    third = [s.me, 3, "*"]
    s.submit(0).wait(GRACE_MS).forbid("L1.1", stored=containing(third))
    s.commit(lane[1]).submit(0).wait(GRACE_MS).forbid("L2.2", sent=_message("batch", batch=third))
    s.announce([s.b], finalized={s.me: 1}).wait(GRACE_MS).require("L2.1", sent=_message("batch", to=s.b, batch=third))

    s = suite.case("A peer that connects late gets every batch that it lacks", "L2b")
    lane = _boot_with_lane(s, 3, offline=[s.a])
    s.connect(s.a).hello(s.a, have=s.make_have(lane[0])).wait(GRACE_MS)
    for batch in lane[1:]:
        s.require("L2b.1", sent=_message("batch", to=s.a, batch=_name(batch)))


def _add_announcements(suite: Suite) -> None:
    s = suite.case("A validator announces a complete chain, but neither a gap nor a fork", "L4")
    owner = s.a
    lane = s.chain(owner, 2)
    fork = s.batch(owner, lane[0], item_count=1)
    s.push(lane[1]).wait(GRACE_MS).forbid("L4.2", sent=_announcement(lane[1]))
    s.push(*lane).wait(GRACE_MS).require("L4.1", sent=_announcement(lane[1]))
    s.forbid("L4.1", sent=_message("have", durable=[]))
    s.push(fork).wait(GRACE_MS).forbid("L4.3", sent=_announcement(fork))

    s = suite.case("Peers learn that a quarter of a lane's window has become final", "L4", lane_window=8)
    lane = s.chain(s.a, 2)
    s.push(*lane).commit(lane[1]).wait(GRACE_MS)
    s.require("L4.6 L4.7", sent=_message("have", finalized=[tip.position for tip in s.head.cut]))

    for rule, subject, is_logged in (("L4.4", "that its log omits", True), ("L4.5", "that it wrote second", False)):
        name = f"After a restart, a validator never announces the fork {subject}"
        s = suite.negative(name, "L4", observe="consensus lanes")
        first = s.batch(s.a)
        second = s.batch(s.a, item_count=1)
        log = [Record(HAVE_RECORD, 0, s.a << 48 | 1, second.digest)] if is_logged else []
        excluded = first if is_logged else second
        s.boot(log=log, batches=[first, second]).connect(s.b)
        s.forbid(rule, sent=_message("hello", have=containing(_name(excluded))))
        s.forbid(rule, sent=_announcement(excluded))


def _add_responses(suite: Suite) -> None:
    s = suite.negative("A final block is delivered with neither a forged batch nor another one", "L6")
    batch = s.batch(s.b)
    other = s.batch(s.c)
    s.boot(offline=[s.b]).commit(batch).wait(GRACE_MS)
    s.respond(other).forbid("L6.5", stored=containing(_name(other)))
    s.respond(s.batch(s.b, item_count=1)).forbid("L6.3", delivered=containing("*"))
    s.receive(s.c, messages.Batches(s.b, (replace(batch, signature=bytes(64)),)))
    s.forbid("L6.4", stored=containing(_name(batch)))

    s = suite.negative("A response has no batch above or below the requested positions", "I14")
    lane = s.chain(s.a, 3)
    s.push(*lane).receive(s.b, messages.GetBatches(s.a, lane[1].digest, 2, 2)).wait(GRACE_MS)
    s.forbid("I14.1", sent=_message("batches", batches=containing(other_than(_name(lane[1])))))
