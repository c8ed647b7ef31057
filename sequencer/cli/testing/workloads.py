"""The commands that run prepared traffic against a devnet: `example`, `load` and `bench`."""

import sys
from collections.abc import Sequence
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal, TypeAlias, get_args

from typer import Argument, Exit, Option

from sequencer.api.discovery import find_devnet, get_node_urls
from sequencer.api.usage import CommandError, JsonFlag, reject_options
from sequencer.cli.common import DEFAULT_RPC_URL, ExitCode, RpcUrl, get_chosen_url, list_urls, resolve_node
from sequencer.cli.output import print_diagnostic, print_result

if TYPE_CHECKING:
    from sequencer.testing.load.tracker import LoadReport

_ExampleWithOwnDevnet: TypeAlias = Literal[
    "fork",
    "wallet",
    "mixed",
    "solana",
    "staking",
    "bridge",
    "erc20",
    "frontrun",
    "private",
    "fraud",
    "validity",
]


def example(
    name: Annotated[
        Literal[
            "flashswap",
            "arbitrage",
            "margin",
            "orderbook",
            "channel",
            "swap",
            "guard",
            "transfer",
            "external_swap",
            "route",
            "rebalance",
            _ExampleWithOwnDevnet,
        ],
        Argument(metavar="NAME", help="Example to run."),
    ],
    url: RpcUrl = None,
    swaps: Annotated[
        int | None, Option(metavar="N", min=1, max=10_000, help="Encrypted swaps that frontrun sends (default 10).")
    ] = None,
    geth: Annotated[
        bool, Option("--geth", help="Let geth run an external rollup of mixed or wallet, or add it to solana.")
    ] = False,
    wasmd: Annotated[
        Path | None, Option(metavar="PATH", help="Add a Cosmos chain to solana, which this wasmd binary runs.")
    ] = None,
    as_json: JsonFlag = False,
) -> None:
    """Run an example against a devnet.

    \b
    flashswap      One transaction borrows on one EVM chain, sells on another and repays
    arbitrage      Swaps on two EVM chains, sent separately and as a bundle
    margin         A loan against collateral on two EVM chains, liquidated on both at once
    orderbook      Limit orders that trade a token on one EVM chain for a token on another
    channel        A payment channel with a dispute, funded on one EVM chain and paid out on another
    swap           An atomic swap across two rollups, then one that aborts
    guard          A payment with a condition that spans two rollups
    transfer       An asynchronous transfer to another rollup
    external_swap  A swap with a payout on an external rollup
    route          A trade through the best pools, then one with a solver
    rebalance      An agent restores a portfolio's target shares across a restart
    fork           An arbitrage between the forks of two chains (starts its own devnets)
    wallet         A web page swaps across two rollups with a browser wallet (starts its own devnet)
    mixed          One bundle on four kinds of rollup, and each way to abort it (starts its own devnet)
    solana         A Solana token is swapped for assets on other chains (starts its own devnet)
    staking        A validator joins, and a double voter is slashed (starts its own devnet)
    bridge         Deposits, withdrawals and an exit on an L1 (starts its own devnet and anvil)
    erc20          A token goes from the L1 through two rollups and back (starts its own devnet and anvil)
    frontrun       A validator sandwiches plain swaps, but not encrypted ones (starts its own devnet)
    private        A swap between a public and a private rollup, and who can read it (starts its own devnet)
    fraud          A fraud proof stops a theft by most of a rollup's executors (starts its own devnet and anvil)
    validity       One proof makes two rollups final (starts its own devnet, and compiles the prover)
    """
    # A wheel holds the examples as data. Their directory goes first, because py-libp2p installs a package `examples`.
    packaged = Path(__file__).parent / "data"
    sys.path.insert(0, str(packaged if packaged.is_dir() else Path(__file__).parents[3]))
    if name != "frontrun":
        reject_options("applies only to the example frontrun", swaps=swaps)
    if name != "solana":
        reject_options("applies only to the example solana", wasmd=wasmd)
    if name not in ("mixed", "solana", "wallet"):
        reject_options("applies only to the examples mixed, solana and wallet", geth=geth or None)
    if name in get_args(_ExampleWithOwnDevnet):
        reject_options("cannot be used with an example that starts its own devnet", rpc=url)
        given = {"uses_geth": geth, "wasmd": wasmd, "swaps": swaps}
        options = {option: value for option, value in given.items() if value}
        raise Exit(import_module(f"examples.{name}").main(as_json, **options))
    urls = list_urls(url)
    module = import_module(f"examples.{name}")
    raise Exit(module.main(urls, as_json, find_executors(urls[0])))


