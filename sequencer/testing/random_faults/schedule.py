"""Draw a schedule of faults as a pure function of a seed.

A schedule is a series of episodes. Each has one fault that stops or separates nodes or makes one validator Byzantine,
and every second one adds a fault that degrades a link or a clock. The devnet is healed after each episode, so at most
one validator is Byzantine at a time. Kinds are drawn without replacement. With an L1, every third episode also has a
fault of its provider. Only those faults are drawn that the network can have.

In half of the episodes, all nodes first lose some of their answers to clients. The long episodes of `outages` come
between the ordinary ones wherever they fit. Apart from those, a longer schedule begins with the faults of a shorter one
of the same seed.

If the committee may change, the other episodes begin with one of `CHANGES`, which takes effect during later faults. A
committee always has as many validators with a full stake (K1d) as the genesis and never a larger stake, so it tolerates
as many Byzantine ones.

With a checker in virtual time, one episode in four also makes a node slow, and offers more bundles than it can process.

With an archive node, `CHANGES_WITH_PROCEDURES` takes the place of `CHANGES`, and nine minutes contain every kind of
fault.

With upgrades, the first episode and every fourth after it instead upgrade the network, and kill nodes at one of the
upgrade's stages.
"""

import itertools
import random
from collections.abc import Iterator, Sequence
from functools import partial

from sequencer.testing.devnet.upgrades import STAGES
from sequencer.testing.random_faults.episodes import Episode, ScheduledFault
from sequencer.testing.random_faults.fault_list import Call
from sequencer.testing.random_faults.outages import draw_outage, draw_turns
from sequencer.testing.random_faults.targets import FaultTargets

EPOCH_SECONDS = 10
"""The length of an epoch on a network whose committee changes."""

