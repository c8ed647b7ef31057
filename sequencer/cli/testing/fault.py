"""The `fault` commands, which inject faults into a running devnet through its control server."""

from pathlib import Path
from typing import Annotated

import typer
from typer import Argument, Option

from sequencer.api.discovery import RPC_VARIABLE, list_published
from sequencer.api.usage import JsonFlag
from sequencer.cli.output import print_diagnostic, print_json, print_line, print_result

app = typer.Typer(help="Inject faults into a running devnet. They last until `fault heal`.", rich_markup_mode=None)

Node = Annotated[str, Argument(metavar="NODE", help="A node's name, such as val0.")]
Fraction = Annotated[float, Argument(metavar="FRACTION", help="A number from 0 to 1, such as 0.1 for 10%.")]
Blocks = Annotated[int, Argument(metavar="BLOCKS", help="A number of L1 blocks.")]
ReadyFile = Annotated[
    Path | None, Option(metavar="FILE", help="The ready file of the devnet to use. Overrides $SEQUENCER_RPC.")
]
_NUMERIC = {"ignore_unknown_options": True}
"""The settings of a command that takes a number, because a negative one looks like an option."""


@app.command()
def kill(node: Node, ready_file: ReadyFile = None, as_json: JsonFlag = False) -> None:
    """Crash a node with SIGKILL."""
    _run("kill", ready_file, as_json, node=node)


@app.command()
def kill_client(node: Node, ready_file: ReadyFile = None, as_json: JsonFlag = False) -> None:
    """Crash an executor's geth or other client, which the executor then starts again."""
    _run("kill_client", ready_file, as_json, node=node)


@app.command()
def restart(node: Node, ready_file: ReadyFile = None, as_json: JsonFlag = False) -> None:
    """Start a node again, killing it first if it is running."""
    _run("restart", ready_file, as_json, node=node)


@app.command()
def pause(node: Node, ready_file: ReadyFile = None, as_json: JsonFlag = False) -> None:
    """Suspend a node with SIGSTOP."""
    _run("pause", ready_file, as_json, node=node)


@app.command()
def resume(node: Node, ready_file: ReadyFile = None, as_json: JsonFlag = False) -> None:
    """Continue a paused node."""
    _run("resume", ready_file, as_json, node=node)


@app.command()
def partition(
    groups: Annotated[list[str], Argument(metavar="GROUP", help="Comma-separated names, such as val0,val1.")],
    one_way: Annotated[bool, Option("--one-way", help="Block only traffic from earlier to later groups.")] = False,
    ready_file: ReadyFile = None,
    as_json: JsonFlag = False,
) -> None:
    """Block traffic between groups, or between one group and the rest."""
    _run("partition", ready_file, as_json, groups=[group.split(",") for group in groups], one_way=one_way)


@app.command(context_settings=_NUMERIC)
def delay(
    node: Node,
    milliseconds: Annotated[float, Argument(metavar="MILLISECONDS", help="The delay. 0 removes it.")],
    to: Annotated[str | None, Option(metavar="NODE", help="Delay only what it sends to this node.")] = None,
    ready_file: ReadyFile = None,
    as_json: JsonFlag = False,
) -> None:
    """Delay what a node sends to its peers."""
    _run("delay", ready_file, as_json, node=node, milliseconds=milliseconds, to=to)


@app.command(context_settings=_NUMERIC)
def loss(node: Node, fraction: Fraction, ready_file: ReadyFile = None, as_json: JsonFlag = False) -> None:
    """Lose a fraction (0 to 1) of a node's outgoing TCP segments."""
    _run("loss", ready_file, as_json, node=node, fraction=fraction)


@app.command(context_settings=_NUMERIC)
def bandwidth(
    node: Node,
    bytes_per_second: Annotated[int, Argument(metavar="BYTES_PER_SECOND", help="The limit in each direction.")],
    ready_file: ReadyFile = None,
    as_json: JsonFlag = False,
) -> None:
    """Limit the rate at which a node sends and receives. 0 removes the limit."""
    _run("bandwidth", ready_file, as_json, node=node, bytes_per_second=bytes_per_second)


@app.command(context_settings=_NUMERIC)
def rpc_loss(node: Node, fraction: Fraction, ready_file: ReadyFile = None, as_json: JsonFlag = False) -> None:
    """Make a node run a fraction (0 to 1) of the calls without answering."""
    _run("rpc_loss", ready_file, as_json, node=node, fraction=fraction)


@app.command(context_settings=_NUMERIC)
def clock_skew(
    node: Node,
    seconds: Annotated[float, Argument(metavar="SECONDS", help="The error of the clock. 0 removes it.")],
    ready_file: ReadyFile = None,
    as_json: JsonFlag = False,
) -> None:
    """Set a node's wall clock ahead, or behind if SECONDS is negative."""
    _run("clock_skew", ready_file, as_json, node=node, seconds=seconds)


@app.command()
def disk_errors(node: Node, ready_file: ReadyFile = None, as_json: JsonFlag = False) -> None:
    """Make a node's file syncs fail, which stops the node."""
    _run("disk_errors", ready_file, as_json, node=node)


