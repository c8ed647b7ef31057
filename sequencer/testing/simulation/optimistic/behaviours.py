"""The dishonest seats of an optimistic rollup. Two of them behave alike, which suffices to certify anything."""

import random
from dataclasses import replace

from sequencer.execution.engine.secured_queries import make_security_context
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.host.effects import StoreExecution
from sequencer.protocol.items.assets import ETHER
from sequencer.protocol.items.attestation import Assertion, Attestation, BundleVerdict, Verdict
from sequencer.protocol.items.extensions.steps import L1_DESTINATION, MIN_WITHDRAWAL_GWEI, Applied, StepResult, Void
from sequencer.protocol.items.transfer import Transfer
from sequencer.protocol.pricing import MIN_PRICE, Resource
from sequencer.protocol.primitives import SYSTEM_NAMESPACE
from sequencer.protocol.secured_rollups.window_clock import MAX_CHALLENGE_PRICE
from sequencer.testing.byzantine.executors import ExecutorBehaviour, RewritingExecutor, VerdictForger, invert
from sequencer.testing.byzantine.host import Effect
from sequencer.testing.simulation.executors.behaviours import DeadExecutor
from sequencer.testing.simulation.executors.node import FaultyExecutor
from sequencer.testing.simulation.optimistic.allocation import PAYEE
from sequencer.testing.simulation.runtime.scheduler import HEAL_US, MILLISECOND, SECOND
from sequencer.testing.simulation.workload import ASSETS

REACTION_US = 12 * SECOND
"""After the faults have ended, a watcher needs at most this long to catch up and to get its challenge ordered."""


def get_first_lie_us(genesis: Genesis) -> int:
    """Return the time from which the window of a false assertion outlasts the faults."""
    return HEAL_US + REACTION_US - genesis.parameters.challenge_ms * MILLISECOND


class _DishonestSeat(RewritingExecutor):
    node: FaultyExecutor
    # A false state could frame the honest seat, which is a stated limit of the guarantee.
    offers_false_state = False


class LeavingSeat(ExecutorBehaviour):
    """Signs only true results, but its account unbonds early, after which its signatures do not count."""

    forges = False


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

    def rewrite(self, attestation: Attestation) -> Attestation:
        if not isinstance(attestation, Assertion) or self.node.environment.scheduler.now_us < get_first_lie_us(
            self.node.config.genesis
        ):
            return attestation
        results = list(attestation.results)
        index = attestation.segment % len(results)
        results[index] = self.forge_result(attestation, index)
        return replace(attestation, results=tuple(results))

    def forge_result(self, assertion: Assertion, index: int) -> StepResult:
        """Return the false result of one step."""
        genesis = self.node.config.genesis
        origin = (assertion.start_root, 0, 0)
        if genesis.l1 is None:
            thief = next(key for key, _ in genesis.rollups[0].state).rpartition("/")[2]
            transfer = genesis.rollups[0].id, ASSETS[0], bytes.fromhex(thief), bytes.fromhex(thief), 1_000
        else:
            transfer = L1_DESTINATION, ETHER, bytes(32), PAYEE.rjust(32, b"\0"), MIN_WITHDRAWAL_GWEI
        return Applied(assertion.get_root(index + 1), Transfer(assertion.rollup, *transfer, *origin))


class PricingForger(TransferForger):
    """Lies only while its accomplice keeps the price of uploads beyond what watchers pay."""

    def rewrite(self, attestation: Attestation) -> Attestation:
        price = self.engine.state.meters.get_price(SYSTEM_NAMESPACE, Resource.UPLOADS)
        if price > 1.5 * MAX_CHALLENGE_PRICE * MIN_PRICE:
            return super().rewrite(attestation)
        return attestation


class RootForger(TransferForger):
    """Asserts a false root."""

    def forge_result(self, assertion: Assertion, index: int) -> StepResult:
        return Applied(assertion.get_root(index + 1)[::-1])


class VoidForger(TransferForger):
    """Asserts that a step is void, which would slash the signers of its YES."""

    def forge_result(self, assertion: Assertion, index: int) -> StepResult:
        steps = self.engine.state.audits.get_step_log(assertion.rollup).segments.get(assertion.segment, [])
        return Void(steps[index].step.item_id if len(steps) == len(assertion.results) else assertion.start_root)


class RepeatingForger(TransferForger):
    """Goes on asserting after its first lie, which a correct replica would wait to see dropped."""

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        if not isinstance(effect, StoreExecution):
            return super().on_effect(effect)
        rollup = self.identity.rollup
        log = self.engine.state.audits.get_step_log(rollup)
        context = make_security_context(self.engine.state, rollup)
        if log.fraud is not None and (number := context.progress.asserted) < context.progress.closed:
            true = log.make_assertion(rollup, log.fraud.height, number, len(context.get_segment(number).steps))
            if true is not None:
                return (effect, self.attest([self.rewrite(true)]))
        return (effect,)


SEAT_SCENARIOS: dict[str, tuple[type[ExecutorBehaviour], ...]] = {
    "honest_seats": (),
    "silent_seats": (DeadExecutor,) * 2,
    "leaving_seats": (LeavingSeat,) * 2,
    "false_yes": (YesForger,) * 2,
    "false_no": (NoForger,) * 2,
    "forged_transfers": (TransferForger,) * 2,
    "false_roots": (RootForger,) * 2,
    "false_voids": (VoidForger,) * 2,
    "self_challenge": (RepeatingForger,) * 2,
    "pricing_thieves": (PricingForger,) * 2,
    "unbonding_thieves": (TransferForger,) * 2,
}
"""The behaviours of the first two seats, by name.

Each seed draws one entry. `OptimisticClients` sends the bundles that belong to some of them.
"""


def draw_seat_behaviour(seed: str) -> str:
    """Return the seed's key in `SEAT_SCENARIOS`."""
    return random.Random(f"{seed}/seat behaviour").choice(list(SEAT_SCENARIOS))
