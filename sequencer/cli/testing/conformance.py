"""The `conformance` command, which checks an implementation against the specification."""

import json
import secrets
import sys
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, closing, contextmanager, redirect_stdout
from difflib import get_close_matches
from functools import partial
from itertools import takewhile
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, BinaryIO

from typer import Exit, Option

from sequencer.api.usage import CommandError, JsonFlag, reject_options
from sequencer.api.user_files import iterate_standard_input
from sequencer.cli.common import ExitCode, resolve_node
from sequencer.cli.output import print_diagnostic, print_json, print_lines
from sequencer.protocol.errors import MissingEngineError

if TYPE_CHECKING:
    from sequencer.testing.conformance.results import Check, Implementation, Result
    from sequencer.testing.conformance.vectors import VectorFile

DEFAULT_TIMEOUT_SECONDS = 20
DEFAULT_SAVE_DIRECTORY = Path("conformance-failures")
_SELECTION_SECTION = "Selecting cases"
_RANDOM_SECTION = "Random cases"
_RUN_SECTION = "Running and reporting"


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


def _require_binding_cases(
    checks: list[Check], exact: list[Check], handlers: list[str], rules: list[str], text: str
) -> None:
    """Refuse a filter that selects only regression cases, unless those are among `checks`."""
    from sequencer.testing.conformance.results import select_checks

    filters: dict[str, tuple[list[str], list[str], str]] = {f"--handler {name}": ([name], [], "") for name in handlers}
    filters |= {f"--rule {name}": ([], [name], "") for name in rules}
    filters[f"--case {text}" if text else "--vectors"] = ([], [], text)
    for option, arguments in filters.items():
        if select_checks(exact, *arguments) and not select_checks(checks, *arguments):
            raise CommandError(f"{option}: these cases rely on choices of this node; add --regression to run them")


def _write_junit(file: BinaryIO, suite: list[Check], outcomes: list[Result], error_type: object, *_: object) -> None:
    """Write the results, unless they would make an incomplete run look like a pass."""
    from sequencer.testing.conformance import report
    from sequencer.testing.conformance.scopes import judge_scopes

    if error_type is None or any(outcome.status == "failed" for outcome in outcomes):
        file.write(report.format_junit(outcomes, judge_scopes(suite, outcomes)))


def _append_random_cases(
    vectors: Iterable[Check], implementation: Implementation, outcomes: list[Result], required: set[str] | None
) -> Iterator[Check]:
    """Yield the vectors, and then the random cases that `outcomes` has not meanwhile shown to be unsupported."""
    yield from vectors
    from sequencer.testing.conformance.random_runner import bind_default_cases

    skipped = {(outcome.handler, frozenset(outcome.extensions)) for outcome in outcomes if outcome.is_unsupported}
    for check in _select_required(bind_default_cases(implementation), required):
        if not any(handler == check.handler and needed.issubset(check.extensions) for handler, needed in skipped):
            yield check


def _parse_required(text: str) -> set[str]:
    """Return the extensions that `--require` names, and those on which they build."""
    from sequencer.testing.conformance.scopes import SCOPES
    from sequencer_spec.generators.extensions import add_prerequisites
    from sequencer_spec.types.extension import Extension

    names = [name.strip() for name in text.split(",")]
    for name in names:
        if name not in SCOPES:
            raise CommandError(f"--require: unknown extension {name!r}; choose from {', '.join(SCOPES)}")
    return set(add_prerequisites(extension for extension in Extension if extension in names))


def _select_required(checks: Iterable[Check], required: set[str] | None) -> list[Check]:
    return [check for check in checks if required is None or required.issuperset(check.extensions)]


def _require_selected_handlers(checks: list[Check], required: list[Check], handlers: list[str]) -> None:
    """Refuse a pattern that matches only handlers which `--require` leaves out."""
    from sequencer.testing.conformance.results import select_checks

    for pattern in handlers:
        matching = select_checks(checks, [pattern], [], "")
        if matching and not select_checks(required, [pattern], [], ""):
            needed = min((check.extensions for check in matching), key=len)
            raise CommandError(f"--handler {pattern}: its cases need an extension; add {','.join(needed)} to --require")


