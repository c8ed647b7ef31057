"""The simulator's scheduler, trace and signature scheme."""

from sequencer.protocol.crypto.signatures import SIGNATURE_BYTES, is_valid_public_key
from sequencer.testing.simulation.runtime.scheduler import Scheduler
from sequencer.testing.simulation.runtime.signatures import SimulatedScheme
from sequencer.testing.simulation.trace import Action, Trace


def test_scheduler_runs_callbacks_by_time_and_then_in_insertion_order() -> None:
    scheduler = Scheduler()
    seen = list[str]()
    for name, time_us in (("late", 20), ("first", 10), ("second", 10)):
        scheduler.call_at(time_us, seen.append, name)
    scheduler.run_until(15)
    assert seen == ["first", "second"]
    assert scheduler.now_us == 15
    scheduler.run_until(30)
    assert seen == ["first", "second", "late"]


def test_scheduler_returns_early_on_stop_or_at_the_event_limit() -> None:
    for stopped_by, expected in (("first", ["first"]), (None, ["first", "second", "third"])):
        scheduler = Scheduler()
        seen = list[str]()
        for time_us, name in enumerate(("first", "second", "third", "fourth")):
            scheduler.call_at(time_us, seen.append, name)
            if name == stopped_by:
                scheduler.call_at(time_us, scheduler.stop)
        scheduler.run_until(10, 2)
        assert seen == expected
        assert scheduler.now_us < 3


def hash_action(
    *,
    time_us: int = 0,
    node: int = 0,
    action: Action = Action.SEND,
    number: int = 0,
    digest: bytes = b"",
    code: int = 0,
) -> str:
    scheduler = Scheduler()
    scheduler.now_us = time_us
    trace = Trace(scheduler)
    trace.add(node, action, number, digest, code)
    return trace.get_hash()


def test_I15_trace_hash_changes_with_every_number_and_digest() -> None:
    hashes = [
        hash_action(),
        hash_action(time_us=1),
        hash_action(node=1),
        hash_action(action=Action.BAN),
        hash_action(number=1),
        hash_action(digest=b"x"),
        hash_action(code=1),
    ]
    assert len(set(hashes)) == len(hashes)


def test_signature_verifies_only_for_its_key_and_message() -> None:
    scheme = SimulatedScheme()
    signer = scheme.make_signer("val0")
    other = scheme.make_signer("val1")
    verify = scheme.make_verifier()
    signature = signer.sign(b"message")
    assert len(signature) == SIGNATURE_BYTES
    assert verify(signer.public_key, b"message", signature)
    assert not verify(signer.public_key, b"another", signature)
    assert not verify(other.public_key, b"message", signature)
    assert not verify(bytes(32), b"message", signature)


def test_simulated_key_is_a_valid_ed25519_key_determined_by_its_name() -> None:
    key = SimulatedScheme().make_signer("val0").public_key
    assert is_valid_public_key(key)
    assert key == SimulatedScheme().make_signer("val0").public_key
