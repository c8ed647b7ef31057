"""A repeated command continues a payment that has no outcome, and makes a new one in every other case."""

from __future__ import annotations

import json
import signal
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from hashlib import sha256
from itertools import count
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest
import trio

from sequencer.api.encoding import to_hex
from sequencer.api.genesis_file import read_genesis
from sequencer.cli.light import get_payments_directory
from sequencer.cli.main import main
from sequencer.cli.sending import payments
from sequencer.sdk.builder import DEFAULT_VALID_SECONDS
from sequencer.sdk.evm import derive_key
from sequencer.sdk.sending.journal import PaymentJournal, Signed
from sequencer.sdk.sending.submission import Submission
from sequencer.testing import Devnet, wait_until
from sequencer.testing.rpc import call
from tests.support.addresses import make_address
from tests.support.devnet import run_cli, run_json
from tests.support.tools import needs_engine

pytestmark = needs_engine
KINDS = ("native", "ethereum")
_NUMBERS = count(1)


@pytest.fixture(scope="module")
def devnet() -> Iterator[Devnet]:
    with Devnet(1, "alpha,log:data,inner:evm", time="virtual", seed=1) as running:
        yield running


@pytest.fixture(autouse=True)
def journals(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    return tmp_path


class Payment:
    """A command that pays one unit to a new address."""

    def __init__(self, devnet: Devnet, kind: str) -> None:
        self._devnet = devnet
        self._kind = kind
        self._payee = to_hex(make_address(next(_NUMBERS))[: 32 if kind == "native" else 20])
        signer = ["--from", "alice"] if kind == "native" else ["--private-key", derive_key(0).hex()]
        self.words = ["account", "send", "--to", self._payee, "--amount", "1", *signer]

    def count(self) -> int:
        """Return how often the address has been paid."""
        if self._kind == "ethereum":
            return int(call(f"{self._devnet.get_url('val0')}/evm/inner", "eth_getBalance", self._payee, "latest"), 16)
        balances = self._devnet.call("val0", "seq_getBalances", rollup="alpha", address=self._payee)["balances"]
        return int(balances.get("gold", 0))


@contextmanager
def press_ctrl_c(method: str, at_call: int = 1) -> Iterator[None]:
    """Interrupt a command in a method of `Submission`. In `submit`, the transaction never reaches a node."""
    original = getattr(Submission, method)
    calls = count(1)

    async def interrupt(submission: Submission) -> Any:
        if next(calls) < at_call:
            return await original(submission)
        submission.is_exposed = True
        raise KeyboardInterrupt

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Submission, method, interrupt)
        yield


def interrupt(devnet: Devnet, words: list[str], method: str, at_call: int = 1) -> list[str]:
    """Run a command until Ctrl-C, and return the ids that it has printed."""
    with press_ctrl_c(method, at_call):
        command = run_cli(devnet, *words, "--json")
    result = json.loads(command.stdout.splitlines()[-1])
    assert (command.returncode, result["status"]) == (3, "incomplete")
    assert "--label" in command.stderr
    return list(result["transactions"])


@pytest.mark.parametrize("method", ["submit", "finish"])
@pytest.mark.parametrize("kind", KINDS)
def test_interrupted_command_continues_once_and_then_pays_again(devnet: Devnet, kind: str, method: str) -> None:
    payment = Payment(devnet, kind)
    (item_id,) = interrupt(devnet, payment.words, method)
    repeated = run_cli(devnet, *payment.words, "--json")
    assert f"continuing an earlier run with transaction {item_id}" in repeated.stderr
    assert (json.loads(repeated.stdout)["id"], payment.count()) == (item_id, 1)
    assert run_json(devnet, *payment.words)["id"] != item_id
    assert payment.count() == 2


def test_another_spelling_of_the_same_payment_continues_it(devnet: Devnet) -> None:
    accounts = {entry["name"]: entry for entry in devnet.ready["accounts"]}
    words = ["account", "send", "--amount", "3"]
    (item_id,) = interrupt(devnet, [*words, "--from", "carol", "--to", "dave"], "finish")
    respelt = ["--from", accounts["carol"]["key_file"], "--to", accounts["dave"]["address"]]
    assert run_json(devnet, *words, *respelt)["id"] == item_id
    (item_id,) = interrupt(devnet, ["bundle", "publish", "log", "once", "--from", "carol"], "finish")
    assert run_json(devnet, "bundle", "publish", "log", "once", "--from", respelt[1])["id"] == item_id


def test_ctrl_c_after_the_outcome_leaves_the_exit_code(devnet: Devnet, monkeypatch: pytest.MonkeyPatch) -> None:
    clear = PaymentJournal.clear

    def clear_and_interrupt(journal: PaymentJournal) -> None:
        clear(journal)
        signal.raise_signal(signal.SIGINT)

    monkeypatch.setattr(PaymentJournal, "clear", clear_and_interrupt)
    earlier = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        assert run_json(devnet, *Payment(devnet, "native").words)["status"] == "committed"
    finally:
        assert signal.signal(signal.SIGINT, earlier) is signal.default_int_handler


@pytest.mark.parametrize("cause", [KeyboardInterrupt(), ZeroDivisionError()], ids=["Ctrl-C", "bug"])
def test_crash_leaves_a_payment_incomplete(devnet: Devnet, cause: BaseException) -> None:
    payment = Payment(devnet, "native")
    crash = trio.TrioInternalError()
    crash.__cause__ = BaseExceptionGroup("", [cause])
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Submission, "finish", AsyncMock(side_effect=crash))
        command = run_cli(devnet, *payment.words)
    assert (command.returncode, "Traceback" in command.stderr) == (3, isinstance(cause, Exception))
    assert (run_json(devnet, *payment.words)["status"], payment.count()) == ("committed", 1)


