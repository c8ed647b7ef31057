"""The commands that print a node's RPC responses: `status` and `query`."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Annotated, Any

from typer import Argument, Option, Typer

from sequencer.cli.common import CommandError, JsonFlag, RpcUrl, connect
from sequencer.cli.output import print_json, print_line, print_result
from sequencer.protocol.chain.kinds import Security
from sequencer.protocol.primitives import SYSTEM_NAME

if TYPE_CHECKING:
    from sequencer.api.results.status import RollupStatus, StatusResponse
    from sequencer.api.security import WindowClockInfo

app = Typer(help="List validators and reserves, or call any RPC method.")


def status(
    height: Annotated[int | None, Option(metavar="N", help="Show only this block's execution commitment.")] = None,
    url: RpcUrl = None,
    as_json: JsonFlag = False,
) -> None:
    """Show a node's health, height, peers and rollups."""
    from sequencer.api import methods
    from sequencer.api.encoding import to_hex, to_json

    with connect(url) as client:
        if height is not None:
            block = client.request(methods.GET_BLOCK, methods.BlockParams(height))
            print_result({"height": block.height, "commitment": to_hex(block.commitment.digest)}, as_json)
            return
        response = client.get_status()
        clock = None
        if any(rollup.security is Security.OPTIMISTIC for rollup in response.rollups):
            clock = client.get_security()[0].window_clock
        if as_json:
            clock_field = {} if clock is None else {"window_clock": to_json(clock)}
            print_json(to_json(response) | clock_field)
            return
        fields = describe_status(response, clock)
        # The client prefers a healthy node, which may be the last one to notice that the network has stopped.
        if not response.problems and (problems := client.describe_problems()):
            fields["health"] = f"ok on this node, but {'; '.join(problems)}"
    print_result(fields)


def describe_status(response: StatusResponse, clock: WindowClockInfo | None) -> dict[str, object]:
    """Return the fields of a status, with its problems, warnings, rollups and any window clock in words."""
    from sequencer.api.encoding import to_json

    fields: dict[str, object] = to_json(response)
    del fields["rollups"], fields["problems"], fields["warnings"]
    if clock is not None:
        fields["window_clock"] = describe_window_clock(clock)
    fields["health"] = "; ".join(f"{code}: {text}" for code, text in response.problems.items()) or "ok"
    fields |= {f"warning {code}": text for code, text in response.warnings.items()}
    fields |= {f"rollup {rollup.name}": describe_rollup(rollup) for rollup in response.rollups}
    return fields


def describe_window_clock(clock: WindowClockInfo) -> str:
    """Say whether challenge windows advance, and why not."""
    if clock.state == "expensive":
        return f"stopped until the price of uploads falls from {clock.upload_price} to {clock.max_upload_price}"
    if clock.state == "cooldown":
        return "stopped for a few more seconds, because uploads were too expensive"
    return "running"


def describe_rollup(rollup: RollupStatus) -> str:
    """Summarize a rollup's status. All of its bundles up to the resolved height are decided."""
    if rollup.is_frozen:
        progress = "frozen (the chain contradicts this executor's own result)"
    elif rollup.is_executed:
        progress = f"resolved height {rollup.resolved_height}"
    else:
        progress = f"not executed by this node, certified resolved height {rollup.certified_resolved_height}"
    if rollup.final_height is not None:
        progress = f"{rollup.security.value}, final height {rollup.final_height}, {progress}"
    if rollup.evm_chain_id:
        progress = f"chain id {rollup.evm_chain_id} at /evm/{rollup.name}, {progress}"
    return f"{rollup.kind.value}, {progress}{', suspended' if rollup.is_suspended else ''}"


@app.command()
def validators(
    epoch: Annotated[
        int | None, Option(metavar="N", min=0, help="An epoch up to the next. Defaults to the current.")
    ] = None,
    url: RpcUrl = None,
    as_json: JsonFlag = False,
) -> None:
    """List the validators with their voting power and addresses."""
    from sequencer.api import methods
    from sequencer.api.encoding import to_hex, to_json

    with connect(url) as client:
        committee = client.request(methods.VALIDATORS, methods.EpochParams(epoch))
    if as_json:
        print_json(to_json(committee))
        return
    for validator in committee.validators:
        print_line(validator.name, "bold cyan")
        hosts = {"votes": validator.votes, "data": validator.data, "open": validator.open}
        addresses = {role: f"{host.address or ''}/p2p/{host.peer_id}" for role, host in hosts.items()}
        print_result({"power": validator.power, "public_key": to_hex(validator.public_key), **addresses}, indent="  ")
    print_line(f"Epoch {committee.epoch}. Total power {committee.total_power}, quorum {committee.quorum_power}")


@app.command()
def reserves(
    asset: Annotated[str, Argument(metavar="ASSET", help="Asset name, such as gold.")],
    url: RpcUrl = None,
    as_json: JsonFlag = False,
) -> None:
    """Show how much of an asset each rollup holds and can export.

    To prove an amount: sequencer proof get state --rollup system --key reserve/ROLLUP_ID/ASSET --out FILE
    """
    from sequencer.api import methods
    from sequencer.execution.transfers.reserves import make_in_transit_key, make_reserve_key

    held = {}
    with connect(url) as client:
        in_transit = client.request(methods.GET_STATE, methods.StateParams(SYSTEM_NAME, make_in_transit_key(asset)))
        height = in_transit.height
        for rollup in client.request(methods.ROLLUPS, methods.NoParams()):
            query = methods.StateParams(SYSTEM_NAME, make_reserve_key(rollup.id, asset), height)
            held[rollup.name] = client.request(methods.GET_STATE, query).value or "0"
    rollups: dict[str, object]
    if as_json:
        rollups = {"rollups": held}
    else:
        rollups = {f"rollup {name}": amount for name, amount in held.items()}
    print_result({"height": height, "in_transit": in_transit.value or "0", **rollups}, as_json)


@app.command()
def rpc(
    method: Annotated[str, Argument(metavar="METHOD", help="Method name.")],
    params: Annotated[str, Argument(metavar="PARAMS", help="JSON object or array.")] = "{}",
    url: RpcUrl = None,
    as_json: JsonFlag = False,
) -> None:
    """Call a JSON-RPC method.

    Example: sequencer query rpc seq_getBlock '{"height": 3}'
    """
    try:
        parameters: Any = json.loads(params)
    except (ValueError, RecursionError) as error:
        raise CommandError(f"PARAMS: invalid JSON: {error}", "invalid_json") from None
    if type(parameters) not in (dict, list):
        raise CommandError("PARAMS: expected a JSON object or array")
    with connect(url) as client:
        result = client.call(method, parameters)
    if as_json:
        print_json(result)
    else:
        print(json.dumps(result, indent=2))
