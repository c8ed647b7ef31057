"""What both runners of a simulated bundle return, and the report on it."""

from collections.abc import Sequence
from dataclasses import dataclass, field

from sequencer.api import ethereum as api
from sequencer.node.rpc.eth.submission import describe_leg
from sequencer.protocol.ethereum.transaction import (
    Transaction,
)
from sequencer.vm.interface import LegFailure


@dataclass(slots=True)
class BundleSimulation:
    """The outcome of a bundle."""

    results: list[api.LegCallResult]
    """The result of each leg. A leg that did not run has no output or logs."""
    limits: dict[int, int] = field(default_factory=dict)
    """The estimated gas limits, by the index of their leg."""
    failure: LegFailure | None = None
    reason: str = ""
    """The abort reason, or empty if the bundle commits."""
    quota_error: str | None = None
    """Explains why the embedded legs of a wrapper have no room, if they have none."""


def describe_simulation(simulation: BundleSimulation, legs: Sequence[Transaction]) -> api.SimulatedBundle:
    """Return the result of `seq_simulateRawBundle` for legs that have their estimated gas limits."""
    reports = []
    for index, (leg, result) in enumerate(zip(legs, simulation.results, strict=True)):
        report: api.SimulatedLeg = {
            "chainId": hex(leg.chain_id or 0),
            "hash": leg.hash,
            **describe_leg(index, result.gas_used, result.output if result.code else b"", simulation.failure),
            "gasEstimate": hex(leg.gas),
            "output": result.output,
            "logs": list(result.logs),
            "remoteLogs": list(result.remote_logs),
        }
        if not leg.hash:
            del report["hash"]
        reports.append(report)
    return {"status": "aborted" if simulation.reason else "committed", "reason": simulation.reason, "legs": reports}
