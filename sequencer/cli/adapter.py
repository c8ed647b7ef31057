"""The `adapter` commands, which serve the execution API to an executor in another process."""

from __future__ import annotations

from functools import partial
from typing import Annotated

import typer

from sequencer.cli.common import CommandError, JsonFlag
from sequencer.cli.output import print_diagnostic, print_json
from sequencer.node.signals import defer_signals, run_until_signal

app = typer.Typer(help="Serve the execution API for an executor.", rich_markup_mode=None, no_args_is_help=True)


@app.command()
def anvil(
    listen: Annotated[str, typer.Option(metavar="HOST:PORT", help="Port 0 picks a free port.")] = "127.0.0.1:8551",
    as_json: JsonFlag = False,
) -> None:
    """Run anvil from PATH for one executor, whose executor.adapter_url names this address.

    The executor supplies the genesis and the blocks. The API has no authentication, so keep the address private.
    """
    import trio

    from p2p.addresses import HostPort
    from p2p.errors import ConfigurationError, ListenError
    from sequencer.node.executor.adapter.process import find_anvil
    from sequencer.node.executor.adapter.server import serve_anvil_adapter

    def announce(url: str) -> None:
        if as_json:
            print_json({"event": "listening", "url": url})
        else:
            print_diagnostic(f"the anvil adapter is listening on {url}")

    find_anvil()
    try:
        with defer_signals() as stop:
            serve = partial(serve_anvil_adapter, HostPort.parse(listen), announce)
            trio.run(run_until_signal, serve, lambda: None, stop)
    except* (ConfigurationError, ListenError, ValueError) as errors:
        raise CommandError(f"--listen {listen}: {errors.exceptions[0]}") from None
