"""The users of the optimistic rollup, and the accounts that bond, unbond and send hostile challenges."""

import math
import random
from collections import Counter
from functools import partial

from sequencer.protocol.ethereum.binding import add_marker, compute_binding
from sequencer.protocol.ethereum.state import read_account
from sequencer.protocol.ethereum.transaction import Transaction, get_address, sign_transaction
from sequencer.protocol.ethereum.withdrawals import WITHDRAWALS_ADDRESS
from sequencer.protocol.items.bundle import BOND, UNBOND, UPLOAD, Argument, Leg, Operation, OutputReference
from sequencer.protocol.items.extensions.inbox import WEI_PER_GWEI
from sequencer.protocol.items.extensions.steps import MIN_WITHDRAWAL_GWEI
from sequencer.protocol.items.extensions.wrapper import compute_extra, make_legs, make_plain_leg
from sequencer.protocol.items.fees import VERIFICATION_BYTES
from sequencer.protocol.pricing import Resource, make_price_rule
from sequencer.protocol.primitives import SYSTEM_NAMESPACE, Address
from sequencer.protocol.secured_rollups.uploads import make_upload_legs
from sequencer.protocol.secured_rollups.window_clock import MAX_CHALLENGE_PRICE
from sequencer.testing.simulation.client import STOP_US, SimulatedClient
from sequencer.testing.simulation.evm.clients import GENEROUS_FEE
from sequencer.testing.simulation.executors.workload import make_marked_leg
from sequencer.testing.simulation.optimistic import challenges
from sequencer.testing.simulation.optimistic.allocation import (
    ACCOMPLICE,
    OPTIMISTIC_ROLLUP,
    PAYEE,
    SEATS,
    USER_KEYS,
    WATCHER,
)
from sequencer.testing.simulation.optimistic.behaviours import get_first_lie_us
from sequencer.testing.simulation.reference import PLUGIN_VM, ReferenceInterpreter
from sequencer.testing.simulation.runtime.scheduler import HEAL_US, MILLISECOND, SECOND, Scheduler
from sequencer.testing.simulation.runtime.signatures import SimulatedScheme
from sequencer.testing.simulation.senders import Draft, Draw, Senders
from sequencer.testing.simulation.workload import ASSETS, FOREVER
from sequencer_spec.execution.meters import read_meter
from sequencer_spec.generators.evm_programs import MARKER_BYTES, MARKER_CONTRACT

NONCE_KEY = 14
"""The nonce key of this module's transactions, which no other simulated client uses."""
USERS = ("account0", "account1")
"""The names of the users' accounts. The first receives the L1's deposits."""
SPAMMERS = ("account4", "account5", "account6")