def _apply_filters(checks: list[Check], handlers: list[str], rules: list[str], text: str) -> list[Check]:
    """Return the checks that pass all filters. Refuse a filter that selects nothing, alone or with the others."""
    from sequencer.testing.conformance.results import select_checks

    for pattern in handlers:
        if not select_checks(checks, [pattern], [], ""):
            similar = get_close_matches(pattern, {check.handler for check in checks}, cutoff=0)
            raise CommandError(f"--handler: no handler of this run matches {pattern!r}; try {', '.join(similar)}")
    for name in rules:
        if not select_checks(checks, [], [name], ""):
            raise CommandError(f"--rule: no case has the rule {name!r}; a run with --json reports all ids")

    selected = select_checks(checks, handlers, rules, text)
    unused = [f"--handler {pattern}" for pattern in handlers if not select_checks(selected, [pattern], [], "")]
    unused += [f"--rule {name}" for name in rules if not select_checks(selected, [], [name], "")]
    if unused or not selected:
        option = unused[0] if unused else f"--case {text}"
        raise CommandError(f"{option}: no case matches this and the other filters; remove one of them")
    return selected


def _list_cases(checks: list[Check], *, as_json: bool) -> None:
    if as_json:
        fields = ("handler", "name", "rules", "extensions", "file")
        print_json({"cases": [{field: getattr(check, field) for field in fields} for check in checks]})
    else:
        print_lines(f"{check.handler}: {check.name} [{' '.join(check.rules)}]" for check in checks)


def _print_case(checks: list[Check], files: list[VectorFile], text: str | None, *, as_json: bool) -> None:
    """Print the only selected case, or the one whose whole name is `text`, as its file has it."""
    from msgspec import to_builtins

    check, *others = [check for check in checks if check.name == text] or checks
    if others:
        raise CommandError(
            f"--print: {1 + len(others)} cases match; see them with --list, and choose one with --handler and --case"
        )
    case = next(case for file in files if file.path == check.file for case in file.cases if case.name == check.name)
    document = {"handler": check.handler, "file": check.file, **to_builtins(case)}
    if as_json:
        print_json(document)
    else:
        print_lines(json.dumps(document, indent=2).split("\n"))


