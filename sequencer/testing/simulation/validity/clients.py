"""The users of the validity rollups, two honest provers and a dishonest one."""

import math
import random
from collections import Counter
from collections.abc import Sequence
from dataclasses import replace

from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.execution.engine.secured_queries import find_final_state
from sequencer.node.extensions.validity_proofs.folding import Folded, SavedFold, fold_unproven_steps, make_ledger
from sequencer.protocol.items.bundle import Argument, HeightWindow, Leg, Operation, OutputReference
from sequencer.protocol.items.extensions.steps import MIN_WITHDRAWAL_GWEI
from sequencer.protocol.primitives import Address, RollupId
from sequencer.protocol.secured_rollups.payments import read_unproven_steps
from sequencer.protocol.secured_rollups.uploads import ValidityProof, make_announced_legs, make_upload_legs
from sequencer.protocol.validity_proofs.poseidon import pack
from sequencer.testing.simulated_proofs import MARKER, SimulatedCircuits
from sequencer.testing.simulation.client import SimulatedClient
from sequencer.testing.simulation.executors.node import Executor
from sequencer.testing.simulation.executors.workload import make_marked_leg
from sequencer.testing.simulation.reference import ReferenceInterpreter
from sequencer.testing.simulation.runtime.scheduler import HEAL_US, Scheduler
from sequencer.testing.simulation.runtime.signatures import SimulatedScheme
from sequencer.testing.simulation.senders import Draft, Senders
from sequencer.testing.simulation.validity.allocation import FORGER, PROVERS, RHO, SEAT_COUNTS, SIGMA
from sequencer.testing.simulation.workload import ASSETS
from sequencer.vm.extensions.secured_rollups.payments import count_balances, iterate_balances

NONCE_KEY = 13
"""The nonce key of this module's transactions, which no other simulated client uses."""
USERS = ("account0", "account1")
"""The names of the users' accounts. The first receives the L1's deposits."""
PAYEE = b"\x78" * 20
"""The L1 address of all withdrawals."""


def find_engines(executors: Sequence[Executor], rollup: RollupId) -> list[ExecutionEngine]:
    """Return the engines of the running executors that can serve a rollup's proven balances."""
    engines = [node.replica.engine for node in executors if node.is_running and node.replica is not None]
    return [
        engine
        for engine in engines
        if rollup in engine.state.latest.local_rollups and find_final_state(engine.state, rollup) is not None
    ]