BEHAVIOURS = ("silent_leader", "late_proposer", "selective_finalizer", "withholding_lane")
"""The Byzantine behaviours that a schedule uses, after which a validator can become honest again.

One that has equivocated finds signatures that its vote log lacks, and stops signing for good (D3), which would leave no
tolerance for the later faults.
"""
DISRUPTIONS = (
    "kill",
    "kill_quorum",
    "kill_all",
    "kill_executor",
    "kill_client",
    "kill_full_node",
    "restart",
    "pause",
    "pause_quorum",
    "pause_executor",
    "partition_one",
    "partition_halves",
    "partition_one_way",
    "partition_around_hub",
    "disk_errors",
    *BEHAVIOURS,
)
VIRTUAL_DISRUPTIONS = ("power_cut", "power_cut_at_sync", "power_cut_all", "stall_writes")
"""The further disruptions in virtual time. Stalled writes end with a power cut, to expose early acknowledgements."""
EXECUTOR_FAULTS = {"kill_executor": "kill", "pause_executor": "pause", "kill_client": "kill_client"}
"""The `Devnet` method that injects each fault of an executor."""
INNER_FAULTS = ("disk_errors", "clock_ahead", "clock_behind", *BEHAVIOURS)
"""The faults that a node applies to itself, which a user's program therefore cannot have."""
LINK_FAULTS = ("partition_one", "partition_one_way", "delay", "loss", "bandwidth")
"""The faults of one node's links. None reaches the link between two of a user's programs."""
TOTAL_RESTARTS = ("kill_all", "power_cut_all")
LEAD_SECONDS = 2.0
"""The executors pause this long before all validators stop, so that these restart with bundles that await verdicts."""
DEGRADATIONS = ("delay", "loss", "bandwidth", "clock_ahead", "clock_behind")
RPC_LOSSES = (0.2, 0.5)
"""The fractions of `rpc_loss`. An episode is short, so a smaller one would rarely hit the call that pays."""
RPC_LOSS_LEAD_SECONDS = 3.0
"""The loss begins this early in the rest before its episode, whose other faults may stop the node that is in use."""
BACKPRESSURE = "stall_writes_and_resume"
"""A further degradation in a schedule with procedures. A replica that waits for its disk lets its queues fill."""
OVERLOADS = {"slow_validator": 5, "slow_executor": 20}
"""The `cpu_cost` in milliseconds with which each kind of node keeps up with the ordinary load, but not with a burst.

An executor also runs the bundles of embedded rollups, which nothing holds back for its sake. A burst must not have so
many of those that they alone put it behind by a deadline.
"""
OVERLOAD_PERIOD = 4
BURST_RATE = 20
"""The requests per second of a burst, which have two bundles on average."""
BURST_SECONDS = 2.0
CHANGES = ("join", "rotate_keys", "long_outage", "leave", "rotate_keys")
"""The changes to the committee.

These repeat in order, because a validator can leave or be jailed only while four others have proven their stake.
"""
PROCEDURES = (
    "stop_and_start",
    "discard_states",
    "damage_files",
    "rebuild_archive",
    "move",
    "withhold_keys",
    "restore_backup",
)
"""The methods of `chaos.procedures.Operator`."""
CHANGES_WITH_PROCEDURES = (
    *("join", "rebuild_archive", "rotate_keys", "long_outage", "discard_states", "withhold_keys", "damage_files"),
    *("leave", "restore_backup", "join", "move", "discard_newcomer_states", "rotate_keys", "leave"),
)
"""The archive is rebuilt while it is small, and states are discarded only once the first blocks have been pruned.

A validator of the genesis then syncs over its mesh connections, whereas a newcomer does so as a follower.
"""
STOP_PERIOD = 4
"""One in this many episodes begins with `stop_and_start`."""
PROCEDURE_SECONDS = {"withhold_keys": 2.5 * EPOCH_SECONDS, "restore_backup": 2.0 * EPOCH_SECONDS}
"""The usual length of the procedures that wait for epochs. They replace their episode's disruption."""
PROVIDER_FAULTS = ("l1_errors", "l1_log_limit", "l1_loss", "l1_lag", "l1_outage")
OUTAGE_SECONDS = 2.5 * EPOCH_SECONDS
"""The length of `long_outage`, which replaces its episode's disruption. It covers a whole epoch."""
UPGRADE_PERIOD = 4
UPGRADE_KILLS = ("kill", "kill_quorum", "kill_all", "kill_executor", "kill_full_node", "power_cut", "power_cut_all")
UPGRADE_PARAMETERS = {"fee_base": (500, 1_500), "pace_ms": (100, 150), "snapshot_interval_heights": (100, 1_000)}
"""The range from which an upgrade draws each of its parameters."""
UPGRADE_SECONDS = 1.5 * EPOCH_SECONDS
"""The average wait for the halt. Nodes that are killed as the last epoch begins stay down this long, to miss it."""
WARM_UP_SECONDS = 3.0
FAULT_SECONDS = (2.0, 6.0)
MIN_SECONDS = WARM_UP_SECONDS + max(FAULT_SECONDS)
"""The shortest schedule that always has an episode."""
REST_SECONDS = (5.0, 7.0)
SHORT_REST_SECONDS = (4.4, 5.0)
"""The rest in a schedule with procedures, whose network recovers equally fast on every machine."""


def _is_possible(network: FaultTargets, kind: str) -> bool:
    """Return whether a network has the nodes for a kind of fault, and promises to survive it."""
    validators = len(network.validators)
    has_one_program_at_most = len(network.programs) <= 1
    requirements = {
        **dict.fromkeys((*BEHAVIOURS, "long_outage"), network.tolerates_a_fault),
        **dict.fromkeys(VIRTUAL_DISRUPTIONS, network.is_virtual and network.has_syncs),
        BACKPRESSURE: network.has_procedures,
        "disk_errors": network.has_syncs,
        "slow_validator": network.is_virtual and network.has_checker,
        "slow_executor": network.is_virtual and network.has_checker and bool(network.executors),
        "kill_executor": bool(network.executors),
        "pause_executor": bool(network.executors),
        "kill_client": bool(network.client_owners),
        "kill_full_node": bool(network.full_nodes),
        "clock_ahead": validators > 1,  # A lone validator would leave the time of its blocks ahead by up to an hour.
        "partition_one": validators > 1,
        "partition_one_way": validators > 1,
        "partition_halves": validators > 1 and has_one_program_at_most,
        "partition_around_hub": validators > 2 and has_one_program_at_most,
    }
    return requirements.get(kind, True)


