"""Declare the options of `conformance`, run the selected checks, and report their results."""

import sys
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager, redirect_stdout
from functools import partial
from itertools import chain, takewhile
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, BinaryIO

from typer import Exit, Option

from sequencer.api.usage import JsonFlag
from sequencer.api.user_files import iterate_standard_input
from sequencer.cli.common import ExitCode
from sequencer.cli.output import print_diagnostic, print_json, print_lines
from sequencer.cli.testing.conformance.modes import Plan, make_plan
from sequencer.cli.testing.conformance.options import DEFAULT_SAVE_DIRECTORY, Options
from sequencer.cli.testing.conformance.selection import apply_filters, print_case_list, print_single_case
from sequencer.protocol.errors import MissingEngineError

if TYPE_CHECKING:
    from sequencer.testing.conformance.results import Check, Result

_SELECTION_SECTION = "Selecting cases"
_RANDOM_SECTION = "Random cases"
_RUN_SECTION = "Running and reporting"


def conformance(
    command: Annotated[
        str | None, Option(metavar="COMMAND", help="Send the vectors to this shell command as JSON lines.")
    ] = None,
    rpc: Annotated[
        str | None, Option(metavar="URL", help="Check a running devnet through its API instead of running vectors.")
    ] = None,
    peer: Annotated[
        str | None, Option(metavar="COMMAND", help="Start this program as a validator, and test it as its peers.")
    ] = None,
    client: Annotated[
        str | None, Option(metavar="COMMAND", help="Start this program as a rollup's execution client, and test it.")
    ] = None,
    samples: Annotated[
        Path | None, Option(metavar="FILE", help="JSON file with the transactions that --client is tested with.")
    ] = None,
    random: Annotated[
        int | None,
        Option(
            metavar="N",
            min=1,
            help="Run N random cases instead of the vectors, and shrink a failure.",
            rich_help_panel=_RANDOM_SECTION,
        ),
    ] = None,
    seed: Annotated[
        int | None,
        Option(metavar="N", min=0, help="Seed of --random (default: a new one).", rich_help_panel=_RANDOM_SECTION),
    ] = None,
    save: Annotated[
        Path | None,
        Option(
            metavar="DIR",
            help=f"Where --random saves a failure (default {DEFAULT_SAVE_DIRECTORY}).",
            rich_help_panel=_RANDOM_SECTION,
        ),
    ] = None,
    require: Annotated[
        str | None,
        Option(
            metavar="NAMES",
            help="Run only the core and these extensions, and fail on any skip. For example: core or core,staking.",
            rich_help_panel=_SELECTION_SECTION,
        ),
    ] = None,
    handler: Annotated[
        list[str] | None,
        Option(
            metavar="PATTERN",
            help="Run only the handlers that match, such as 'merkle_*'. Repeatable.",
            rich_help_panel=_SELECTION_SECTION,
        ),
    ] = None,
    rule: Annotated[
        list[str] | None,
        Option(
            metavar="ID",
            help="Run only the cases of a rule, such as A8 or A8.2. Repeatable.",
            rich_help_panel=_SELECTION_SECTION,
        ),
    ] = None,
    case: Annotated[
        str | None,
        Option(metavar="TEXT", help="Run only the cases whose name contains TEXT.", rich_help_panel=_SELECTION_SECTION),
    ] = None,
    vectors: Annotated[
        Path | None,
        Option(
            metavar="DIR",
            help="Read the vectors from DIR instead of using the installed ones.",
            rich_help_panel=_SELECTION_SECTION,
        ),
    ] = None,
    regression: Annotated[
        bool,
        Option(
            "--regression",
            help="Also require this node's free choices, which a conforming node can fail.",
            rich_help_panel=_SELECTION_SECTION,
        ),
    ] = False,
    list_cases: Annotated[
        bool,
        Option("--list", help="List the selected cases instead of running them.", rich_help_panel=_SELECTION_SECTION),
    ] = False,
    print_case: Annotated[
        bool,
        Option(
            "--print",
            help="Print the input and the expected output of one selected case instead of running it.",
            rich_help_panel=_SELECTION_SECTION,
        ),
    ] = False,
    fail_fast: Annotated[
        bool, Option("--fail-fast", help="Stop at the first failure.", rich_help_panel=_RUN_SECTION)
    ] = False,
    timeout: Annotated[
        int | None,
        Option(
            metavar="SECONDS",
            min=1,
            max=86_400,
            help="Time limit for each answer or outcome (default 20).",
            rich_help_panel=_RUN_SECTION,
        ),
    ] = None,
    junit: Annotated[
        Path | None, Option(metavar="FILE", help="Also write the results as JUnit XML.", rich_help_panel=_RUN_SECTION)
    ] = None,
    serve: Annotated[
        bool, Option("--serve", help="Act as this node's adapter on stdin and stdout.", rich_help_panel=_RUN_SECTION)
    ] = False,
    as_json: JsonFlag = False,
) -> None:
    """Check an implementation against the specification.

    Runs the vectors and a few random cases against this node by default. Exits with 1 if a case fails or none passes.
    Cases that need the EVM engine are skipped and counted until `sequencer build` has compiled it.
    """
    options = Options(**locals())
    options.check()
    if serve:
        _serve()
        return
    outcomes: list[Result] = []
    with _keep_failures(outcomes), ExitStack() as stack:
        plan = make_plan(options, stack)
        selected = apply_filters(plan.checks, *options.filters)
        if list_cases:
            print_case_list(selected, as_json=as_json)
            return
        if print_case:
            print_single_case(selected, plan.files, case, as_json=as_json)
            return
        if junit is not None:
            junit_file = stack.enter_context(junit.open("wb"))
            stack.push(partial(_write_junit, junit_file, plan.suite, outcomes))
        _run(plan, selected, outcomes, fail_fast=fail_fast)
    _report(options, plan, outcomes, filtered_out=len(plan.checks) - len(selected))