class ValidityClients:
    """All senders of one run. The provers use the product's code. Until the faults end, they may read old states."""

    def __init__(
        self,
        scheduler: Scheduler,
        rng: random.Random,
        scheme: SimulatedScheme,
        reference: ReferenceInterpreter,
        executors: Sequence[Executor],
        counts: Counter[str],
    ) -> None:
        self._scheduler = scheduler
        self._rng = rng
        self._scheme = scheme
        self._reference = reference
        self._executors = executors
        self._counts = counts
        self._genesis = reference.network
        self._users = [scheme.make_signer(name).public_key for name in USERS]
        self._saved_folds: dict[tuple[Address, RollupId], SavedFold] = {}

    def start(self, client: SimulatedClient) -> None:
        """Schedule each sender's first turn. The honest provers go on after the others have stopped."""
        arguments = self._scheduler, self._rng, self._reference, client, NONCE_KEY
        senders = Senders(*arguments)
        provers = Senders(*arguments, stop_us=math.inf)
        for name in USERS:
            senders.add(self._scheme.make_signer(name), self._draw_payments)
        senders.add(self._scheme.make_signer(FORGER), self._draw_forgery)
        for name in PROVERS:
            provers.add(self._scheme.make_signer(name), self._draw_proof)

    def _draw_payments(self, payer: Address) -> list[Draft]:
        return [self._draw_payment(payer) for _ in range(self._rng.randint(1, 3))]

    def _draw_payment(self, payer: Address) -> Draft:
        rng = self._rng
        embedded = self._genesis.rollups[0].id
        rollup, other = rng.choice(((RHO, SIGMA), (RHO, SIGMA), (SIGMA, RHO)))
        asset = rng.choice(ASSETS)
        amount = rng.choice((1, 50, 50, 10**15))
        to = rng.choice((*self._users, rng.randbytes(32)))

        def make_leg(name: str, *arguments: Argument) -> Leg:
            return Leg(rollup, payer, (), (Operation(name, arguments),), None)

        def make_embedded_leg(name: str, *arguments: Argument) -> Leg:
            return make_marked_leg(embedded, payer, "kv/validity", Operation(name, arguments))

        transfer = make_leg("transfer", asset, to, amount)
        choices = [
            (transfer,),
            (replace(transfer, conditions=(HeightWindow(0, 1),)),),
            (transfer, replace(transfer, rollup=other)),
            (make_leg("send", other, asset, to, amount),),
            (make_leg("send", rng.choice((embedded, embedded, rollup)), asset, self._users[0], amount),),
            (make_embedded_leg("send", rollup, asset, to, 9),),
            (make_embedded_leg("burn", asset, 7), make_leg("mint", asset, to, 7)),
            (
                make_embedded_leg("read_balance", asset, to),
                make_leg("transfer", asset, to, OutputReference(0, "balance")),
            ),
        ]
        choices += [(make_leg("withdraw", PAYEE, MIN_WITHDRAWAL_GWEI),)] * (self._genesis.l1 is not None)
        legs = rng.choice(choices)
        return legs, legs[-1].rollup != embedded and (len(legs) > 1 or rng.random() < 0.6)

    def _fold(self, payer: Address, rollup: RollupId) -> Folded | None:
        if not (engines := find_engines(self._executors, rollup)):
            return None
        is_healed = self._scheduler.now_us > HEAL_US
        definition = self._genesis.get_rollup(rollup)
        if is_healed:
            engine = max(engines, key=lambda engine: engine.state.height)
        else:
            engine = self._rng.choice(engines)
        unproven = read_unproven_steps(engine.state.system.get, rollup)
        state = find_final_state(engine.state, rollup)
        if not unproven.payments or state is None:
            return None
        balances = iterate_balances(definition, state, range(count_balances(definition, state)))
        previous = self._saved_folds.get((payer, rollup)) if self._rng.random() < 0.8 else None
        ledger = make_ledger(definition, unproven, balances)
        folded = fold_unproven_steps(SimulatedCircuits(), definition, unproven, ledger, previous, lambda _: None)
        self._saved_folds[payer, rollup] = folded.saved
        return folded

    def _prove(self, payer: Address) -> ValidityProof | None:
        folds = [folded for rollup in SEAT_COUNTS if (folded := self._fold(payer, rollup)) is not None]
        if len(folds) > 1 and self._rng.random() < 0.4:  # One executor that lags must not hold up the other rollup.
            folds = [self._rng.choice(folds)]
        if not folds:
            return None
        proofs = [fold.saved.fold for fold in folds]
        proof = SimulatedCircuits().aggregate(proofs) if len(folds) > 1 else proofs[0]
        return ValidityProof(tuple(fold.segments for fold in folds), proof)

    def _draw_proof(self, payer: Address) -> list[Draft]:
        if (proof := self._prove(payer)) is None:
            return []
        self._counts["sent_aggregates" if len(proof.rollups) > 1 else "sent_folds"] += 1
        make_legs = self._rng.choice((make_upload_legs, make_announced_legs))
        return [((leg,), False) for leg in make_legs(proof, payer)]

    def _draw_forgery(self, payer: Address) -> list[Draft]:
        """Return a proof with a false root, other void steps, or bytes that the verifier refuses."""
        if (proof := self._prove(payer)) is None:
            return []
        true, *others = proof.rollups
        void_steps = () if true.void_steps else (self._reference.proven[true.rollup].proven_steps,)
        forgeries = (
            replace(proof, rollups=(replace(true, root=pack(1, 2, 3, 4)), *others)),
            replace(proof, rollups=(replace(true, void_steps=void_steps), *others)),
            replace(proof, proof=proof.proof.removeprefix(MARKER)),
        )
        self._counts["sent_forgeries"] += 1
        return [((leg,), False) for leg in make_upload_legs(self._rng.choice(forgeries), payer)]