def draw_schedule(seed: int | str, seconds: float, network: FaultTargets) -> list[Episode]:
    """Return the episodes that end within `seconds`, which only upgrades and standstills in virtual time may exceed.

    There are about ten faults per minute.
    """
    generator = random.Random(str(seed))  # An integer seed would lose its sign.
    is_possible = partial(_is_possible, network)
    disruptions = _draw_kinds(generator, list(filter(is_possible, (*DISRUPTIONS, *VIRTUAL_DISRUPTIONS))))
    degradations = _draw_kinds(generator, list(filter(is_possible, (*DEGRADATIONS, BACKPRESSURE))))
    overload_generator = random.Random(f"{seed} overloads")
    overloads = list(filter(is_possible, OVERLOADS))
    overload_kinds = _draw_kinds(overload_generator, overloads)
    episodes: list[Episode] = []
    start = WARM_UP_SECONDS
    changes = itertools.cycle(filter(is_possible, CHANGES_WITH_PROCEDURES if network.has_procedures else CHANGES))
    rest_seconds = SHORT_REST_SECONDS if network.has_procedures else REST_SECONDS
    provider_faults = _draw_kinds(generator, PROVIDER_FAULTS)
    staked = list(network.validators)
    retired = list[str]()
    stages = _draw_kinds(generator, STAGES)
    upgrade_kills = _draw_kinds(generator, list(filter(is_possible, UPGRADE_KILLS)))
    outage_generator = random.Random(f"{seed} outages")
    outage_turns = draw_turns(random.Random(f"{seed} turns"))
    loss_generator = random.Random(f"{seed} losses")
    for index in itertools.count():
        outage_kind = next(outage_turns)
        outage = draw_outage(outage_generator, outage_kind, network, staked, retired) if outage_kind else None
        if outage is not None and start + outage.cost_seconds <= seconds:
            episodes.append(Episode(start, outage.seconds, outage.faults))
            length = outage.seconds + sum(fault.lead_seconds for fault in outage.faults)
            seconds += length - outage.cost_seconds
            start = round(start + length + outage_generator.uniform(*rest_seconds), 1)
        if network.has_upgrades and index % UPGRADE_PERIOD == 0:
            if start + max(FAULT_SECONDS) > seconds:
                break
            kill = _draw_fault(generator, next(upgrade_kills), network, staked, retired)
            dispensable = staked if network.tolerates_a_fault else []
            episode = _draw_upgrade(generator, start, next(stages), kill, dispensable)
            episodes.append(episode)
            start = round(start + UPGRADE_SECONDS + episode.seconds + generator.uniform(*REST_SECONDS), 1)
            continue
        # The disruption comes last, because it may stop a node that the others need.
        kinds = []
        if index % 2 == 0:
            kinds.append(next(degradations))
        elif network.has_changes:
            kinds.append(next(changes))
        procedure_seconds = sum(PROCEDURE_SECONDS.get(kind, 0.0) for kind in kinds)
        if procedure_seconds:
            duration = 0.0
        elif "long_outage" in kinds:
            duration = OUTAGE_SECONDS
        else:
            duration = round(generator.uniform(*FAULT_SECONDS), 1)
        if start + procedure_seconds + duration > seconds:
            break
        if network.has_procedures and index % STOP_PERIOD == 0:
            kinds.insert(0, "stop_and_start")
        if network.has_l1 and index % 3 == 0:
            kinds.append(next(provider_faults))
        if "long_outage" not in kinds and not procedure_seconds:
            kinds.append(next(disruptions))
        losses = _draw_rpc_loss(loss_generator, network, staked)
        faults = tuple(_draw_fault(generator, kind, network, staked, retired) for kind in kinds)
        if kinds[-1] in TOTAL_RESTARTS and network.executors:
            pauses = tuple(Call("pause", (executor,)) for executor in network.executors)
            faults = (*faults[:-1], ScheduledFault("pause_executor", pauses, lead_seconds=LEAD_SECONDS), faults[-1])
        if overloads and index % OVERLOAD_PERIOD == 2:
            faults = (_draw_overload(overload_generator, next(overload_kinds), network, staked), *faults)
        episodes.append(Episode(round(start - RPC_LOSS_LEAD_SECONDS * bool(losses), 1), duration, (*losses, *faults)))
        start = round(start + procedure_seconds + duration + generator.uniform(*rest_seconds), 1)
    return episodes