@app.command()
def stall_writes(node: Node, ready_file: ReadyFile = None, as_json: JsonFlag = False) -> None:
    """Make a node's file syncs hang until it is healed or restarted."""
    _run("stall_writes", ready_file, as_json, node=node)


@app.command(context_settings=_NUMERIC)
def l1_errors(fraction: Fraction, ready_file: ReadyFile = None, as_json: JsonFlag = False) -> None:
    """Make the L1 provider throttle a fraction (0 to 1) of all calls."""
    _run("l1_errors", ready_file, as_json, fraction=fraction)


@app.command(context_settings=_NUMERIC)
def l1_log_limit(blocks: Blocks, ready_file: ReadyFile = None, as_json: JsonFlag = False) -> None:
    """Limit the blocks in one log query of the L1 provider. 0 removes the limit."""
    _run("l1_log_limit", ready_file, as_json, blocks=blocks)


@app.command(context_settings=_NUMERIC)
def l1_loss(
    fraction: Fraction,
    only: Annotated[str | None, Option(metavar="METHOD", help="Affect only this JSON-RPC method.")] = None,
    ready_file: ReadyFile = None,
    as_json: JsonFlag = False,
) -> None:
    """Make the L1 provider lose the responses to a fraction (0 to 1) of the calls."""
    _run("l1_loss", ready_file, as_json, fraction=fraction, only=only)


@app.command(context_settings=_NUMERIC)
def l1_lag(blocks: Blocks, ready_file: ReadyFile = None, as_json: JsonFlag = False) -> None:
    """Make half of the L1 provider's answers this many blocks old."""
    _run("l1_lag", ready_file, as_json, blocks=blocks)


@app.command()
def l1_outage(
    end: Annotated[bool, Option("--end", help="End the outage.")] = False,
    ready_file: ReadyFile = None,
    as_json: JsonFlag = False,
) -> None:
    """Make the L1 provider fail every call."""
    _run("l1_outage", ready_file, as_json, is_down=not end)


@app.command()
def heal(ready_file: ReadyFile = None, as_json: JsonFlag = False) -> None:
    """Remove all faults and restart dead nodes."""
    _run("heal", ready_file, as_json)


@app.command("list")
def list_faults(ready_file: ReadyFile = None, as_json: JsonFlag = False) -> None:
    """Show the active faults and the state of each node."""
    _run("list", ready_file, as_json)


@app.command()
def shrink(
    file: Annotated[Path, Argument(metavar="FILE", help="The faults.txt of a failed run.")],
    command: Annotated[list[str], Argument(metavar="-- COMMAND", help="The script or test that has failed.")],
    seconds: Annotated[int, Option(metavar="N", min=1, max=86_400, help="The time for all runs together.")] = 600,
    as_json: JsonFlag = False,
) -> None:
    """Find the few faults that a failure needs.

    This runs COMMAND again and again with parts of the faults in $SEQUENCER_FAULTS, in short runs first. It writes the
    smallest list with which it still fails in the same way to shrunk.txt, beside FILE, also if you interrupt it. A
    failed run prints the whole command.
    """
    from sequencer.testing.interrupts import interrupt_on_termination
    from sequencer.testing.random_faults.fault_list import format_steps
    from sequencer.testing.random_faults.shrinker import Shrinker, describe_size

    shrinker = Shrinker(file, command, seconds, print_diagnostic)
    print_diagnostic(f"Shrinking {describe_size(shrinker.smallest)} for up to {seconds} s into {shrinker.output}")
    with interrupt_on_termination():
        shrinker.confirm()
        is_complete = shrinker.search()
    if not is_complete:
        print_diagnostic("The time is up. To go on, shrink that file.")
    lines = [line for steps in shrinker.smallest for line in format_steps(steps).splitlines() if line]
    if as_json:
        print_json({"file": str(shrinker.output), "faults": lines, "runs": shrinker.runs, "is_complete": is_complete})
        return
    print_line(f"The command still fails with {describe_size(shrinker.smallest)}, saved in {shrinker.output}:")
    for line in lines:
        print_line(f"  {line}")


def _run(verb: str, ready_file: Path | None, as_json: bool, **parameters: object) -> None:
    from sequencer.testing.devnet.control import call_control, find_ready
    from sequencer.testing.devnet.fault_types import describe_fault

    ready = find_ready(ready_file)
    result = call_control(ready, f"fault_{verb}", parameters)
    if ready_file is None and (count := len(list_published())) > 1:
        choice = f"Devnet at {ready['rpc']}, in {Path(ready['genesis']).parent}"
        print_choice = print_diagnostic if as_json else print_line
        print_choice(f"{choice} (one of {count}; {RPC_VARIABLE} chooses among them)")
    if as_json:
        print_json(result)
        return
    print_line("Faults", "bold cyan")
    for line in [describe_fault(fault) for fault in result["faults"]] or ["none"]:
        print_line(f"  {line}")
    print_line("Nodes", "bold cyan")
    print_result({node["name"]: node["state"] for node in result["nodes"]}, indent="  ")