def _serve() -> None:
    from sequencer.testing.conformance import adapter

    output = sys.stdout
    with redirect_stdout(sys.stderr):
        adapter.serve(iterate_standard_input(adapter.MAX_REQUEST_BYTES), output)


def _run(plan: Plan, selected: list[Check], outcomes: list[Result], *, fail_fast: bool) -> None:
    """Run the selected checks, and append each result to `outcomes` at once."""
    pending: Iterable[Check] = selected
    if selected == plan.checks:
        pending = chain(selected, plan.list_further(outcomes))
    if fail_fast:
        pending = takewhile(lambda _: not outcomes or outcomes[-1].status != "failed", pending)
    plan.run(pending, outcomes.append)
    if all(outcome.lacks_engine for outcome in outcomes):
        raise MissingEngineError("every selected case")


def _report(options: Options, plan: Plan, outcomes: list[Result], *, filtered_out: int) -> None:
    """Print the results, and exit with 1 unless the run has succeeded."""
    from sequencer.testing.conformance import report
    from sequencer.testing.conformance.scopes import judge_scopes

    scopes = judge_scopes(plan.suite, outcomes)
    if options.as_json:
        print_json(report.summarize(outcomes, scopes))
    else:
        # Under a filter, the lines of the scopes would only list what the user has left out.
        lines = report.format_text(outcomes, {} if any(options.filters) else scopes, filtered_out=filtered_out)
        print_lines("\n".join(lines).split("\n"))
    if not report.is_success(outcomes):
        raise Exit(ExitCode.CHECK_FAILED)


@contextmanager
def _keep_failures(outcomes: list[Result]) -> Iterator[None]:
    """Once a case has failed, print an error or a signal instead of raising it, so that the failure is reported."""
    from sequencer.testing.interrupts import describe_error, interrupt_on_termination

    try:
        with interrupt_on_termination():  # This also keeps the user's program from outliving the runner.
            yield
    except (Exception, KeyboardInterrupt, BaseExceptionGroup) as error:
        if all(outcome.status != "failed" for outcome in outcomes):
            if outcomes and not isinstance(error, MissingEngineError):
                print_diagnostic(f"None of the first {len(outcomes)} cases failed.")
            raise
        print_diagnostic(f"After {len(outcomes)} cases, the run was ended by {describe_error(error)}.")


def _write_junit(file: BinaryIO, suite: list[Check], outcomes: list[Result], error_type: object, *_: object) -> None:
    """Write the results, unless they would make an incomplete run look like a pass."""
    from sequencer.testing.conformance import report
    from sequencer.testing.conformance.scopes import judge_scopes

    if error_type is None or any(outcome.status == "failed" for outcome in outcomes):
        file.write(report.format_junit(outcomes, judge_scopes(suite, outcomes)))
