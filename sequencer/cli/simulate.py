"""Run many replicas in one thread under one seed, and check what they promise.

Exit status 1 if a promise was broken, or if a kind of fault was on in many seeds and was hardly
ever felt; 2 if it could not run. Of a broken promise the first broken rule, the fewest faults
that break it, the last actions and the command that replays it are told.
"""

from __future__ import annotations

import argparse
import os
import subprocess
from contextlib import nullcontext
from pathlib import Path
from typing import TYPE_CHECKING

from sequencer.cli.common import CommandError, ExitCode, add_json
from sequencer.cli.output import print_result, print_text
from sequencer.cli.simulate_latency import add_latency_arguments, run_latency
from sequencer.cli.simulate_progress import Progress

if TYPE_CHECKING:
    from sequencer.simulation.mutants.runner import Mutant
    from sequencer.simulation.options import SimulationOptions
    from sequencer.simulation.replay import Replay
    from sequencer.simulation.runner import CampaignResult
    from sequencer.simulation.simulator import SeedResult

SEEDS_DEFAULT = "0:20"
VALIDATORS_DEFAULT = 4
NETWORK = ("validators", "powers", "faults", "byzantine", "behaviours")
"""Options that say what a seed consists of."""
MAX_FAILURES_SHOWN = 3
"""Failed seeds that are told in full."""
REPLAY_FOLDER = Path(".sequencer") / "replays"
"""Where replays of failed seeds are written, below the current directory."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Add the options."""
    parser.add_argument("--seeds", metavar="A:B", help=f"seeds A..B-1 (default {SEEDS_DEFAULT})")
    parser.add_argument("--validators", metavar="N", type=int, help="size of the committee (default 4)")
    parser.add_argument("--powers", metavar="P,P,…", help="voting power of each validator (default 1 each)")
    parser.add_argument("--faults", metavar="all|none|LIST", help="fault kinds that seeds may suffer (default all)")
    parser.add_argument("--byzantine", metavar="K", type=int, help="Byzantine validators (default 0)")
    parser.add_argument("--behaviours", metavar="all|LIST", help="what Byzantine validators may do (default all)")
    parser.add_argument("--workers", metavar="N", type=int, help="processes (default: one per core)")
    parser.add_argument("--replay", metavar="FILE", type=Path, help="run the seed of a replay file again")
    parser.add_argument("--planted", metavar="NAME", help="with one bug of the test harness in")
    add_latency_arguments(parser)
    add_json(parser)


def run(arguments: argparse.Namespace) -> int:
    """Run the seeds, or the replay, and report."""
    if arguments.latency:
        refuse_unused(arguments, "--latency has no use for it", *NETWORK[1:], "workers", "replay", "planted")
        return run_latency(arguments, parse_single_seed(arguments.seeds))
    refuse_unused(arguments, "belongs to --latency", "delay_ms", "tips", "seconds")
    if arguments.replay is not None:
        refuse_unused(arguments, "the replay file says what to run", "seeds", *NETWORK, "workers", "planted")
        return _run_replay(arguments.replay, arguments.json)
    bug = None if arguments.planted is None else find_planted(arguments.planted)
    if bug is not None and bug.scenario_only:
        refuse_unused(arguments, f"{bug.name} shows in one play, not in seeds", "seeds", *NETWORK, "workers")
        return _run_play(bug, arguments.json)
    with nullcontext() if bug is None else bug.apply():
        return _run_campaign(arguments, bug)


def refuse_unused(arguments: argparse.Namespace, reason: str, *names: str) -> None:
    """Refuse an option that would be ignored; raises `CommandError`."""
    for name in names:
        if getattr(arguments, name) is not None:
            raise CommandError(f"--{name.replace('_', '-')}: {reason}", "usage")


def _run_campaign(arguments: argparse.Namespace, bug: Mutant | None) -> int:
    from sequencer.simulation.runner import Campaign, simulate

    first, end = parse_seeds(arguments.seeds)
    options = read_options(arguments, None if bug is None else bug.options)
    progress = Progress(end - first)
    result = simulate(Campaign(first, end, options, read_workers(arguments.workers)), progress.on_seed)
    progress.close()
    for place, failure in enumerate(result.failures[:MAX_FAILURES_SHOWN]):
        _tell_failure(failure, options, arguments.planted, is_minimised=place == 0)
    _tell_dead(result)
    print_result(result.to_json(), arguments.json)
    return ExitCode.CHECK_FAILED if result.violations or result.get_ineffective() else ExitCode.OK