def _bind_client(command: str, samples: Path | None) -> list[Check]:
    from sequencer.testing.conformance.client.checks import bind_client_checks
    from sequencer.testing.conformance.client.samples import read_samples
    from sequencer.testing.devnet.user_node import parse_command

    parse_command(command, "--client")
    if samples is None:
        raise CommandError("--client: add --samples FILE with transactions of your chain (docs/guides/your-chain.md)")
    return bind_client_checks(command, read_samples(samples))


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
    from sequencer.testing.conformance import adapter, report, results
    from sequencer.testing.conformance.earlier_adapters import stop_at_earlier_version
    from sequencer.testing.conformance.scopes import judge_scopes
    from sequencer.testing.conformance.vectors import DEFAULT_DIRECTORY, read_vectors

    if client is None:
        reject_options("requires --client", samples=samples)
    else:
        reject_options(
            "cannot be used with --client",
            command=command,
            rpc=rpc,
            peer=peer,
            random=random,
            vectors=vectors,
            timeout=timeout,
            regression=regression or None,
            serve=serve or None,
        )
    if list_cases or print_case:
        conflict = f"cannot be used with {'--list' if list_cases else '--print'}"
        reject_options(conflict, random=random, junit=junit, serve=serve or None)
    if print_case:
        reject_options("cannot be used with --print", rpc=rpc, peer=peer, client=client, list=list_cases or None)
    required = None
    if require is not None:
        reject_options("cannot be used with --require", rpc=rpc, peer=peer, client=client, serve=serve or None)
        required = _parse_required(require)
    if regression:
        reject_options("cannot be used with --regression", rpc=rpc, peer=peer, random=random, serve=serve or None)
    if random is None:
        reject_options("requires --random", seed=seed, save=save)
    else:
        reject_options("cannot be used with --random", rpc=rpc, peer=peer, vectors=vectors, serve=serve or None)
    if serve:
        others = {"handler": handler, "rule": rule, "case": case, "vectors": vectors, "timeout": timeout}
        reject_options("cannot be used with --serve", command=command, rpc=rpc, peer=peer, junit=junit, **others)
        reject_options("cannot be used with --serve", fail_fast=fail_fast or None)
        output = sys.stdout
        with redirect_stdout(sys.stderr):
            adapter.serve(iterate_standard_input(adapter.MAX_REQUEST_BYTES), output)
        return
    outcomes: list[Result] = []
    suite: list[Check] = []  # Only the vectors can show that the core or an extension is complete.
    with _keep_failures(outcomes), ExitStack() as stack:
        run_selected = results.run_checks
        if client is not None:
            checks = _bind_client(client, samples)
        elif peer is not None:
            from sequencer.testing.conformance.peer.runner import PeerRunner
            from sequencer.testing.devnet.user_node import parse_command

            reject_options("cannot be used with --peer", command=command, rpc=rpc, vectors=vectors)
            runner = PeerRunner(parse_command(peer, "--peer"), timeout or DEFAULT_TIMEOUT_SECONDS)
            checks = runner.checks
            run_selected = runner.run
        elif rpc is not None:
            from sequencer.testing.conformance.rpc.checks import bind_checks
            from sequencer.testing.conformance.rpc.client import CheckingClient

            reject_options("cannot be used with --rpc", command=command, vectors=vectors)
            checks = bind_checks(CheckingClient(resolve_node(rpc), timeout or DEFAULT_TIMEOUT_SECONDS))
        else:
            implementation: results.Implementation = results.call_node_handler
            if command is None:
                reject_options("requires --command, --rpc or --peer", timeout=timeout)
            else:
                process = adapter.CommandAdapter(command, timeout or DEFAULT_TIMEOUT_SECONDS)
                implementation = stack.enter_context(closing(process))
            if required is not None:
                implementation = results.forbid_skips(implementation)
            if random is not None:
                from sequencer.testing.conformance.random_runner import RandomRunner

                random_runner = RandomRunner(
                    implementation=implementation,
                    case_count=random,
                    seed=secrets.randbelow(10**9) if seed is None else seed,
                    directory=save or DEFAULT_SAVE_DIRECTORY,
                    report_progress=print_diagnostic,
                )
                checks = _select_required(random_runner.checks, required)
                run_selected = random_runner.run
            else:
                files = read_vectors(vectors or DEFAULT_DIRECTORY)
                if not files:
                    raise CommandError(f"--vectors: {vectors or DEFAULT_DIRECTORY} has no vector files")
                checks = results.bind_files(files, implementation, is_regression=regression)
                if command is not None and vectors is None:
                    checks = stop_at_earlier_version(checks, process)
                exact = results.bind_files(files, implementation, is_regression=True)
                _require_binding_cases(checks, exact, handler or [], rule or [], case or "")
                suite = _select_required(checks, required)
                _require_selected_handlers(checks, suite, handler or [])
                checks = suite
        selected = _apply_filters(checks, handler or [], rule or [], case or "")
        if list_cases:
            _list_cases(selected, as_json=as_json)
            return
        if print_case:
            _print_case(selected, files, case, as_json=as_json)
            return
        if junit is not None:
            junit_file = stack.enter_context(junit.open("wb"))
            stack.push(partial(_write_junit, junit_file, suite, outcomes))
        pending: Iterable[Check] = selected
        if selected == suite and vectors is None and not regression:
            pending = _append_random_cases(selected, implementation, outcomes, required)
        if fail_fast:
            pending = takewhile(lambda _: not outcomes or outcomes[-1].status != "failed", pending)
        run_selected(pending, outcomes.append)
        if all(outcome.lacks_engine for outcome in outcomes):
            raise MissingEngineError("every selected case")
    scopes = judge_scopes(suite, outcomes)
    if as_json:
        print_json(report.summarize(outcomes, scopes))
    else:
        # Under a filter, the lines of the scopes would only list what the user has left out.
        is_filtered = bool(handler or rule or case)
        lines = report.format_text(outcomes, {} if is_filtered else scopes, filtered_out=len(checks) - len(selected))
        print_lines("\n".join(lines).split("\n"))
    if not report.is_success(outcomes):
        raise Exit(ExitCode.CHECK_FAILED)
