"""A script holds, releases and drops chosen messages between correct nodes."""

from pathlib import Path
from typing import Any

import pytest
import trio

from sequencer.node.store.vote_log import read_records
from sequencer.protocol.host.recovery import RecordKind
from sequencer.testing import Checker, Devnet, DevnetError, Message, ViolationError, wait_until
from sequencer.testing.checker import vote_audit
from tests.support.waiting import pass_virtual_time

pytestmark = pytest.mark.release


def make_devnet(*options: str) -> Devnet:
    return Devnet(rollups="alpha", options=options, time="virtual", seed=1)


def wait_for_blocks(devnet: Devnet) -> None:
    devnet.wait_for_height(devnet.validators, devnet.get_height("val0") + 3)


def test_held_message_is_listed_as_a_fault_and_arrives_when_the_devnet_heals() -> None:
    with make_devnet() as devnet:
        for _ in range(2):
            held = devnet.hold("finalize", sender="val0", receiver="val1")
            message = held.wait_for_message()
            wait_for_blocks(devnet)
            assert message.arrivals.keys() == {"val2", "val3"}
            assert message not in devnet.list_messages(receiver="val1")
            assert [(fault["kind"], fault["nodes"]) for fault in devnet.faults] == [("hold", ["val0"])]

            devnet.heal()
            wait_for_blocks(devnet)
            assert message in devnet.list_messages("finalize", receiver="val1")
            assert devnet.faults == []
            held.release()


def test_released_message_stays_with_another_hold_and_is_lost_if_that_drops_it() -> None:
    with make_devnet() as devnet:
        first = devnet.hold("finalize", sender="val0")
        second = devnet.hold("finalize", sender="val0")
        message = first.wait_for_message()
        first.release()
        assert second.wait_for_message() is message
        second.drop()
        wait_for_blocks(devnet)
        assert message.arrivals == {}


def test_held_message_is_lost_when_its_connection_closes() -> None:
    with make_devnet() as devnet:
        with devnet.hold("finalize", sender="val0") as held:
            message = held.wait_for_message()
            devnet.restart("val0")
        wait_for_blocks(devnet)
        assert message.arrivals == {}


@pytest.mark.parametrize("verb", ["hold", "drop"])
@pytest.mark.parametrize("kinds", [(), ("batch",), ("commitment_vote",)], ids=["all", "batch", "commitment_vote"])
def test_guarantees_hold_after_messages_were_missing_across_the_end_of_an_epoch(
    verb: str, kinds: tuple[str, ...]
) -> None:
    with make_devnet("--epoch-seconds", "3") as devnet, Checker(devnet, rate=2):
        getattr(devnet, verb)(*kinds)
        trio.run(pass_virtual_time, 4)


@pytest.mark.parametrize(
    ("options", "silent", "problem"),
    [
        pytest.param((), ["val2", "val3"], "certificates_lagging", id="within an epoch"),
        pytest.param(("--epoch-seconds", "3"), ["val1", "val2", "val3"], "stalled", id="at the end of an epoch"),
    ],
)
def test_health_names_the_validators_whose_commitment_votes_are_missing(
    options: tuple[str, ...], silent: list[str], problem: str
) -> None:
    with make_devnet(*options) as devnet:
        devnet.drop("commitment_vote", sender=silent)
        trio.run(pass_virtual_time, 20)
        detail = devnet.call("val0", "seq_status")["problems"][problem]
        assert detail.endswith(f"; no matching commitment vote has come from {', '.join(silent)}")


def test_others_owe_progress_while_one_validator_gets_no_messages(capsys: pytest.CaptureFixture[str]) -> None:
    with make_devnet() as devnet, Checker(devnet, rate=2):
        devnet.hold(receiver="val3").wait_for_message()
    summary = capsys.readouterr().err
    assert "progress on 4 nodes" in summary
    assert "commits and RPC answers during hold messages to val3" in summary


def test_hold_that_has_matched_nothing_is_neither_an_excuse_nor_checked() -> None:
    with Devnet(rollups="alpha", time="virtual", seed=1, strict=False) as devnet, Checker(devnet):
        devnet.hold("verdicts")
        devnet.kill("val3")
    assert "commits and RPC answers during kill val3" in devnet.checked


def test_R1_vote_that_was_sent_but_is_not_in_the_vote_log_violates_agreement(monkeypatch: pytest.MonkeyPatch) -> None:
    def read_without_finalize_votes(path: Path) -> object:
        mark, records = read_records(path)
        return mark, [record for record in records if record.kind is not RecordKind.FINALIZE]

    monkeypatch.setattr(vote_audit, "read_records", read_without_finalize_votes)
    with make_devnet() as devnet, pytest.raises(ViolationError, match="vote log lacks: FINALIZE"), Checker(devnet):
        pass


def test_report_of_a_stall_shows_the_messages_as_they_were_before_their_release() -> None:
    with pytest.raises(TimeoutError) as raised, make_devnet() as devnet, devnet.hold("notarize", "nullify"):
        wait_until(lambda: False, 5, "nothing")
    assert "has not reached val1, val2, val3" in raised.value.__notes__[0]


def test_fault_that_matches_nothing_fails_the_run() -> None:
    with pytest.raises(DevnetError) as raised, make_devnet() as devnet:
        devnet.drop("verdicts")
    assert raised.value.reason == "nothing_tested"


def test_predicate_that_raises_fails_the_run_but_no_node() -> None:
    def divide_by_zero(message: Message, receiver: str) -> bool:
        raise ZeroDivisionError

    with pytest.raises(DevnetError, match="ZeroDivisionError"), make_devnet() as devnet:  # noqa: PT012
        devnet.hold(where=divide_by_zero)
        wait_for_blocks(devnet)


def test_invalid_selection_names_its_field_and_injects_nothing() -> None:
    mistakes: dict[str, tuple[list[Any], dict[str, Any]]] = {
        "kinds": (["finalise"], {}),
        "sender": ([], {"sender": ["val0", "val9"]}),
        "receiver": ([], {"receiver": []}),
        "view": ([], {"view": "7"}),
        "epoch": (["verdicts"], {"epoch": 0}),
        "where": ([], {"where": True}),
        "criteria": ([], {"to": "val0"}),
    }
    with make_devnet() as devnet:
        for field, (kinds, criteria) in mistakes.items():
            with pytest.raises(DevnetError, match=f"^{field}: "):
                devnet.hold(*kinds, **criteria)
        assert devnet.faults == []


def test_hold_on_real_processes_asks_for_virtual_time() -> None:
    with pytest.raises(DevnetError) as raised:
        Devnet(time="real").hold("finalize")
    assert raised.value.reason == "needs_virtual_time"
