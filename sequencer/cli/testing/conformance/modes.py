"""Bind the checks of each mode: vectors, random cases, a running node, a validator or an execution client."""

import secrets
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, closing
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, TypeAlias

from sequencer.api.usage import CommandError
from sequencer.cli.common import resolve_node
from sequencer.cli.output import print_diagnostic
from sequencer.cli.testing.conformance.options import DEFAULT_SAVE_DIRECTORY, Options
from sequencer.cli.testing.conformance.selection import (
    parse_required,
    require_binding_cases,
    require_selected_handlers,
    select_required,
)

if TYPE_CHECKING:
    from sequencer.testing.conformance.adapter import CommandAdapter
    from sequencer.testing.conformance.results import Check, Implementation, Result
    from sequencer.testing.conformance.vectors import VectorFile

Runner: TypeAlias = Callable[[Iterable["Check"], Callable[["Result"], None]], None]


@dataclass(frozen=True)
class Plan:
    """The checks of a mode before any filter, and how to run them."""

    checks: list[Check]
    run: Runner
    files: Sequence[VectorFile] = ()
    """The vector files from which the checks come, if any."""
    list_further: Callable[[list[Result]], Iterable[Check]] = lambda _: ()
    """Returns the checks that follow an unfiltered run, given its results so far."""

    @property
    def suite(self) -> list[Check]:
        """The checks that can show that the core or an extension is complete, which only vectors can."""
        return self.checks if self.files else []


def make_plan(options: Options, stack: ExitStack) -> Plan:
    """Return the plan of the mode that the options choose. `stack` ends the user's adapter."""
    if options.client is not None:
        return _plan_client(options.client, options.samples)
    if options.peer is not None:
        return _plan_peer(options.peer, options.timeout_seconds)
    if options.rpc is not None:
        return _plan_rpc(options.rpc, options.timeout_seconds)

    from sequencer.testing.conformance.adapter import CommandAdapter
    from sequencer.testing.conformance.results import call_node_handler, forbid_skips

    required = None if options.require is None else parse_required(options.require)
    adapter = None
    if options.command is not None:
        adapter = stack.enter_context(closing(CommandAdapter(options.command, options.timeout_seconds)))
    implementation: Implementation = call_node_handler if adapter is None else adapter
    if required is not None:
        implementation = forbid_skips(implementation)
    if options.random is not None:
        return _plan_random(options, implementation, required, case_count=options.random)
    return _plan_vectors(options, implementation, required, adapter)


def _plan_client(command: str, samples: Path | None) -> Plan:
    from sequencer.testing.conformance.client.checks import bind_client_checks
    from sequencer.testing.conformance.client.samples import read_samples
    from sequencer.testing.conformance.results import run_checks
    from sequencer.testing.devnet.user_node import parse_command

    parse_command(command, "--client")
    if samples is None:
        raise CommandError("--client: add --samples FILE with transactions of your chain (docs/guides/your-chain.md)")
    return Plan(bind_client_checks(command, read_samples(samples)), run_checks)


def _plan_peer(command: str, timeout_seconds: int) -> Plan:
    from sequencer.testing.conformance.peer.runner import PeerRunner
    from sequencer.testing.devnet.user_node import parse_command

    runner = PeerRunner(parse_command(command, "--peer"), timeout_seconds)
    return Plan(runner.checks, runner.run)


def _plan_rpc(node: str, timeout_seconds: int) -> Plan:
    from sequencer.testing.conformance.results import run_checks
    from sequencer.testing.conformance.rpc.checks import bind_checks
    from sequencer.testing.conformance.rpc.client import CheckingClient

    return Plan(bind_checks(CheckingClient(resolve_node(node), timeout_seconds)), run_checks)


def _plan_random(options: Options, implementation: Implementation, required: set[str] | None, case_count: int) -> Plan:
    from sequencer.testing.conformance.random_runner import RandomRunner

    runner = RandomRunner(
        implementation=implementation,
        case_count=case_count,
        seed=secrets.randbelow(10**9) if options.seed is None else options.seed,
        directory=options.save or DEFAULT_SAVE_DIRECTORY,
        report_progress=print_diagnostic,
    )
    return Plan(select_required(runner.checks, required), runner.run)


def _plan_vectors(
    options: Options, implementation: Implementation, required: set[str] | None, adapter: CommandAdapter | None
) -> Plan:
    from sequencer.testing.conformance.earlier_adapters import stop_at_earlier_version
    from sequencer.testing.conformance.results import bind_files, run_checks
    from sequencer.testing.conformance.vectors import DEFAULT_DIRECTORY, read_vectors

    directory = options.vectors or DEFAULT_DIRECTORY
    files = read_vectors(directory)
    if not files:
        raise CommandError(f"--vectors: {directory} has no vector files")
    checks = bind_files(files, implementation, is_regression=options.regression)
    if adapter is not None and options.vectors is None:
        checks = stop_at_earlier_version(checks, adapter)
    require_binding_cases(checks, bind_files(files, implementation, is_regression=True), *options.filters)
    suite = select_required(checks, required)
    require_selected_handlers(checks, suite, options.handler or [])
    if options.vectors is not None or options.regression:
        return Plan(suite, run_checks, files)
    return Plan(suite, run_checks, files, partial(_iterate_random_cases, implementation, required))


def _iterate_random_cases(
    implementation: Implementation, required: set[str] | None, outcomes: list[Result]
) -> Iterator[Check]:
    """Yield a few random cases, except those that `outcomes` shows to be unsupported when the first is needed."""
    from sequencer.testing.conformance.random_runner import bind_default_cases

    skipped = {(outcome.handler, frozenset(outcome.extensions)) for outcome in outcomes if outcome.is_unsupported}
    for check in select_required(bind_default_cases(implementation), required):
        if not any(handler == check.handler and needed.issubset(check.extensions) for handler, needed in skipped):
            yield check
