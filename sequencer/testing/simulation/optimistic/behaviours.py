"""The dishonest seats of an optimistic rollup. Two of them behave alike, which suffices to certify anything."""

from __future__ import annotations

import random
from dataclasses import replace

from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.chain.rollup_state import StateOffer
from sequencer.protocol.host.effects import PublishExecutorVotes, StoreExecution
from sequencer.protocol.items.attestation import Assertion, Attestation, BundleVerdict, ExecutorVote, Verdict
from sequencer.protocol.items.inbox import ETHER
from sequencer.protocol.items.steps import L1_DESTINATION, MIN_WITHDRAWAL_GWEI, Applied, StepResult, Void
from sequencer.protocol.items.transfer import Transfer
from sequencer.protocol.pricing import MIN_PRICE, Resource
from sequencer.protocol.primitives import SYSTEM_NAMESPACE, Height
from sequencer.protocol.security.window_clock import MAX_CHALLENGE_PRICE
from sequencer.protocol.state.state_tree import StateTree
from sequencer.testing.byzantine.faulty_executor import invert
from sequencer.testing.simulation.executors.behaviours import DeadExecutor, Executor, LyingExecutor, VerdictForger
from sequencer.testing.simulation.optimistic.allocation import PAYEE
from sequencer.testing.simulation.runtime.scheduler import HEAL_US, MILLISECOND, SECOND
from sequencer.testing.simulation.workload import ASSETS

REACTION_US = 12 * SECOND
"""After the faults have ended, a watcher needs at most this long to catch up and to get its challenge ordered."""


def get_first_lie_us(genesis: Genesis) -> int:
    """Return the time from which the window of a false assertion outlasts the faults."""
    return HEAL_US + REACTION_US - genesis.parameters.challenge_ms * MILLISECOND


class _DishonestSeat(LyingExecutor):
    def offer_state(self, height: Height) -> tuple[StateOffer, StateTree] | None:
        """Offer the true state. A false one could frame the honest seat, which is a stated limit of the guarantee."""
        return Executor.offer_state(self, height)


class LeavingSeat(Executor):
    """Signs only true results, but its account unbonds early, after which its signatures do not count."""


class YesForger(_DishonestSeat, VerdictForger):
    """Approves bundles that fail."""

    verdict = Verdict.NO

    def forge_verdict(self, verdict: BundleVerdict) -> BundleVerdict:
        return invert(verdict) if verdict.verdict is self.verdict else verdict


class NoForger(YesForger):
    """Refuses bundles that succeed."""

    verdict = Verdict.YES


class TransferForger(_DishonestSeat):
    """Asserts a transfer that no step has made."""

    def forge(self, attestation: Attestation) -> Attestation:
        if not isinstance(attestation, Assertion) or self._scheduler.now_us < get_first_lie_us(self.config.genesis):
            return attestation
        results = list(attestation.results)
        index = attestation.segment % len(results)
        results[index] = self.forge_result(attestation, index)
        return replace(attestation, results=tuple(results))

    def forge_result(self, assertion: Assertion, index: int) -> StepResult:
        """Return the false result of one step."""
        genesis = self.config.genesis
        origin = (assertion.start_root, 0, 0)
        if genesis.l1 is None:
            thief = next(key for key, _ in genesis.rollups[0].state).rpartition("/")[2]
            transfer = genesis.rollups[0].id, ASSETS[0], bytes.fromhex(thief), bytes.fromhex(thief), 1_000
        else:
            transfer = L1_DESTINATION, ETHER, bytes(32), PAYEE.rjust(32, b"\0"), MIN_WITHDRAWAL_GWEI
        return Applied(assertion.get_root(index + 1), Transfer(assertion.rollup, *transfer, *origin))


class PricingForger(TransferForger):
    """Lies only while its accomplice keeps the price of uploads beyond what watchers pay."""

    def forge(self, attestation: Attestation) -> Attestation:
        assert self.replica is not None
        price = self.replica.engine.meters.get_price(SYSTEM_NAMESPACE, Resource.UPLOADS)
        if price > 1.5 * MAX_CHALLENGE_PRICE * MIN_PRICE:
            return super().forge(attestation)
        return attestation


class RootForger(TransferForger):
    """Asserts a false root."""

    def forge_result(self, assertion: Assertion, index: int) -> StepResult:
        return Applied(assertion.get_root(index + 1)[::-1])


class VoidForger(TransferForger):
    """Asserts that a step is void, which would slash the signers of its YES."""

    def forge_result(self, assertion: Assertion, index: int) -> StepResult:
        assert self.replica is not None
        steps = self.replica.engine.get_step_log(assertion.rollup).segments.get(assertion.segment, [])
        return Void(steps[index].step.item_id if len(steps) == len(assertion.results) else assertion.start_root)


class RepeatingForger(TransferForger):
    """Goes on asserting after its first lie, which a correct replica would wait to see dropped."""

    def _on_store_execution(self, effect: StoreExecution) -> None:
        super()._on_store_execution(effect)
        assert self.replica is not None
        engine = self.replica.engine
        rollup = self.identity.rollup
        log = engine.get_step_log(rollup)
        context = engine.make_security_context(rollup)
        if log.fraud is not None and (number := context.progress.asserted) < context.progress.closed:
            true = log.make_assertion(rollup, log.fraud.height, number, len(context.get_segment(number).steps))
            if true is not None:  # `_on_publish_votes` forges and signs it.
                self._on_publish_votes(PublishExecutorVotes((ExecutorVote(true, self.identity.index, bytes(64)),)))


SEAT_BEHAVIOURS: dict[str, type[Executor]] = {
    "honest_seats": Executor,
    "silent_seats": DeadExecutor,
    "leaving_seats": LeavingSeat,
    "false_yes": YesForger,
    "false_no": NoForger,
    "forged_transfers": TransferForger,
    "false_roots": RootForger,
    "false_voids": VoidForger,
    "self_challenge": RepeatingForger,
    "pricing_thieves": PricingForger,
    "unbonding_thieves": TransferForger,
}
"""The behaviours of the first two seats, by name.

Each seed draws one entry. `OptimisticClients` sends the bundles that belong to some of them.
"""


def draw_seat_behaviour(seed: str) -> str:
    """Return the seed's key in `SEAT_BEHAVIOURS`."""
    return random.Random(f"{seed}/seat behaviour").choice(list(SEAT_BEHAVIOURS))
