"""Register the commands and provide the `sequencer` entry point."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from functools import cache
from typing import Annotated

import typer
from typer.core import TyperGroup

from sequencer import __version__
from sequencer.cli import (
    account,
    adapter,
    bridge,
    bundle,
    chaos,
    config,
    conformance,
    data,
    evm,
    fault,
    init,
    keys,
    light,
    network,
    proof,
    query,
    simulate,
    stake,
    workloads,
)
from sequencer.cli.common import ExitCode, run_guarded
from sequencer.cli.output import prepare_standard_streams, print_diagnostic

# Plain help is used because typer's boxed layout truncates long option values.
app = typer.Typer(add_completion=False, rich_markup_mode=None, context_settings={"help_option_names": ["-h", "--help"]})
app.command()(network.devnet)
app.command()(init.init)
app.command()(network.node)
app.command()(query.status)
app.command()(query.validators)
app.command()(query.reserves)
app.command()(query.rpc)
app.command()(account.balance)
app.command()(account.faucet)
app.command()(proof.receipt)
app.command()(proof.proof)
app.command()(proof.verify)
app.command()(light.light)
app.command()(workloads.example)
app.command()(workloads.load)
app.command()(workloads.bench)
app.command()(chaos.chaos)
app.command()(simulate.simulate)
app.command()(conformance.conformance)
app.add_typer(fault.app, name="fault")
app.add_typer(keys.app, name="keys")
app.add_typer(stake.app, name="stake")
app.add_typer(config.app, name="config")
app.add_typer(bundle.tx_app, name="tx")
app.add_typer(bundle.bundle_app, name="bundle")
app.add_typer(data.app, name="data")
app.add_typer(adapter.app, name="adapter")
app.add_typer(evm.app, name="evm")
app.add_typer(bridge.app, name="bridge")


@app.callback(invoke_without_command=True)
def root(
    context: typer.Context,
    version: Annotated[bool, typer.Option("--version", help="Show the version and exit.")] = False,
) -> None:
    """A shared sequencer with atomic cross-rollup bundles.

    Exit codes: 0 on success, 1 if a check failed, 2 if the command could not run.
    """
    if version:
        print(__version__)
        raise typer.Exit
    if context.invoked_subcommand is None:
        print_diagnostic(context.get_help())
        raise typer.Exit(ExitCode.ERROR)


@cache
def build_command() -> TyperGroup:
    """Build the parsers of all commands. This is slow enough to matter to a process that calls `main` repeatedly."""
    return typer.main.get_group(app)


def main(argv: Sequence[str] | None = None) -> int:
    """Run a command and return its exit code."""
    arguments = sys.argv[1:] if argv is None else list(argv)
    prepare_standard_streams()
    # Override PYTHONDONTWRITEBYTECODE, because recompiling libp2p would dominate every startup.
    sys.dont_write_bytecode = False

    def invoke() -> None:
        # Calling `app()` would apply typer's own exit codes and error format.
        command = build_command()
        with command.make_context("sequencer", list(arguments)) as context:
            command.invoke(context)

    return run_guarded(invoke, as_json="--json" in arguments)
