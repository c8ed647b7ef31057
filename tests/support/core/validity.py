"""A log with the validity rollups delta and epsilon, a validator and an executor of both."""

from dataclasses import replace

from sequencer.execution.engine.secured_queries import find_final_state
from sequencer.node.extensions.validity_proofs.folding import Folded, SavedFold, fold_unproven_steps, make_ledger
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.chain.kinds import MAX_GAS_PER_SECOND, Security
from sequencer.protocol.items.bundle import Argument, Bundle, Leg, Operation
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.primitives import Address, RollupId
from sequencer.protocol.secured_rollups.payments import UnprovenSteps, read_unproven_steps
from sequencer.protocol.secured_rollups.uploads import ValidityProof, make_upload_legs
from sequencer.protocol.validity_proofs.ledger import ValidityLedger
from sequencer.testing.simulated_proofs import SimulatedCircuits
from sequencer.testing.simulation.checkers.execution.log import list_deliveries
from sequencer.vm.extensions.secured_rollups.payments import count_balances, iterate_balances
from tests.support.core.execution import ALICE, CAROL, make_leg
from tests.support.core.external_rollups import DELTA, EPSILON, EXTERNAL_GENESIS, ExternalHarness, Item

DEPOSIT = 10**6
VALIDITY_GENESIS = replace(
    EXTERNAL_GENESIS,
    rollups=tuple(
        replace(rollup, security=Security.VALIDITY, gas_per_second=MAX_GAS_PER_SECOND) if rollup.executors else rollup
        for rollup in EXTERNAL_GENESIS.rollups
    ),
    parameters=replace(EXTERNAL_GENESIS.parameters, upload_deposit=DEPOSIT),
)


def pay(name: str, *arguments: Argument, signer: Address = ALICE, rollup: RollupId = DELTA) -> Leg:
    """Return a leg with one operation, by default one of Alice on delta."""
    return make_leg(rollup, Operation(name, arguments), signer=signer)


class ValidityLog:
    """Builds the log, and checks that both nodes get the same results."""

    def __init__(self, genesis: Genesis = VALIDITY_GENESIS) -> None:
        self.genesis = genesis
        self._delivered: list[int] = []
        self.validator = ExternalHarness(genesis)
        self.executor = ExternalHarness(genesis, runs=frozenset({DELTA, EPSILON}))

    def bundle(self, *legs: Leg, no_verdict: bool | None = None, payer: Address = ALICE) -> Bundle:
        """Return a bundle that passes the stateless checks. On a validity rollup, it is by default an escape."""
        if no_verdict is None:
            no_verdict = legs[0].rollup in (DELTA, EPSILON)
        bundle = self.validator.bundle(*legs, no_verdict=no_verdict, payer=payer)
        _, checked = self.validator.check(bundle)
        assert isinstance(checked, SignedBundle), checked
        return bundle

    def run(self, *items: Item, step_ms: int = 40) -> list[str]:
        """Execute one block, and return the reason or else the status of each item."""
        checked = [self.validator.make_item(item) for item in items]
        block = self.validator.execute_items(checked, step_ms=step_ms)
        other = self.executor.execute_items(checked, step_ms=step_ms)
        assert block.commitment == other.commitment
        self._delivered += [delivery.amount for delivery in list_deliveries(block)]
        return [result.reason or result.status.name for result in block.results[: len(items)]]

    def escape(self, *legs: Leg) -> None:
        """Commit each leg as a step, and close the segments."""
        assert set(self.run(*map(self.bundle, legs))) <= {"COMMIT"}
        self.run(step_ms=1_000)

    def restart(self) -> None:
        """Restore both nodes from their snapshots."""
        self.validator.restart()
        self.executor.restart()

    def get_unproven_steps(self, rollup: RollupId = DELTA) -> UnprovenSteps:
        """Return what remains to be proven of a rollup, according to the validator."""
        return read_unproven_steps(self.validator.engine.state.system.get, rollup)

    def make_ledger(self, rollup: RollupId = DELTA) -> ValidityLedger:
        """Return the proven state as a new prover gets it from the executor."""
        definition = self.genesis.get_rollup(rollup)
        state = find_final_state(self.executor.engine.state, rollup)
        assert state is not None
        balances = iterate_balances(definition, state, range(count_balances(definition, state)))
        return make_ledger(definition, self.get_unproven_steps(rollup), balances)

    def fold(self, circuits: SimulatedCircuits, rollup: RollupId = DELTA, previous: SavedFold | None = None) -> Folded:
        """Prove a rollup's unproven steps, continuing the fold `previous` if there is one."""
        arguments = self.genesis.get_rollup(rollup), self.get_unproven_steps(rollup), self.make_ledger(rollup)
        return fold_unproven_steps(circuits, *arguments, previous, lambda _: None)

    def make_upload(self, proof: ValidityProof | Folded, payer: Address = CAROL) -> list[Bundle]:
        """Return one bundle for each part of a proof's upload."""
        if isinstance(proof, Folded):
            proof = ValidityProof((proof.segments,), proof.saved.fold)
        return [self.bundle(leg, payer=payer) for leg in make_upload_legs(proof, payer)]

    def upload(self, proof: ValidityProof | Folded) -> str:
        """Order a proof, and return `accepted`, `refused` or why its last part aborted. Check the deposit."""
        engine = self.validator.engine
        balance = engine.state.system.get_fee_balance(CAROL)
        before = [self.get_unproven_steps(rollup).record for rollup in (DELTA, EPSILON)]
        result = self.run(*self.make_upload(proof))[-1]
        has_advanced = before != [self.get_unproven_steps(rollup).record for rollup in (DELTA, EPSILON)]
        if result == "COMMIT":
            result = "accepted" if has_advanced else "refused"
        assert has_advanced == (result == "accepted")
        assert (balance - engine.state.system.get_fee_balance(CAROL) >= DEPOSIT) == (
            result in ("refused", "UPLOAD_MALFORMED")
        )
        return result

    def deliver(self) -> list[int]:
        """Execute an empty block, and return the amounts that were delivered since the last call."""
        self.run()
        amounts = self._delivered
        self._delivered = []
        return amounts