@pytest.mark.parametrize("kind", KINDS)
def test_label_makes_a_second_payment_that_can_itself_be_continued(devnet: Devnet, kind: str) -> None:
    payment = Payment(devnet, kind)
    labelled = [*payment.words, "--label", "second"]
    ids = [*interrupt(devnet, payment.words, "finish"), *interrupt(devnet, labelled, "finish")]
    assert [run_json(devnet, *words)["id"] for words in (payment.words, labelled)] == ids
    assert payment.count() == 2


@pytest.mark.parametrize("kind", KINDS)
def test_equal_commands_that_run_at_once_all_pay(devnet: Devnet, kind: str) -> None:
    payment = Payment(devnet, kind)
    with ThreadPoolExecutor(3) as pool:
        codes = list(pool.map(main, [[*payment.words, "--rpc", devnet.get_url("val0")]] * 3))
    assert (codes, payment.count()) == ([0, 0, 0], 3)


def test_stake_commands_take_turns(devnet: Devnet) -> None:
    commands = [["stake", "bond", f"{n}00000000", "--key", "bob", "--rpc", devnet.get_url("val0")] for n in (1, 2)]
    with ThreadPoolExecutor(2) as pool:
        assert list(pool.map(main, commands)) == [0, 0]


def test_payment_whose_number_another_has_taken_is_signed_again(devnet: Devnet) -> None:
    payment = Payment(devnet, "native")
    interrupt(devnet, payment.words, "submit")
    run_json(devnet, *Payment(devnet, "native").words)
    repeated = run_cli(devnet, *payment.words)
    assert "has not run and never will" in repeated.stderr
    assert (repeated.returncode, payment.count()) == (0, 1)


def test_payment_that_has_expired_is_signed_again(devnet: Devnet, monkeypatch: pytest.MonkeyPatch) -> None:
    payment = Payment(devnet, "native")
    monkeypatch.setattr("sequencer.sdk.builder.DEFAULT_VALID_SECONDS", 1)
    interrupt(devnet, payment.words, "submit")
    expired_ms = devnet.call("val0", "seq_getBlock")["time_ms"] + 3_000
    wait_until(lambda: devnet.call("val0", "seq_getBlock")["time_ms"] > expired_ms, 10, "the bundle to expire")
    monkeypatch.setattr("sequencer.sdk.builder.DEFAULT_VALID_SECONDS", DEFAULT_VALID_SECONDS)
    assert (run_json(devnet, *payment.words)["status"], payment.count()) == ("committed", 1)


def test_replaced_ethereum_payment_is_reported_because_its_sender_may_have_sped_it_up(devnet: Devnet) -> None:
    payment = Payment(devnet, "ethereum")
    interrupt(devnet, payment.words, "submit")
    run_json(devnet, *payment.words, "--label", "equal in all but its fee")
    repeated = run_cli(devnet, *payment.words, "--json")
    assert (repeated.returncode, json.loads(repeated.stdout)["error"], payment.count()) == (2, "replaced", 1)
    assert (run_json(devnet, *payment.words)["status"], payment.count()) == ("committed", 2)


def test_publication_continues_after_its_last_finished_bundle(devnet: Devnet, tmp_path: Path) -> None:
    entries = [letter * 40_000 for letter in "abc"]
    (tmp_path / "lines").write_text("\n".join(entries))
    words = ["bundle", "publish", "log", "--lines", str(tmp_path / "lines")]
    start = devnet.get_height("val0")
    interrupt(devnet, words, "finish", at_call=2)
    end = run_json(devnet, *words)["height"]
    followed = run_cli(devnet, "bundle", "follow", "log", "--from", str(start), "--until", str(end), "--json")
    lines = map(json.loads, followed.stdout.splitlines()[:-1])
    assert [bytes.fromhex(line["data"][2:]).decode() for line in lines] == entries


def test_rejected_payment_leaves_no_journal(devnet: Devnet, journals: Path) -> None:
    assert run_cli(devnet, *Payment(devnet, "native").words, "--sequence", "0").returncode == 2
    assert not [path for path in journals.rglob("*") if path.is_file()]


def test_command_that_cannot_keep_a_journal_pays_nothing(devnet: Devnet, journals: Path) -> None:
    payment = Payment(devnet, "native")
    (journals / "sequencer").touch()
    command = run_cli(devnet, *payment.words)
    assert "XDG_STATE_HOME" in command.stderr
    assert (command.returncode, payment.count()) == (2, 0)


def test_journal_that_an_earlier_release_has_named_after_the_typed_arguments_is_found(devnet: Devnet) -> None:
    genesis = read_genesis(Path(devnet.ready["genesis"]))
    typed = ("deposit", None, "chain", 10**9, "bob")
    path = get_payments_directory(genesis) / f"{sha256(repr(typed).encode()).hexdigest()}.json"
    with PaymentJournal.open(path) as journal:
        journal.add("deposit", Signed(b"id", b"raw"))
    with ExitStack() as stack:
        assert payments.Payment(stack, label="").open(genesis, "deposit", b"in one spelling", typed=typed).ids == [
            b"id"
        ]