def _run_play(bug: Mutant, is_json: bool) -> int:
    """Perform the directed play that shows the bug: no seed does."""
    from sequencer.simulation.scenarios import run_scenario

    assert bug.scenario is not None
    outcome = run_scenario(bug.scenario, bug.apply)
    rule = outcome.rules[0] if outcome.rules else None
    print_text(f"{bug.scenario.__name__}: {outcome.detail or 'the protocol does not come through'}")
    print_result({"play": bug.scenario.__name__, "rule": rule, "is_through": outcome.completed}, is_json)
    return ExitCode.OK if rule is None and outcome.completed else ExitCode.CHECK_FAILED


def _tell_failure(failure: SeedResult, options: SimulationOptions, planted: str | None, *, is_minimised: bool) -> None:
    """Print the failure, with the fewest faults if asked, and write the replay."""
    from sequencer.simulation.minimiser import minimise
    from sequencer.simulation.replay import make_replay, write_replay
    from sequencer.simulation.report import format_command, format_failure, format_violations
    from sequencer.simulation.runner import run_seed

    commit = get_commit()
    for line in format_violations(failure):
        print_text(line)
    print_text(f"commit {commit}; again with all faults: {format_command(failure.seed, options, planted)}")
    if is_minimised:
        print_text(f"looking for the fewest of {len(failure.faults)} faults …")
        found = minimise(failure, options, run_seed)
        state = "without any one of them that rule holds" if found.is_minimal else "there may be fewer"
        print_text(f"{len(found.result.faults)} faults after {found.runs} runs; {state}:")
        failure = found.result
    for line in format_failure(failure, options):
        print_text(line)
    path = REPLAY_FOLDER / f"seed{failure.seed}-n{options.validators}.json"
    write_replay(make_replay(failure, options, commit, planted), path)
    print_text(f"replay: sequencer simulate --replay {path}")


def _tell_dead(result: CampaignResult) -> None:
    for kind in result.get_ineffective():
        felt, seeds = result.seeds_fired[kind], result.seeds_enabled[kind]
        print_text(f"{kind} was on in {seeds} seeds and felt in {felt} only: it tests too little")


def _run_replay(path: Path, is_json: bool) -> int:
    """Run one seed as the file says, and compare."""
    from sequencer.simulation.replay import read_replay
    from sequencer.simulation.report import format_failure
    from sequencer.simulation.runner import run_seed

    replay = read_replay(path)
    with nullcontext() if replay.mutant is None else find_planted(replay.mutant).apply():
        result = run_seed(replay.seed, replay.options)
    for line in format_failure(result, replay.options) if result.violations else ():
        print_text(line)
    for line in compare_replay(replay, result):
        print_text(line)
    value = {
        "seed": replay.seed,
        "rule": result.violations[0].rule if result.violations else None,
        "expected_rule": replay.rule,
        "trace_hash": result.trace_hash,
        "is_same_trace": result.trace_hash == replay.trace_hash,
    }
    print_result(value, is_json)
    return ExitCode.CHECK_FAILED if result.violations else ExitCode.OK


def compare_replay(replay: Replay, result: SeedResult) -> list[str]:
    """Return what differs from what the replay expects, or that nothing does."""
    rule = result.violations[0].rule if result.violations else ""
    if result.trace_hash == replay.trace_hash and rule == replay.rule:
        return [f"the same run: it breaks {rule}, trace hash {result.trace_hash}"]
    lines = []
    if rule != replay.rule:
        lines.append(f"it breaks {rule or 'nothing'}, and broke {replay.rule or 'nothing'} when it was written")
    if result.trace_hash != replay.trace_hash:
        here = get_commit()
        lines.append(f"another trace hash: {result.trace_hash} at {here}, {replay.trace_hash} at {replay.commit}")
    return lines


def read_options(arguments: argparse.Namespace, planted: SimulationOptions | None) -> SimulationOptions:
    """Return the options of the command line over those of a planted bug; raises `CommandError`."""
    from sequencer.simulation.options import SimulationOptions

    base = planted or SimulationOptions(VALIDATORS_DEFAULT)
    powers = () if arguments.powers is None else parse_powers(arguments.powers)
    size = arguments.validators
    if size is None:
        size = len(powers) or base.validators
    faults = base.faults if arguments.faults is None else parse_faults(arguments.faults)
    options = SimulationOptions(
        validators=size,
        powers=powers or (base.powers if arguments.validators is None else ()),
        faults=faults,
        plan=base.plan if faults == base.faults else None,
        parameters=base.parameters,
        byzantine=base.byzantine if arguments.byzantine is None else arguments.byzantine,
        behaviours=base.behaviours if arguments.behaviours is None else parse_behaviours(arguments.behaviours),
    )
    options.verify()
    if arguments.behaviours is not None and not options.byzantine:
        raise CommandError("--behaviours: nobody is Byzantine without --byzantine K", "usage")
    if arguments.faults not in (None, "all"):
        refuse_idle_faults(options)
    return options


