"""A repeated command continues a payment that has no outcome, and makes a new one in every other case."""

import io
import json
import re
import signal
import socket
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, redirect_stderr, redirect_stdout
from hashlib import sha256
from itertools import count
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import msgspec
import pytest
import trio

from sequencer.api.encoding import to_hex
from sequencer.api.genesis_file import read_genesis
from sequencer.cli.journals import get_payments_directory, list_journals
from sequencer.cli.main import main
from sequencer.cli.sending import payments
from sequencer.cli.sending.signals import ENDING_SIGNALS
from sequencer.protocol.codec import encode
from sequencer.sdk.builder import DEFAULT_VALID_SECONDS
from sequencer.sdk.evm import derive_key
from sequencer.sdk.sending.journal import PaymentJournal, Signed, read_journal
from sequencer.sdk.sending.submission import Submission
from sequencer.testing import Devnet, wait_until
from sequencer.testing.rpc import call
from tests.support.addresses import make_address
from tests.support.devnet import run_cli, run_json
from tests.support.sending.local_faults import (
    JOURNAL_FAULTS,
    ClosingPipe,
    FullDisk,
    read_only_directory,
    undeletable_file,
)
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


def run_with_stdout(devnet: Devnet, words: list[str], stdout: io.StringIO) -> int:
    with redirect_stdout(stdout):
        return main([*words, "--rpc", devnet.get_url("val0")])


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


@pytest.mark.parametrize("number", ENDING_SIGNALS)
@pytest.mark.parametrize("kind", KINDS)
def test_signal_after_the_outcome_leaves_the_exit_code(devnet: Devnet, kind: str, number: int) -> None:
    class Reader(io.StringIO):
        def flush(self) -> None:
            signal.raise_signal(number)

    earlier = signal.signal(number, signal.default_int_handler)
    try:
        assert run_with_stdout(devnet, Payment(devnet, kind).words, Reader()) == 0
    finally:
        assert signal.signal(number, earlier) is signal.default_int_handler


@pytest.mark.parametrize("kind", KINDS)
def test_printed_outcome_ends_the_payment_although_the_reader_leaves(devnet: Devnet, kind: str) -> None:
    payment = Payment(devnet, kind)
    assert [run_with_stdout(devnet, payment.words, ClosingPipe()) for _ in range(2)] == [0, 0]
    assert payment.count() == 2


def test_publication_goes_on_after_its_reader_has_left(devnet: Devnet) -> None:
    assert run_with_stdout(devnet, ["bundle", "publish", "log", "a" * 40_000, "b" * 40_000], ClosingPipe()) == 0
    assert list_journals() == []


@pytest.mark.parametrize("options", [[], ["--json"]])
def test_outcome_that_cannot_be_printed_leaves_the_payment_open(devnet: Devnet, options: list[str]) -> None:
    payment = Payment(devnet, "native")
    assert run_with_stdout(devnet, [*payment.words, *options], FullDisk()) == 3
    assert (run_json(devnet, *payment.words)["status"], payment.count()) == ("committed", 1)


@pytest.mark.parametrize("fault", [*JOURNAL_FAULTS, undeletable_file])
def test_fault_of_the_journal_leaves_the_payment_open(devnet: Devnet, fault) -> None:
    payment = Payment(devnet, "native")
    interrupt(devnet, payment.words, "finish")
    with fault(*list_journals()):
        command = run_cli(devnet, *payment.words)
    assert (command.returncode, "XDG_STATE_HOME" in command.stderr) == (3, False)
    assert (run_json(devnet, *payment.words)["status"], payment.count()) == ("committed", 1)


def test_state_directory_behind_a_broken_link_leaves_the_payment_open(devnet: Devnet, journals, monkeypatch) -> None:
    (volume := journals / "volume").mkdir()
    (journals / "link").symlink_to(volume)
    monkeypatch.setenv("XDG_STATE_HOME", str(journals / "link"))
    payment = Payment(devnet, "native")
    interrupt(devnet, payment.words, "finish")
    unmounted = volume.rename(journals / "unmounted")
    command = run_cli(devnet, *payment.words)
    assert (command.returncode, "XDG_STATE_HOME" in command.stderr) == (3, False)
    unmounted.rename(volume)
    assert (run_json(devnet, *payment.words)["status"], payment.count()) == ("committed", 1)


