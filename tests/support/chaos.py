"""Describe the devnet of `sequencer chaos` without starting it."""

from sequencer.node.genesis.executors import make_default_executors
from sequencer.node.genesis.rollups import parse_rollups
from sequencer.protocol.chain.kinds import CLIENT_VM, GETH_VM
from sequencer.testing.chaos.runner import FULL_NODE, ChaosNetwork
from sequencer.testing.random_faults.targets import FaultTargets

TIMEOUT_SECONDS = 18.0
"""The time within which the command's network decides every bundle."""


def describe_chaos(validators: int, rollups: str, **options: bool) -> FaultTargets:
    network = ChaosNetwork(validators, rollups, **options)
    vms = {executor.name: rollup.vm for rollup in parse_rollups(rollups) for executor in make_default_executors(rollup)}
    groups = [tuple(each.name for each in make_default_executors(rollup)) for rollup in parse_rollups(rollups)]
    targets = FaultTargets(
        validators=tuple(f"val{index}" for index in range(validators)),
        executors=tuple(vms),
        executors_by_rollup=tuple(names for names in groups if names),
        timeout_seconds=TIMEOUT_SECONDS,
        full_nodes=(FULL_NODE,),
        client_owners=tuple(name for name, vm in vms.items() if vm in (GETH_VM, CLIENT_VM)),
        has_l1=network.has_l1,
        is_virtual=network.is_virtual,
    )
    return network.extend(targets)