def refuse_idle_faults(options: SimulationOptions) -> None:
    """Refuse a kind that was asked for by name and can hit nobody; raises `CommandError`."""
    from sequencer.simulation.faults.disk import DAMAGES

    idle = [name for name in options.faults if name in DAMAGES]
    if idle and not options.allows_unreliable():
        reason = "hits only validators whose power fits into F beside the Byzantine ones, and there is none"
        raise CommandError(f"--faults: {idle[0]} {reason}", "usage")


def read_workers(workers: int | None) -> int:
    """Return the number of processes; raises `CommandError`."""
    if workers is None:
        return len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
    if workers < 1:
        raise CommandError(f"--workers must be at least 1, is {workers}", "usage")
    return workers


def parse_seeds(text: str | None) -> tuple[int, int]:
    """Read A:B, half open; raises `CommandError`."""
    text = SEEDS_DEFAULT if text is None else text
    first, colon, end = text.partition(":")
    bounds = (_parse_integer(first, "--seeds"), _parse_integer(end, "--seeds")) if colon else (0, 0)
    if not 0 <= bounds[0] < bounds[1]:
        raise CommandError(f"--seeds: must be A:B with 0 <= A < B, is {text!r}", "usage")
    return bounds


def parse_single_seed(text: str | None) -> int:
    """Read A:A+1, by default the first seed there is; raises `CommandError`."""
    first, end = parse_seeds(text)
    if text is not None and end != first + 1:
        raise CommandError(f"--seeds: --latency runs a single one, {first}:{first + 1} say, not {text}", "usage")
    return first


def parse_powers(text: str) -> tuple[int, ...]:
    """Read the powers; raises `CommandError`."""
    return tuple(_parse_integer(power, "--powers") for power in text.split(","))


def parse_faults(text: str) -> tuple[str, ...]:
    """Read all, none or a list of kinds; raises `CommandError`."""
    from sequencer.simulation.faults.plan import ALL_FAULTS

    if text in ("all", "none"):
        return ALL_FAULTS if text == "all" else ()
    for name in text.split(","):
        if name not in ALL_FAULTS:
            raise CommandError(f"--faults: {name!r} is not one of {', '.join(ALL_FAULTS)}", "usage")
    return tuple(text.split(","))


def parse_behaviours(text: str) -> tuple[str, ...]:
    """Read all (which gives none by name) or a list of behaviours; raises `CommandError`."""
    from sequencer.simulation.byzantine.registry import BEHAVIOURS

    names = () if text == "all" else tuple(text.split(","))
    for name in names:
        if name not in BEHAVIOURS:
            raise CommandError(f"--behaviours: {name!r} is not one of {', '.join(BEHAVIOURS)}", "usage")
    return names


def find_planted(name: str) -> Mutant:
    """Return a mutant that a simulation can show.

    Raises `CommandError`.
    """
    from sequencer.simulation.mutants.catalogue import MUTANTS

    if name not in MUTANTS:
        raise CommandError(f"--planted: {name!r} is not one of {', '.join(MUTANTS)}", "usage")
    if MUTANTS[name].external:
        hunt = f"hunt it with python scripts/mutants.py --only {name}"
        raise CommandError(f"--planted: {name} shows in cases over split rollups only; {hunt}", "usage")
    return MUTANTS[name]


def get_commit() -> str:
    """Return the commit of the running code, or "unknown"."""
    command = ["git", "-C", str(Path(__file__).parent), "describe", "--always", "--dirty"]
    try:
        done = subprocess.run(command, capture_output=True, text=True, check=True, timeout=10)
    except (OSError, subprocess.SubprocessError):
        return "unknown"
    return done.stdout.strip()


def _parse_integer(text: str, option: str) -> int:
    try:
        return int(text)
    except ValueError:
        raise CommandError(f"{option}: {text!r} is not a number", "usage") from None