class OptimisticClients:
    """All senders of one run. `counts` gets what they have signed."""

    def __init__(
        self,
        scheduler: Scheduler,
        rng: random.Random,
        scheme: SimulatedScheme,
        reference: ReferenceInterpreter,
        behaviour: str,
        counts: Counter[str],
    ) -> None:
        self._scheduler = scheduler
        self._rng = rng
        self._scheme = scheme
        self._reference = reference
        self._behaviour = behaviour
        self._counts = counts
        self._genesis = reference.network
        self._rollup = self._genesis.get_rollup(OPTIMISTIC_ROLLUP)
        self._embedded = self._genesis.rollups[0].id
        self._users = [scheme.make_signer(name).public_key for name in USERS]

    def start(self, client: SimulatedClient) -> None:
        """Schedule each sender's first turn."""
        senders: dict[str, Draw] = {WATCHER: self._draw_bond}
        for name, key in zip(USERS, USER_KEYS, strict=True):
            senders[name] = partial(self._draw_wrappers, key) if self._rollup.chain_id else self._draw_bundles
        senders |= dict.fromkeys(SPAMMERS, self._draw_spam) | dict.fromkeys(SEATS[:2], self._draw_for_seat)
        # A seat has to act before the watchers do.
        turns = Senders(
            self._scheduler, self._rng, self._reference, client, NONCE_KEY, eager=self._rollup.seat_accounts
        )
        for name, draw in senders.items():
            turns.add(self._scheme.make_signer(name), draw)
        if self._behaviour == "pricing_thieves":
            stop_us = STOP_US + self._genesis.parameters.challenge_ms * MILLISECOND
            attack = Senders(self._scheduler, self._rng, self._reference, client, NONCE_KEY, stop_us=stop_us)
            attack.add(self._scheme.make_signer(ACCOMPLICE), self._raise_upload_price)

    def _raise_upload_price(self, payer: Address) -> list[Draft]:
        """Return the parts that raise the price to about three times what watchers pay."""
        if self._scheduler.now_us < HEAL_US // 2:
            return []
        rule = make_price_rule(Resource.UPLOADS, self._genesis.parameters)
        goal = rule.tolerance + int(rule.adjustment * math.log(3 * MAX_CHALLENGE_PRICE))
        missing = goal - read_meter(self._reference, SYSTEM_NAMESPACE, Resource.UPLOADS).excess
        last_part = Leg(SYSTEM_NAMESPACE, payer, (), (Operation(UPLOAD, (2, 1)),), None, (b"x",))
        return [((last_part,), False)] * (missing // VERIFICATION_BYTES)

    def _draw_bundles(self, payer: Address) -> list[Draft]:
        return [self._draw_bundle(payer) for _ in range(self._rng.randint(0, 2))]

    def _draw_bundle(self, payer: Address) -> Draft:
        rng = self._rng
        asset = rng.choice(ASSETS)
        to = rng.choice(self._users)
        amount = rng.choice((1, 50, 50, 10**15))

        def make_leg(name: str, *arguments: Argument) -> Leg:
            return Leg(OPTIMISTIC_ROLLUP, payer, (), (Operation(name, arguments),), None)

        def make_embedded_leg(name: str, *arguments: Argument) -> Leg:
            return make_marked_leg(self._embedded, payer, "kv/optimistic", Operation(name, arguments))

        send = make_leg("send", self._embedded, asset, to, amount)
        minted = make_leg("mint", asset, to, 7)
        choices = [
            (make_leg("transfer", asset, to, amount),),
            (send,),
            (send,) * rng.choice((1, 1, 2)),
            (make_embedded_leg("send", OPTIMISTIC_ROLLUP, asset, to, 9),),
            (make_embedded_leg("burn", asset, 7), minted, make_leg("transfer", asset, to, amount)),
            (make_embedded_leg("read_balance", asset, to), make_leg("set", "kv/seen", OutputReference(0, "balance"))),
        ]
        choices += [(make_leg("swap", *ASSETS, amount, 0),)] * (self._rollup.vm == PLUGIN_VM)
        if self._genesis.l1 is not None:
            choices += [(make_leg("withdraw", PAYEE, gwei),) for gwei in (amount, MIN_WITHDRAWAL_GWEI)]
        legs = rng.choice(choices)
        rollups = {leg.rollup for leg in legs}
        return legs, OPTIMISTIC_ROLLUP in rollups and (len(rollups) > 1 or rng.random() < 0.5)

    def _draw_wrappers(self, key: bytes, payer: Address) -> list[Draft]:
        """Return wrappers on the assumption that the earlier ones succeed, so that some later ones are void."""
        nonce = read_account(self._reference.get_state(OPTIMISTIC_ROLLUP, None), get_address(key)).nonce
        return [self._draw_wrapper(key, payer, nonce + offset) for offset in range(self._rng.randint(0, 2))]

    def _draw_wrapper(self, key: bytes, payer: Address, nonce: int) -> Draft:
        rng = self._rng
        rules = self._genesis.item_rules
        to = MARKER_CONTRACT
        data = rng.randbytes(MARKER_BYTES) + b"!" * (rng.random() < 0.3)
        gwei = 0
        if rng.random() < 0.4:
            to = WITHDRAWALS_ADDRESS
            data = PAYEE.rjust(32, b"\0")
            gwei = rng.choice((1, MIN_WITHDRAWAL_GWEI, MIN_WITHDRAWAL_GWEI, 10**16))
        transaction = Transaction(
            chain_id=self._rollup.chain_id,
            sender=get_address(key),
            nonce=nonce,
            max_fee_per_gas=GENEROUS_FEE,
            gas=90_000,
            to=to,
            value=gwei * WEI_PER_GWEI,
            data=data,
        )
        if rng.random() < 0.4:
            return (make_plain_leg(OPTIMISTIC_ROLLUP, [sign_transaction(transaction, key)], payer),), False
        others = [make_marked_leg(self._embedded, payer, "kv/optimistic")] * (rng.random() < 0.3)
        binding = compute_binding(rules.network_id, FOREVER, compute_extra([transaction, *others]), (transaction,))
        parts: list[Leg | Transaction] = [sign_transaction(add_marker(transaction, binding), key), *others]
        return make_legs(parts, {}, payer, FOREVER, rules), bool(others) or rng.random() < 0.8

    def _make_stake_operation(self, payer: Address, name: str) -> list[Draft]:
        """Return the bundle that bonds or unbonds the whole bond, unless the account has done so."""
        stake = self._reference.staking.stakes.get(payer)
        bond = self._genesis.parameters.executor_bond
        if (stake is not None and stake.bonded > 0) == (name == BOND):
            return []
        self._counts[f"sent_{name}"] += 1
        return [((Leg(SYSTEM_NAMESPACE, payer, (), (Operation(name, (bond,)),), None),), False)]

    def _draw_bond(self, payer: Address) -> list[Draft]:
        return self._make_stake_operation(payer, BOND)

    def _draw_spam(self, payer: Address) -> list[Draft]:
        assertions = challenges.list_open_assertions(self._reference, OPTIMISTIC_ROLLUP)
        if not assertions or self._rng.random() > 0.15:
            return []
        self._counts["sent_invalid_challenges"] += 1
        challenge = challenges.draw_invalid_challenge(self._reference, self._rng.choice(assertions), self._rng)
        return [((leg,), False) for leg in make_upload_legs(challenge, payer)]

    def _draw_for_seat(self, payer: Address) -> list[Draft]:
        """Return the bundles that belong to the behaviour of the first two seats."""
        reference = self._reference
        if self._behaviour == "leaving_seats" and payer in reference.secured[OPTIMISTIC_ROLLUP].liable:
            return self._make_stake_operation(payer, UNBOND)
        if self._behaviour not in ("self_challenge", "unbonding_thieves"):
            return []
        assertions = challenges.list_open_assertions(reference, OPTIMISTIC_ROLLUP)
        lies = [
            (assertion, index)
            for assertion in assertions
            if (index := challenges.find_lie(reference, assertion)) is not None
        ]
        if self._behaviour == "unbonding_thieves":
            return self._make_stake_operation(payer, UNBOND) if lies else []
        if len(lies) < 2:  # Further steps let the next segment close as soon as the first lie is admitted.
            is_due = self._scheduler.now_us + 3 * SECOND >= get_first_lie_us(self._genesis)
            if is_due and not reference.staking.stakes[payer].is_slashed:
                return [self._make_escape(payer)]
            return []
        self._counts["sent_self_challenges"] += 1
        return [((leg,), False) for leg in make_upload_legs(challenges.make_challenge(reference, *lies[-1]), payer)]

    def _make_escape(self, payer: Address) -> Draft:
        if not self._rollup.chain_id:
            return (Leg(OPTIMISTIC_ROLLUP, payer, (), (), None),), False
        transaction = Transaction(
            chain_id=self._rollup.chain_id, nonce=FOREVER, max_fee_per_gas=GENEROUS_FEE, gas=90_000, to=PAYEE
        )
        return (make_plain_leg(OPTIMISTIC_ROLLUP, [sign_transaction(transaction, USER_KEYS[0])], payer),), False
