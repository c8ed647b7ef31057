"""Run a command that pays, so that it never reports that it could not run afterwards and can be repeated safely."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

from typer import Exit

from sequencer.cli.common import ExitCode, find_cause, get_reason
from sequencer.cli.output import print_diagnostic, print_result
from sequencer.cli.tracing.outcomes import print_outcome
from sequencer.protocol.errors import SequencerError

if TYPE_CHECKING:
    from sequencer.sdk.bridge import PaymentJournal


@contextmanager
def guard_payment(path: Path, as_json: bool) -> Iterator[PaymentJournal]:
    """Open the command's journal, and clear it when the block ends normally.

    An error while the journal has entries is printed as the status `incomplete`, and exits with `ExitCode.INCOMPLETE`.
    """
    from sequencer.sdk.bridge import PaymentJournal

    with PaymentJournal.open(path, _announce) as journal:
        try:
            yield journal
        except (SequencerError, OSError, KeyboardInterrupt, BaseExceptionGroup) as error:
            cause = find_cause(error)
            if not journal.ids and get_reason(cause) == "reverted":
                print_outcome({"status": "aborted", "reason": "", "message": str(cause)}, as_json)
            if not journal.ids:
                raise
            message = str(cause) or "interrupted"
            print_diagnostic(f"incomplete: {message}; repeat the command to continue, it will not pay again", "yellow")
            ids = ["0x" + item_id.hex() for item_id in journal.ids]
            print_result(
                {"status": "incomplete", "cause": get_reason(cause), "message": message, "transactions": ids}, as_json
            )
            raise Exit(ExitCode.INCOMPLETE) from None
        journal.clear()


def run_payment(path: Path, run: Callable[[PaymentJournal], Awaitable[Mapping[str, object]]], as_json: bool) -> None:
    """Run a command with the journal at `path`, and print its result with the ids of its transactions."""
    import trio

    with guard_payment(path, as_json) as journal:
        result = {**trio.run(run, journal), "transactions": ["0x" + item_id.hex() for item_id in journal.ids]}
        # The journal must outlast the output, or a crash in between would leave no trace of the payment.
        try:
            print_outcome(result, as_json)
        except Exit:
            journal.clear()
            raise


def _announce(transaction_id: bytes, is_resumed: bool) -> None:
    verb = "continuing an earlier run with" if is_resumed else "sending"
    print_diagnostic(f"{verb} transaction 0x{transaction_id.hex()}")