def _draw_rpc_loss(
    generator: random.Random, network: FaultTargets, validators: Sequence[str]
) -> tuple[ScheduledFault, ...]:
    """Draw no fault, or lost answers on all nodes, because the application may use any single one of them."""
    fraction = generator.choice(RPC_LOSSES)
    nodes = [node for node in (*validators, *network.executors, *network.full_nodes) if node not in network.programs]
    steps = tuple(Call("rpc_loss", (node, fraction)) for node in nodes)
    fault = ScheduledFault("rpc_loss", steps, lead_seconds=RPC_LOSS_LEAD_SECONDS)
    return (fault,) if generator.choice((True, False)) else ()


def _draw_upgrade(
    generator: random.Random, start: float, stage: str, kill: ScheduledFault, dispensable: Sequence[str]
) -> Episode:
    """Draw an episode that changes some parameters, and injects `kill` once a node has reached `stage`.

    Half of the episodes first isolate one of the `dispensable` validators, without which the others have a quorum.
    """
    parameters = tuple(f"{name}={generator.randint(*limits)}" for name, limits in UPGRADE_PARAMETERS.items())
    steps = [Call("schedule_upgrade", parameters)]
    isolates = generator.choice((True, False))
    if dispensable and isolates:
        # An isolated validator accepts bundles that no block orders before the halt, and must not lose them.
        steps.append(Call("wait_for_upgrade_stage", ("last_epoch",)))
        steps.append(Call("partition", (generator.choice(dispensable),)))
    steps.append(Call("wait_for_upgrade_stage", (stage,)))
    upgrade = ScheduledFault("upgrade", tuple(steps))
    duration = UPGRADE_SECONDS if stage == "last_epoch" else round(generator.uniform(*FAULT_SECONDS), 1)
    return Episode(start, duration, (upgrade, kill))


def _draw_overload(
    generator: random.Random, kind: str, network: FaultTargets, validators: Sequence[str]
) -> ScheduledFault:
    """Draw a node that is slow during a burst, and is fast again before the episode's other faults begin."""
    node = generator.choice(validators if kind == "slow_validator" else network.executors)
    steps = (
        Call("cpu_cost", (node, OVERLOADS[kind])),
        Call("burst", (BURST_RATE, BURST_SECONDS)),
        Call("cpu_cost", (node, 0)),
    )
    return ScheduledFault(kind, steps)


def _draw_kinds(generator: random.Random, kinds: Sequence[str]) -> Iterator[str]:
    return itertools.chain.from_iterable(generator.sample(kinds, len(kinds)) for _ in itertools.count())