def test_damaged_journal_promises_no_safe_repetition(devnet: Devnet) -> None:
    payment = Payment(devnet, "native")
    interrupt(devnet, payment.words, "finish")
    list_journals()[0].write_text("{")
    command = run_cli(devnet, *payment.words)
    assert (command.returncode, "is damaged" in command.stderr, "not pay again" in command.stderr) == (3, True, False)


@pytest.mark.parametrize("position", [40, -8], ids=["body", "signature"])
@pytest.mark.parametrize("kind", KINDS)
def test_changed_transaction_in_a_journal_without_a_checksum_is_noticed(devnet: Devnet, kind: str, position) -> None:
    payment = Payment(devnet, kind)
    interrupt(devnet, payment.words, "finish")
    (path,) = list_journals()
    ((item_id, data),) = read_journal(path).actions["send"]
    changed = bytearray(data)
    changed[position] ^= 1
    path.write_bytes(msgspec.json.encode({"send": [(item_id, changed)]}))
    assert run_cli(devnet, *payment.words).returncode == 3
    path.write_bytes(msgspec.json.encode({"send": [(item_id, data)]}))
    assert (run_json(devnet, *payment.words)["id"], payment.count()) == (to_hex(item_id), 1)


def test_command_that_fails_early_exits_with_3_unless_it_can_rule_out_each_journal(devnet: Devnet) -> None:
    def run_without_node(line: str) -> int:
        with socket.socket() as absent:
            absent.bind(("127.0.0.1", 0))
            return main([*line.split(), "--rpc", "http://{}:{}".format(*absent.getsockname())])

    line = "account pay --from carol --to dave --amount 3"
    assert run_without_node(line) == 2
    interrupt(devnet, line.split(), "finish")
    same = [line, "account pay --amount=3 --to dave --from ./carol.pem --json", f"{line} --passphrase-file /missing"]
    others = [line.replace("3", "4"), line.replace("dave", "bob"), line.replace("pay", "send"), f"{line} --label two"]
    assert list(map(run_without_node, same)) == [3] * len(same)
    assert list(map(run_without_node, others)) == [2] * len(others)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("sequencer.cli.main.explain_missing_devnet", Mock(side_effect=KeyboardInterrupt))
        assert [run_without_node(words) for words in (line, "account balance bob")] == [3, 2]
    (path,) = list_journals()
    path.write_bytes(msgspec.json.encode(read_journal(path).actions))  # Release 0.9.0 has described no command.
    assert run_without_node(line) == 3
    assert run_without_node("account send --to bob --amount 1") == 2


def test_signed_file_that_has_run_yields_its_receipt(devnet: Devnet, tmp_path: Path) -> None:
    payment = Payment(devnet, "native")
    (item_id,) = interrupt(devnet, payment.words, "submit")
    (signed,) = read_journal(*list_journals()).actions["send"]
    (path := tmp_path / "signed.json").write_text(json.dumps({"item": to_hex(signed.data)}))
    results = [run_json(devnet, "bundle", "send", str(path)) for _ in range(2)]
    assert [(result["id"], result["status"]) for result in results] == [(item_id, "committed")] * 2
    assert payment.count() == 1


@pytest.mark.guide("errors")
@pytest.mark.parametrize(
    ("runs", "code"),
    [
        (["3 not_final", "137", "3 failed", "0 committed"], 0),
        (["3 not_final", "3 UNFUNDED"], 3),
        (["3 damaged_journal"], 3),
        (["137 committed"], 0),
        (["137 aborted"], 1),
        (["2"], 2),
    ],
)
def test_loop_of_the_guide_ends_with_an_outcome_or_a_cause_that_needs_the_user(runs, code, terminal, tmp_path) -> None:
    (tmp_path / "runs").write_text("\n".join(runs))
    (tmp_path / "stand-in").write_text("""
        echo >> calls
        read -r code word < <(sed -n "$(wc -l < calls)p" runs)
        if [ "$code" = 3 ]; then printf '{"status":"incomplete","cause":"%s"}' "$word"
        elif [ -n "$word" ]; then printf '{"status":"%s"}' "$word"; fi
        exit "$code"
    """)
    changes = {"$(sequencer": "$(bash stand-in", "sleep": ":", "\ndone": '\ndone; exit "$code"'}
    terminal.run("Commands in scripts", replace=changes, code=code)
    assert len((tmp_path / "calls").read_text()) == len(runs)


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


