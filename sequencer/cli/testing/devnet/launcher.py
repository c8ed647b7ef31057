"""Run a devnet's nodes as processes, and report on them in the terminal."""

from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

import trio
from typer import Exit

from sequencer.api.discovery import make_discovery_path
from sequencer.api.genesis_file import read_genesis
from sequencer.api.usage import CommandError
from sequencer.cli.commands.earlier_homes import format_options
from sequencer.cli.journals import delete_journals
from sequencer.cli.output import print_diagnostic
from sequencer.cli.testing.devnet.processes import spawn_process, start_processes
from sequencer.cli.testing.reporters import JsonReporter, TextReporter
from sequencer.node.extensions.execution_clients.runner import check_client
from sequencer.node.extensions.upgrades.earlier_release import EarlierRelease, find_earlier_version
from sequencer.node.home.config_file import ConfigError
from sequencer.node.home.home import GENESIS_FILE, Home
from sequencer.node.lifecycle.signals import StopFlag, run_until_signal
from sequencer.protocol.chain.genesis import Genesis
from sequencer.testing.devnet.directory import is_devnet, read_homes
from sequencer.testing.devnet.earlier_release import EarlierDevnet
from sequencer.testing.devnet.options import DevnetOptions
from sequencer.testing.devnet.startup import DevnetStartup
from sequencer.testing.devnet.supervision.supervisor import DevnetSupervisor
from sequencer.testing.devnet.user_node import assign_seats


class ProcessLauncher:
    """Starts one process for each node, and supervises them until a signal arrives."""

    def __init__(self, stop: StopFlag, started_at: float) -> None:
        self._stop = stop
        self._started_at = started_at

    def launch(
        self, startup: DevnetStartup, homes: Sequence[Home], make_supervisor: Callable[..., DevnetSupervisor]
    ) -> None:
        if startup.config.seed is not None and not startup.is_resumed:
            _forget_payments(homes[0].genesis, startup.warnings.append)
        for home in homes:
            try:
                check_client(home)
            except ConfigError as error:
                if error.field != "executor.command":
                    raise
                # The devnet has written that setting, into a file that it may be about to delete.
                raise CommandError(f"--client: {error.problem}", error.reason) from None
        assign_seats(homes, startup.commands)
        if self._stop.is_set:
            return
        reporter = _make_reporter(startup)
        supervisor = make_supervisor(
            children=start_processes(homes),
            reporter=reporter,
            started_at=self._started_at,
            start_node=spawn_process,
            # A program that starts a devnet ties it to its own lifetime with this option, as `Devnet` does.
            discovery_path=make_discovery_path(is_scripted=startup.options.stop_when_stdin_closes),
        )
        supervise = partial(supervisor.run, startup.options.stop_when_stdin_closes)
        trio.run(run_until_signal, supervise, supervisor.kill, self._stop)


def _forget_payments(genesis: Genesis, warn: Callable[[str], None]) -> None:
    """Delete what the commands have recorded for an earlier devnet with the same seed, which had the same id."""
    try:
        delete_journals(genesis)
    except OSError as error:
        warn(f"{error.filename}: {error.strerror}; delete the journals of earlier devnets there")


def _make_reporter(startup: DevnetStartup) -> JsonReporter | TextReporter:
    if startup.options.as_json:
        return JsonReporter(startup.warnings)
    if startup.is_resumed:
        key_source = "resumed"
    elif startup.config.seed is None:
        key_source = "random keys"
    else:
        key_source = f"seed {startup.config.seed}"
    return TextReporter(key_source, startup.warnings)


def halt_earlier_devnet(options: DevnetOptions, directory: Path, l1_key: bytes | None, stop: StopFlag) -> None:
    """Bring a devnet of an earlier protocol version to the halt of its upgrade. Leave any other directory as it is.

    A fork cannot upgrade, so this process then becomes the command of that devnet's own release.
    """
    if not is_devnet(directory) or not (versions := list(filter(None, map(find_earlier_version, directory.iterdir())))):
        return
    # An option that does not suit the network must not cause an upgrade.
    DevnetStartup(options, directory).check_engine()
    if read_genesis(directory / GENESIS_FILE).pins:
        _run_own_release(options, directory, min(versions), stop)
        raise Exit
    arguments = format_options(port=options.port, evm_port=options.evm_port)
    arguments += [f"--client={client}" for client in options.client or ()]
    EarlierDevnet(
        directory=directory,
        homes=[home.path for home in read_homes(directory)],
        options=arguments,
        variables={} if l1_key is None else {"SEQUENCER_L1_KEY": "0x" + l1_key.hex()},
        report=print_diagnostic,
        stop=stop,
    ).bring_to_halt()


def _run_own_release(options: DevnetOptions, directory: Path, version: int, stop: StopFlag) -> None:
    """Let the last release of a protocol version run a devnet in this process. Return only if `stop` is set."""
    release = EarlierRelease(version, directory)
    print_diagnostic(
        f"{directory} has protocol version {version}, and a network with --fork cannot upgrade, so the last release of "
        f"that version runs it. Use this in place of `sequencer` to read balances or to send:\n"
        f"  {release.format_command([])}"
    )
    public, secret = options.split_secrets()
    if not stop.is_set:
        release.replace_process(["devnet", *public.to_arguments()], secret.to_arguments())
