"""The output of `sequencer devnet`: a startup banner and a block log, or JSON events.

The devnet supervisor calls these reporters. `ready` is the parsed ready file, which lists the network's rollups,
nodes and accounts.
"""

import os
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from sequencer import __version__
from sequencer.cli.output import AddressText, print_diagnostic, print_json, print_line, print_lines, print_result
from sequencer.node.genesis.accounts import USER_ACCOUNTS, USER_BALANCE
from sequencer.protocol.chain.kinds import EVM_VM
from sequencer.testing.devnet.ready import Ready
from sequencer.testing.devnet.supervision.blocks import BlockLog, BlockSummary
from sequencer.testing.devnet.supervision.reporters import DEVNET_LOG_FILE, FAULT_LOG_FILE, LineReporter, Totals
from sequencer.testing.devnet.supervision.reports import CallReport

MAX_VALIDATORS_SHOWN = 8
VMS_WITH_BALANCES = ("transfer", "amm")


@dataclass(slots=True)
class JsonReporter:
    """Prints events as JSON lines. Empty blocks are omitted.

    The events are `ready`, `block`, `fault`, `node_exited`, `checkpoint`, `relay_failed` and `stopped`.
    """

    warnings: Sequence[str] = ()
    """The warnings to print to stderr once the devnet is ready. The caller may add to them until then."""

    def on_ready(self, ready: Ready, seconds: float) -> None:
        for warning in dict.fromkeys(self.warnings):
            print_diagnostic(f"warning: {warning}")
        print_json({"event": "ready", "ready_ms": round(seconds * 1000), **ready})

    def on_block(self, summary: BlockSummary) -> None:
        if not summary.is_empty:
            print_json(summary.to_json())

    def on_call(self, report: CallReport) -> None:
        """Ignore a call's output to `console.log`, which a program can find in a trace."""

    def on_node_exited(self, name: str, message: str, has_quorum: bool) -> None:
        print_json({"event": "node_exited", "name": name, "message": message, "has_quorum": has_quorum})

    def on_fault(self, fault: Mapping[str, Any]) -> None:
        print_json({"event": "fault", **fault})

    def on_relay(self, event: Mapping[str, Any]) -> None:
        print_json(event)

    def on_stopped(self, totals: Totals) -> None:
        print_json({"event": "stopped", **asdict(totals)})


class TextReporter(LineReporter):
    """Prints the banner, followed by a line for each non-empty block, fault and node exit."""

    def __init__(self, key_source: str, warnings: Sequence[str] = ()) -> None:
        """Take the origin of the keys, such as `seed 42`, and the warnings that are to follow the banner."""
        super().__init__(BlockLog())
        self.key_source = key_source
        self.warnings = warnings

    def _format_time(self) -> str:
        return time.strftime("%H:%M:%S")

    def _write(self, lines: Sequence[str], color: str | None = None, *, is_fault: bool = False) -> None:
        print_lines(lines, color)

    def on_ready(self, ready: Ready, seconds: float) -> None:
        self._blocks.shows_idle = ready["profile"] != "development"
        print_line(f"sequencer {__version__} devnet ({self.key_source}), ready in {seconds:.1f} s", "bold")
        for title, fields in _make_banner_sections(ready):
            if fields:
                print_lines(["", title], "bold cyan")
                print_result(fields, indent="  ")
        for warning in dict.fromkeys(self.warnings):
            _print_warning(warning)
        for rollup in ready["rollups"]:
            if "pin" in rollup and rollup["pin"]["chain_id"] == rollup["chain_id"]:
                problem = f"what you sign for {rollup['name']} is also valid on the real chain {rollup['chain_id']}"
                remedy = f"use no real key, or put {rollup['name']}:evm:chain_id=N in --rollups"
                _print_warning(f"{problem}; {remedy}")
        if ready["is_exposed"]:
            _print_warning("anyone who can reach the RPC ports controls this devnet")
        print_lines(["", "Press Ctrl-C to stop.", ""])

    def on_stopped(self, totals: Totals) -> None:
        print_line(totals.describe())


def _print_warning(warning: str) -> None:
    print_lines(["", f"warning: {warning}"], "yellow", sys.stderr)


