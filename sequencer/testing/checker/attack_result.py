"""Say what lying executors have achieved on a rollup that lacks an honest majority.

The checker's model knows only its own bundles, whereas an attack aims at the script's. Every node of the rollup runs
all of them in log order, and keeps a *dispute* for each certified verdict that differs from its own (A12b). That holds
for a Byzantine node too, because a behaviour changes only what its replica hears and says.
"""

from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from sequencer.api.min_height import ALLOW_STALE_QUERY
from sequencer.protocol.chain.genesis import Rollup
from sequencer.testing.checker.accusations import iterate_evidence
from sequencer.testing.devnet.api import Devnet
from sequencer.testing.devnet.node_output import has_installed_snapshot
from sequencer.testing.invariants import ObservedChain, ObservedDecision
from sequencer.testing.rpc import CallError, call


class AttackResult:
    """Compares the outcomes on one rollup, up to the chain's current height, with the serial run of its nodes."""

    def __init__(self, devnet: Devnet, rollup: Rollup, chain: ObservedChain) -> None:
        self._devnet = devnet
        self._rollup = rollup
        self._chain = chain
        self._height = chain.height
        self._disputes: list[Mapping[str, Any]] = []
        self._is_complete = False
        """Whether a node has run every bundle."""

    def read(self) -> bool:
        """Read the disputes of the rollup's nodes, and return whether one of them has reached the height."""
        has_caught_up = False
        for node in self._devnet.list_executors_by_rollup()[self._rollup.name]:
            url = self._devnet.get_url(node) + ALLOW_STALE_QUERY
            with suppress(CallError):
                status = call(url, "seq_status")
                self._disputes += [entry for entry in iterate_evidence(url) if entry.get("rollup") == self._rollup.name]
                if status["height"] >= self._height:
                    has_caught_up = True
                    own = next(rollup for rollup in status["rollups"] if rollup["name"] == self._rollup.name)
                    is_running = own["is_executed"] and not own["is_frozen"]
                    self._is_complete |= is_running and not has_installed_snapshot(self._devnet.get_home(node))
        return has_caught_up

    def describe(self) -> str:
        """Return a clause that names the first outcome that differs, or says that there is none."""
        name = self._rollup.name
        differences = {
            dispute["bundle_id"]: difference for dispute in self._disputes if (difference := self._explain(dispute))
        }
        if differences:
            first = min(differences, key=lambda bundle: self._chain.positions.get(bundle, ()))
            return (
                f"the first outcome on {name} that differs from the serial run is that of bundle {first}, "
                f"which {differences[first]}"
            )
        if not self._is_complete:
            return f"the outcomes on {name} were not compared with the serial run, because no node of it ran them all"
        clause = f"no outcome on {name} differs from the serial run"
        if self._rollup.has_client:
            clause += ", as far as its execution client has checked"
        if late := sum(map(self._has_lacked_verdict, self._chain.decisions.values())):
            clause += f", apart from aborts for lack of a verdict ({late})"
        if heights := [dispute["height"] for dispute in self._disputes if "height" in dispute]:
            clause += f", but its executors certified a false state for height {min(heights)}"
        return clause

    def _explain(self, dispute: Mapping[str, Any]) -> str | None:
        """Say how a false verdict has changed its bundle's outcome, or return None if it has not."""
        decision = self._chain.decisions.get(dispute.get("bundle_id", ""))
        if decision is None:
            return None
        cause = f"at height {decision.height} because {', '.join(dispute['executors'])} {dispute['offence']}"
        if decision.is_committed:
            return f"committed {cause}"
        if decision.refusing_rollup == self._rollup.name and dispute["offence"].endswith(" NO"):
            return f"aborted {cause}"
        return None

    def _has_lacked_verdict(self, decision: ObservedDecision) -> bool:
        cause, _, rollups = decision.reason.partition(":")
        return cause in ("TIMEOUT", "SUSPENDED") and self._rollup.name in rollups.split(",")
