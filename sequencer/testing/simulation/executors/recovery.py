"""Check that a rollup with enough honest executors commits bundles again once the faults have ended (I19).

A rollup is *live* if its honest executors can catch up and have enough seats for a certificate. The client sends each
live rollup a *probe*, which is a cross-rollup bundle that only sets an unused key. The run must go on until no live
rollup is suspended and every probe has committed.
"""

from collections import Counter
from collections.abc import Iterator, Sequence

from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.extensions.client_legs import make_binding, make_client_leg
from sequencer.protocol.primitives import RollupId
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.testing.ledger import PAYMENT_GAS, make_payment
from sequencer.testing.simulation.checkers.history import RunHistory
from sequencer.testing.simulation.checkers.liveness import OwedProgress
from sequencer.testing.simulation.client import Attempts, SimulatedClient
from sequencer.testing.simulation.executors.node import Executor, is_honest_executor
from sequencer.testing.simulation.executors.workload import make_marked_leg
from sequencer.testing.simulation.reference import ReferenceInterpreter
from sequencer.testing.simulation.runtime.node import Observer, SimulatedNode
from sequencer.testing.simulation.workload import FOREVER, Workload

PROBE_NONCE_KEY = 2
"""The nonce key of the bundles that probe a rollup's recovery. The workload uses only lower ones."""


class RecoveryChecker(Observer):
    """Sends the probes, and lists the progress that the live rollups still owe."""

    def __init__(
        self,
        history: RunHistory,
        reference: ReferenceInterpreter,
        client: SimulatedClient,
        workload: Workload,
        executors: Sequence[Executor],
        counts: Counter[str],
    ) -> None:
        self._history = history
        self._reference = reference
        self._client = client
        self._workload = workload
        self._honest = [node for node in executors if is_honest_executor(node)]
        self._counts = counts
        self._probes: dict[RollupId, Attempts] = {}
        self._suspended: set[RollupId] = set()

    def start(self) -> None:
        """Send a probe to each live rollup that has had none."""
        for rollup in self._find_probed():
            if rollup not in self._probes:
                self._counts["recoveries_checked"] += 1
                self._probes[rollup] = self._client.commit(self._make_probe(rollup), self._workload.sign_bundle)

    def on_executed(self, node: SimulatedNode, block: ExecutedBlock) -> None:
        suspended = self._reference.suspended
        self._counts["suspensions"] += len(suspended.keys() - self._suspended)
        self._counts["suspensions_lifted"] += len(self._suspended - suspended.keys())
        self._suspended = set(suspended)
        self._counts["rollup_states_downloaded"] = sum(executor.downloads for executor in self._honest)

    def list_obligations(self) -> Iterator[OwedProgress]:
        """Yield the live rollups that are suspended, or whose probe has not committed."""
        height = self._reference.height
        for rollup in self._find_live():
            if rollup in self._reference.suspended:
                yield OwedProgress("I19", f"rollup {rollup} is still suspended", height)
            elif rollup in self._probes and not self._probes[rollup].has_committed:
                yield OwedProgress("I19", f"no probe has committed on rollup {rollup}", height)

    def list_following(self) -> list[Executor]:
        """Return the honest executors that are able to follow the chain."""
        return [node for node in self._honest if self._can_sync(node)]

    def _find_live(self) -> list[RollupId]:
        """Return the rollups whose honest executors can form a certificate."""
        sets = self._reference.network.item_rules.executor_sets
        seated = (node for node in self._honest if node.identity.find_seat(self._reference.network) is not None)
        able = Counter(node.identity.rollup for node in seated if self._can_sync(node))
        return [rollup for rollup, count in able.items() if count >= sets[rollup].threshold]

    def _find_probed(self) -> list[RollupId]:
        """Return the live rollups that can run a probe, which excludes Ethereum and validity rollups."""
        unable = {*self._history.genesis.item_rules.chain_ids, *self._reference.proven}
        return [rollup for rollup in self._find_live() if rollup not in unable]

    def _can_sync(self, node: Executor) -> bool:
        """Return whether the executor can get its next block, or else its rollup's state (A49)."""
        rollup = node.identity.rollup
        reference = self._reference
        seats = reference.network.item_rules.executor_sets.get(rollup)
        if seats is None:
            return True  # Its rollup has not started (A50), so a validator's snapshot is all that it needs.
        if not self._is_next_block_pruned(node):
            return True
        changed_height = reference.changed.get(rollup, 0)
        if changed_height <= node.store.durable.height:
            return True  # Its own state of the rollup is still current.
        sources = [other for other in self._honest if other in node.others and not self._is_next_block_pruned(other)]
        if rollup in reference.roots and reference.roots[rollup].height >= changed_height:
            return bool(sources)  # It can check any source against the certified root.
        seated = [source for source in sources if source.identity.find_seat(reference.network) is not None]
        return len(seated) >= seats.threshold

    def _is_next_block_pruned(self, node: Executor) -> bool:
        return self._reference.height - node.store.durable.height > self._history.genesis.parameters.retain_heights

    def _make_probe(self, rollup: RollupId) -> Bundle:
        genesis = self._history.genesis
        payer = self._workload.accounts[rollup % (len(self._workload.accounts) - 1)]
        legs = tuple(make_marked_leg(target, payer, f"kv/probe/{rollup}") for target in (genesis.rollups[0].id, rollup))
        if self._reference.network.get_rollup(rollup).is_client:
            payment = make_payment("probe", "probe", 1, make_binding(payer))
            legs = (legs[0], make_client_leg(rollup, payer, [payment], PAYMENT_GAS))
        return Bundle(
            network_id=genesis.network_id,
            payer=payer,
            nonce_key=PROBE_NONCE_KEY,
            sequence=0,
            valid_from=0,
            valid_until=FOREVER,
            deps=(),
            legs=legs,
        )