def _make_banner_sections(ready: Ready) -> Iterator[tuple[str, Mapping[str, str]]]:
    directory = Path(ready["genesis"]).parent
    l1 = ready.get("l1")
    chains = {rollup["name"]: _describe_chain(rollup) for rollup in ready["rollups"] if "eth_rpc" in rollup}
    yield "EVM chains", chains
    if chains:
        ethereum = ready["ethereum"]
        first = ethereum["accounts"][0]
        total = len(ethereum["accounts"])
        fields = {"Address": first["address"], "Private key": first["private_key"], "Mnemonic": ethereum["mnemonic"]}
        funds = "a small deposit" if l1 and l1["pid"] is None else f"{ethereum['ether']:,} ether"
        yield f"Ethereum account (the first of {total}, each with {funds})", fields
    network = {
        "Dashboard": ready["dashboard"],
        "RPC": f"{ready['rpc']} (for this command line and the SDKs)",
        "Network id": ready["network_id"],
        "Genesis": ready["genesis"],
        "Keys": str(Path(ready["accounts"][0]["key_file"]).parent),
        "Log": f"{directory / DEVNET_LOG_FILE} (the lines below; {FAULT_LOG_FILE} beside it has only the faults)",
        "Node logs": f"{directory}/*/events.jsonl and node.log",
    }
    if ready["profile"] == "core":
        network["Extensions"] = ", ".join(ready["extensions"]) or "none"
    yield "Sequencer", network
    if l1:
        details = {"JSON-RPC": l1["rpc"], "Chain id": str(l1["chain_id"]), "Contract": l1["contract"]}
        yield "L1" if l1["pid"] is None else f"L1 (anvil, pid {l1['pid']})", details
    others = {
        rollup["name"]: _describe_rollup(rollup, ready["executors"])
        for rollup in ready["rollups"]
        if "eth_rpc" not in rollup
    }
    yield "Other rollups" if chains else "Rollups (--evm adds two EVM chains)", others
    count = len(ready["validators"])
    validators = _describe_nodes(ready["validators"][:MAX_VALIDATORS_SHOWN])
    if count > MAX_VALIDATORS_SHOWN:
        validators["..."] = f"{count - MAX_VALIDATORS_SHOWN} more (see `sequencer query validators`)"
    if powers := ready.get("powers"):
        tolerance = f"powers {','.join(map(str, powers))}; tolerates a faulty power of {(sum(powers) - 1) // 3}"
    else:
        tolerance = f"tolerates {(count - 1) // 3} faulty"
    yield f"Validators ({tolerance})", validators
    yield "Executors (a bundle sent to one reaches the validators by gossip)", _describe_nodes(ready["executors"])
    yield "Full nodes", _describe_nodes(ready["full_nodes"])
    users = {
        account["name"]: AddressText(account["address"])
        for account in ready["accounts"]
        if account["name"] in USER_ACCOUNTS
    }
    yield f"Accounts ({USER_BALANCE:,} of each asset; never use these keys for real funds)", users
    yield "Try in another terminal", dict(suggest_commands(ready))


def _describe_chain(rollup: Mapping[str, Any]) -> str:
    client = "" if rollup["kind"] == "embedded" else f", executed by {rollup['vm']}"
    if pin := rollup.get("pin"):
        client = f", fork of chain {pin['chain_id']} at block {pin['number']} ({pin['hash']})"
    return f"chain id {rollup['chain_id']}, {rollup['eth_rpc']}{client}"


def _describe_rollup(rollup: Mapping[str, Any], executors: Sequence[Mapping[str, Any]]) -> str:
    names = ", ".join(node["name"] for node in executors if node["rollup"] == rollup["name"])
    return f"{rollup['vm']} VM, {rollup['kind']}" + (f", executed by {names}" if names else "")


def _describe_nodes(nodes: Sequence[Mapping[str, Any]]) -> dict[str, str]:
    return {node["name"]: f"{node['rpc']}  {node['p2p']['open']}  pid {node['pid']}" for node in nodes}


def suggest_commands(ready: Ready) -> Iterator[tuple[str, str]]:
    """Yield commands that work with this network's rollups, each with a description."""
    program = "uv run sequencer" if "UV" in os.environ else "sequencer"
    embedded = {rollup["name"]: rollup["vm"] for rollup in ready["rollups"] if rollup["kind"] == "embedded"}
    external_vms = [rollup["vm"] for rollup in ready["rollups"] if rollup["kind"] == "external"]
    for url in [rollup["eth_rpc"] for rollup in ready["rollups"] if "eth_rpc" in rollup][:1]:
        yield f"cast block --rpc-url {url}", "Use any Ethereum tool; --private-key takes the key above"
    if embedded.get("evm-a") == embedded.get("evm-b") == EVM_VM:
        yield f"{program} new my-app", "Create a forge and viem project for both chains"
    if list(embedded.values()).count(EVM_VM) >= 2:
        yield f"{program} example flashswap", "Borrow on one EVM chain and sell on another, in one transaction"
        yield f"{program} example arbitrage", "Trade on two EVM chains, separately and as a bundle"
    if embedded.get("alpha") in VMS_WITH_BALANCES and embedded.get("beta") in VMS_WITH_BALANCES:
        yield f"{program} example swap", "Swap assets atomically across two rollups"
    if embedded.get("beta") == "amm" and any(vm in VMS_WITH_BALANCES for vm in external_vms):
        yield f"{program} example external_swap", "Send a swap through an executor, with a payout on its rollup"
    if external_vms:
        yield f"{program} bundle trace ID", "Show a bundle's gossip, order, verdicts and decision"
    if "l1" in ready:
        yield f"{program} bridge status", "Show the settlement contract; `bridge --help` lists more"
    yield f"{program} status", "Show the health, height and rollups"
    yield f"{program} load --rate 50", "Send traffic and check every outcome"
    yield f"{program} fault kill {ready['validators'][-1]['name']}", "Crash a validator; `fault --help` lists more"
    for executor in ready["executors"][:1]:
        yield f"{program} fault pause {executor['name']}", f"Pause an executor of {executor['rollup']}"
    yield f"{program} fault heal", "End all faults"
