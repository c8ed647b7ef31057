"""The commands that run prepared traffic against a devnet: `example` and `load`."""

from __future__ import annotations

from collections.abc import Mapping
from importlib import import_module
from typing import Annotated, Any, Literal

from typer import Argument, Exit, Option

from sequencer.cli.common import DEFAULT_RPC_URL, ExitCode, JsonFlag, RpcUrl, resolve_url
from sequencer.cli.output import print_diagnostic, print_result
from sequencer.devnet.ready import read_published

MAX_MISMATCHES_SHOWN = 10


def example(
    name: Annotated[
        Literal["swap", "guard", "message", "external_swap"], Argument(metavar="NAME", help="Example to run.")
    ],
    url: RpcUrl = None,
    as_json: JsonFlag = False,
) -> None:
    """Run an example against a devnet.

    \b
    swap           An atomic swap across two rollups, then one that aborts
    guard          A payment with a condition that spans two rollups
    message        An asynchronous transfer to another rollup
    external_swap  A swap with a payout on an external rollup
    """
    url = resolve_url(url)
    module = import_module(f"sequencer.examples.{name}")
    raise Exit(module.main(url, as_json, find_executors(read_published() or {}, url)))


def find_executors(ready: Mapping[str, Any], url: str) -> dict[str, str]:
    """Map each external rollup in a devnet's ready file to an executor URL, provided `url` belongs to that devnet."""
    executors = ready.get("executors", ())
    nodes = (*ready.get("validators", ()), *ready.get("full_nodes", ()), *executors)
    if not any(node["rpc"] == url for node in nodes):
        return {}
    return {executor["rollup"]: executor["rpc"] for executor in executors}


def load(
    urls: Annotated[
        list[str] | None,
        Option("--rpc", metavar="URL", help="Node to send to. Repeatable. Defaults to the latest devnet's validators."),
    ] = None,
    rate: Annotated[float, Option(metavar="N", help="Total transactions per second.")] = 100,
    seconds: Annotated[float, Option(metavar="N", help="Duration of the run.")] = 10,
    bundles: Annotated[float, Option(metavar="FRACTION", help="Share of transactions that span 2-3 rollups.")] = 0.1,
    as_json: JsonFlag = False,
) -> None:
    """Send traffic to a devnet and check every outcome.

    One bundle in ten is designed to abort. Exits with 1 if an outcome is missing or unexpected, or if a bundle took
    effect on only some of its rollups.
    """
    import trio

    from sequencer.devnet.load.runner import LoadTest
    from sequencer.devnet.load.tracker import LoadReport

    def print_progress(second: int, report: LoadReport) -> None:
        if not as_json:
            print_diagnostic(f"{second:>4} s   sent {report.sent}   final {report.final}")

    if not urls:
        validators = (read_published() or {}).get("validators")
        urls = [validator["rpc"] for validator in validators] if isinstance(validators, list) else [DEFAULT_RPC_URL]
    report = trio.run(LoadTest(urls, rate, seconds, bundles, print_progress).run)
    for mismatch in report.mismatches[:MAX_MISMATCHES_SHOWN]:
        print_diagnostic(f"unexpected outcome: {mismatch}", "red")
    print_result(report.to_json(), as_json)
    if not report.is_clean:
        raise Exit(ExitCode.CHECK_FAILED)