def find_executors(url: str) -> dict[str, str]:
    """Return an executor's URL for each external rollup of the devnet that has a node at `url`, if there is one."""
    return {executor["rollup"]: executor["rpc"] for executor in find_devnet(url).get("executors", ())}


def load(
    urls: Annotated[
        list[str] | None,
        Option(
            "--rpc",
            metavar="NODE",
            help="URL or name of a node to send to. Repeatable. Defaults to $SEQUENCER_RPC or the devnet's validators.",
        ),
    ] = None,
    rate: Annotated[float, Option(metavar="N", help="Total transactions per second.")] = 100,
    seconds: Annotated[float, Option(metavar="N", help="Duration of the run.")] = 10,
    bundles: Annotated[float, Option(metavar="FRACTION", help="Share of transactions that span 2-3 rollups.")] = 0.1,
    as_json: JsonFlag = False,
) -> None:
    """Send traffic to a devnet and check every outcome.

    One bundle in ten is designed to abort. Exits with 1 if an outcome is missing or unexpected, if a node has an alarm,
    or if a bundle took effect on only some of its rollups. Warns if the run could not test that.
    """
    import trio

    from sequencer.testing.load.alarms import list_alarms
    from sequencer.testing.load.generator import Phase
    from sequencer.testing.load.mixed import run_mixed_load

    urls = [resolve_node(node) for node in urls or ()]
    if not urls and (chosen := get_chosen_url(None)):
        urls = [chosen]
    if not urls:
        validators = find_devnet().get("validators")
        if isinstance(validators, list):
            urls = [validator["rpc"] for validator in validators]
        else:
            urls = [DEFAULT_RPC_URL]
    devnet = find_devnet(urls[0])
    executors = [executor["rpc"] for executor in devnet.get("executors", ())]
    on_second = None if as_json else _print_progress
    report = trio.run(run_mixed_load, urls, Phase(rate, seconds), bundles, on_second, executors)
    print_result(report.to_json(), as_json)
    for warning in report.list_warnings():
        print_diagnostic(f"warning: {warning}", "yellow")
    if report.bundles_partial:
        print_diagnostic("atomicity failed: the effects of some bundles contradict their outcomes", "red")
    alarms = list_alarms([*urls, *get_node_urls(devnet).values()])
    for alarm in alarms:
        print_diagnostic(alarm, "red")
    _require_clean([report.load])
    if report.bundles_partial or alarms:
        raise Exit(ExitCode.CHECK_FAILED)