def test_publication_continues_a_journal_with_all_results_and_a_whole_bundle(devnet: Devnet, tmp_path: Path) -> None:
    """Releases up to 0.10.0 have written that form, and have named it after the list of all groups."""
    entries = [letter * 40_000 for letter in "abcde"]
    (tmp_path / "lines").write_text("\n".join(entries))
    start = devnet.get_height("val0")
    finished = [run_json(devnet, "bundle", "publish", "log", entry) for entry in entries[:2]]
    interrupt(devnet, ["bundle", "publish", "log", entries[2]], "submit")
    (path,) = list_journals()
    (sent,) = read_journal(path).actions["group/0"]
    path.unlink()
    alice = bytes.fromhex(devnet.ready["accounts"][0]["address"][2:])
    values = "publish", "log", alice, sha256(encode([[entry.encode()] for entry in entries])).digest()
    with PaymentJournal.open(path.with_stem(sha256(repr(values).encode()).hexdigest())) as journal:
        for index, result in enumerate(finished):
            journal.add(f"group/{index}", Signed(bytes.fromhex(result["id"][2:]), json.dumps(result).encode()))
        journal.add("group/2", sent)
    printed = run_cli(devnet, "bundle", "publish", "log", "--lines", str(tmp_path / "lines"), "--json").stdout
    results = list(map(json.loads, printed.splitlines()))
    assert (results[:2], results[2]["id"], list_journals()) == (finished, to_hex(sent.id), [])
    end = results[4]["height"]
    followed = run_cli(devnet, "bundle", "follow", "log", "--from", str(start + 1), "--until", str(end), "--json")
    lines = map(json.loads, followed.stdout.splitlines()[:-1])
    assert [bytes.fromhex(line["data"][2:]).decode() for line in lines] == entries


def test_publication_shows_a_terminal_its_progress_and_only_the_last_result(devnet: Devnet) -> None:
    class Terminal(io.StringIO):
        def isatty(self) -> bool:
            return True

    with redirect_stderr(Terminal()) as terminal:
        assert run_with_stdout(devnet, ["bundle", "publish", "log", "a" * 40_000, "b" * 40_000], terminal) == 0
    assert re.findall(r"\d/2|height", terminal.getvalue()) == ["0/2", "1/2", "2/2", "height"]


def test_rejected_payment_leaves_no_journal(devnet: Devnet, journals: Path) -> None:
    assert run_cli(devnet, *Payment(devnet, "native").words, "--sequence", "0").returncode == 2
    assert not [path for path in journals.rglob("*") if path.is_file()]


def test_command_that_cannot_keep_a_journal_pays_nothing(devnet: Devnet, journals: Path) -> None:
    payment = Payment(devnet, "native")
    with read_only_directory(get_payments_directory(read_genesis(Path(devnet.ready["genesis"]))) / "journal.json"):
        command = run_cli(devnet, *payment.words)
    assert "XDG_STATE_HOME" in command.stderr
    assert (command.returncode, payment.count()) == (2, 0)


def test_file_in_place_of_the_state_directory_may_hide_a_payment(devnet: Devnet, journals: Path) -> None:
    payment = Payment(devnet, "native")
    (journals / "sequencer").touch()
    command = run_cli(devnet, *payment.words)
    assert "XDG_STATE_HOME" not in command.stderr
    assert (command.returncode, payment.count()) == (3, 0)


def test_journal_that_an_earlier_release_has_named_after_the_typed_arguments_is_found(devnet: Devnet) -> None:
    genesis = read_genesis(Path(devnet.ready["genesis"]))
    typed = ("deposit", None, "chain", 10**9, "bob")
    path = get_payments_directory(genesis) / f"{sha256(repr(typed).encode()).hexdigest()}.json"
    with PaymentJournal.open(path) as journal:
        journal.add("deposit", Signed(b"id", b"raw"))
    with ExitStack() as stack:
        assert payments.Payment(stack).open(genesis, "deposit", b"in one spelling", typed=typed).ids == [b"id"]