def _draw_fault(
    generator: random.Random, kind: str, network: FaultTargets, staked: list[str], retired: list[str]
) -> ScheduledFault:
    """Draw the nodes and amounts of a fault. A join or a departure updates `staked` and `retired`."""
    order = (*generator.sample(staked, len(staked)), *retired)
    if kind in INNER_FAULTS or (kind in LINK_FAULTS and len(network.programs) > 1):
        order = tuple(sorted(order, key=network.programs.__contains__))
    victim = order[0]
    skew = generator.choice((2, 30, 3_600))
    if kind == "join":
        staked.append(retired.pop() if retired else network.newcomer)
        return ScheduledFault(kind, (Call("add_validators", (staked[-1],)), *_cycle_power(network, staked[-1])))
    if kind == "leave":
        staked.remove(victim)
        retired.append(victim)
        return ScheduledFault(kind, (Call("retire_validators", (victim,)),))
    if kind in PROCEDURE_SECONDS:
        return ScheduledFault(kind, (Call(kind, (order[: len(staked)],)),))
    if kind in PROCEDURES:
        return ScheduledFault(kind, (Call(kind, (_draw_subject(generator, kind, network, order),)),))
    if kind == "discard_newcomer_states":
        return ScheduledFault(kind, (Call("discard_states", (network.newcomer,)),))
    if kind in BEHAVIOURS:
        return ScheduledFault(kind, (Call("misbehave", (victim, kind)),))
    if kind in EXECUTOR_FAULTS:
        executor = generator.choice(network.client_owners if kind == "kill_client" else network.executors)
        return ScheduledFault(kind, (Call(EXECUTOR_FAULTS[kind], (executor,)),))
    if kind == BACKPRESSURE:
        return ScheduledFault(kind, (Call("stall_writes", (victim,)),), lead_seconds=LEAD_SECONDS)
    if kind == "stall_writes":
        return ScheduledFault(kind, (Call("stall_writes", (victim,)),), (Call("power_cut", (victim,)),))
    if kind == "power_cut_at_sync":
        return ScheduledFault(kind, (Call("power_cut", (victim, generator.randint(1, 20))),))
    third = -(-len(staked) // 3)
    half = len(staked) // 2
    steps = {
        "kill": [Call("kill", (victim,))],
        "kill_quorum": [Call("kill", (node,)) for node in order[:third]],
        "kill_all": [Call("kill", (node,)) for node in order],
        "kill_full_node": [Call("kill", (generator.choice(network.full_nodes or [""]),))],
        "power_cut": [Call("power_cut", (victim,))],
        "power_cut_all": [Call("power_cut", (node,)) for node in (*order, *network.executors, *network.full_nodes)],
        "restart": [Call("restart", (victim,))],
        "pause": [Call("pause", (victim,))],
        "pause_quorum": [Call("pause", (node,)) for node in order[:third]],
        "partition_one": [Call("partition", (order[:1], order[1:]))],
        "partition_halves": [Call("partition", (order[:half], order[half:]))],
        "partition_one_way": [Call("partition", (order[:1], order[1:]), (("one_way", True),))],
        "partition_around_hub": [Call("partition", tuple((node,) for node in order[1:]))],
        "disk_errors": [Call("disk_errors", (victim,))],
        "delay": [Call("delay", (victim, generator.choice((50, 200, 800))))],
        "loss": [Call("loss", (victim, generator.choice((0.05, 0.2, 0.5))))],
        "bandwidth": [Call("bandwidth", (victim, generator.choice((5_000, 20_000, 100_000))))],
        "clock_ahead": [Call("clock_skew", (victim, skew))],
        "clock_behind": [Call("clock_skew", (victim, -skew))],
        "rotate_keys": [Call("rotate_keys", (victim,)), *_cycle_power(network, victim)],
        "long_outage": [Call("kill", (victim,))],
        "l1_errors": [Call("l1_errors", (generator.choice((0.05, 0.2, 0.5)),))],
        "l1_log_limit": [Call("l1_log_limit", (generator.choice((1, 10)),))],
        "l1_loss": [Call("l1_loss", (generator.choice((0.05, 0.2, 0.5)),))],
        "l1_lag": [Call("l1_lag", (generator.choice((2, 10)),))],
        "l1_outage": [Call("l1_outage", ())],
    }
    return ScheduledFault(kind, tuple(steps[kind]))


def _draw_subject(generator: random.Random, procedure: str, network: FaultTargets, validators: Sequence[str]) -> str:
    """Return the node for a procedure, given the validators in random order."""
    match procedure:
        case "stop_and_start":
            return generator.choice((*validators, *network.executors, *network.full_nodes))
        case "rebuild_archive":
            return network.full_nodes[0]
        case "discard_states":
            return next(name for name in validators if name != network.newcomer)
        case _:
            return validators[0]


def _cycle_power(network: FaultTargets, node: str) -> tuple[Call, ...]:
    """Return the steps that show whether the files which an operator's command has just written are durable."""
    return (Call("power_cut", (node,)), Call("restart", (node,))) if network.is_virtual else ()