def bench(
    workload: Annotated[
        Literal[
            "transfer",
            "bundle",
            "data",
            "erc20",
            "encrypted",
            "external-erc20",
            "external-bundle",
            "geth-erc20",
            "geth-bundle",
            "ordering",
        ],
        Option(
            metavar="NAME",
            help="transfer, bundle, data, erc20 or encrypted. On external Ethereum rollups: "
            "external-erc20, external-bundle, geth-erc20, geth-bundle or ordering.",
        ),
    ] = "transfer",
    rate: Annotated[
        float | None,
        Option(
            metavar="N", help="Transactions or entries per second (default 500; data 5,000; erc20 200; encrypted 5)."
        ),
    ] = None,
    seconds: Annotated[float, Option(metavar="N", help="Duration of the run, or of each step of a sweep.")] = 10,
    accounts: Annotated[int, Option(metavar="N", help="Number of accounts that send and receive.")] = 10_000,
    validators: Annotated[int, Option(metavar="N", help="Number of validators.")] = 4,
    idle_executors: Annotated[
        int, Option(metavar="N", min=0, max=254, help="Also run N external rollups that get no transactions.")
    ] = 0,
    sweep: Annotated[bool, Option("--sweep", help="Search for the peak rate, starting at --rate.")] = False,
    chart: Annotated[
        Path | None, Option(metavar="FILE", help="File for the sweep's chart (default bench-WORKLOAD.svg).")
    ] = None,
    as_json: JsonFlag = False,
) -> None:
    """Measure throughput, latency and cost on a new devnet.

    The validators use default settings and fsync. Latency runs from the scheduled send to a verified certificate. Exits
    with 1 if an outcome is missing or unexpected, or if a sweep finds no rate that the network sustains.
    """
    from sequencer.testing.bench.chart import draw_chart
    from sequencer.testing.bench.encryption import LOW_RATE, compare_latency
    from sequencer.testing.bench.interpreter import describe_interpreter
    from sequencer.testing.bench.network import bench_network
    from sequencer.testing.bench.sweep import find_peak, run_sweep
    from sequencer.testing.bench.workloads import WORKLOADS
    from sequencer.testing.load.generator import Phase

    default_rate = LOW_RATE if workload == "encrypted" else WORKLOADS[workload].default_rate
    phase = Phase(default_rate if rate is None else rate, seconds)
    settings = {
        "workload": workload,
        "validators": validators,
        "accounts": accounts,
        "interpreter": describe_interpreter(),
    }
    if workload == "encrypted":
        reject_options("cannot be used with --workload encrypted", sweep=sweep or None, chart=chart)
        with bench_network("transfer", accounts, validators, idle_executors=idle_executors) as network:
            comparison = compare_latency(network, phase)
        print_result(settings | comparison.to_json(), as_json)
        _require_clean([comparison.plain, comparison.encrypted])
        return
    if not sweep:
        reject_options("requires --sweep", chart=chart)
        with bench_network(workload, accounts, validators, idle_executors=idle_executors) as network:
            report = network.run(phase, on_second=None if as_json else _print_progress)
        print_result(settings | report.to_json(), as_json)
        _require_clean(report.phases)
        return

    chart = chart or Path(f"bench-{workload}.svg")
    if not chart.parent.is_dir():
        raise CommandError(f"--chart: the directory {chart.parent} does not exist; create it first")
    if chart.is_dir():
        raise CommandError(f"--chart: {chart} is a directory; name a file, such as {chart / 'bench.svg'}")
    steps = []
    with bench_network(workload, accounts, validators, idle_executors=idle_executors) as network:
        for step in run_sweep(network.run, phase):
            steps.append(step)
            if as_json:
                print_result({"event": "step", **step.to_json()}, as_json)
            else:
                fields = step.to_json()
                shown = ("rate", "final_per_s", "p50_ms", "p99_ms", "rejected")
                print_diagnostic("  ".join(f"{name} {fields[name]!s:<8}" for name in shown))
    chart.write_text(draw_chart(steps, WORKLOADS[workload].unit, f"{validators} validators, {accounts:,} accounts"))
    peak = find_peak(steps)
    summary = {"peak_per_s": peak.load.final_per_s if peak else None, "chart": str(chart)}
    print_result(settings | (peak or steps[-1]).to_json() | summary, as_json)
    _require_clean([step.load for step in steps])
    if peak is None:
        raise Exit(ExitCode.CHECK_FAILED)


def _print_progress(second: int, report: LoadReport) -> None:
    print_diagnostic(f"{second:>4} s   sent {report.sent}   final {report.final}   rejected {report.rejected}")


def _require_clean(reports: Sequence[LoadReport]) -> None:
    for report in reports:
        for mismatch in report.mismatches:
            print_diagnostic(f"unexpected outcome: {mismatch}", "red")
        if report.unknown:
            print_diagnostic(f"{report.unknown} outcomes are unknown at the rate {report.rate:g}", "red")
    if not all(report.is_clean for report in reports):
        raise Exit(ExitCode.CHECK_FAILED)
