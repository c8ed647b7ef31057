"""Check that prices are fair to honest heavy users, and against attackers who accept only the lowest price (I31).

A price takes minutes or megabytes to move, which a simulated cluster cannot afford. A *trial* therefore runs one
client against one execution engine, with limits that the seed draws. The checks use neither the constants of the
prices nor the reference interpreter, so they also notice a rule that is unfair in the specification.
"""

import random
from collections.abc import Callable, Iterator
from itertools import count
from typing import TypeAlias

from sequencer.execution.engine.startup import start_engine
from sequencer.protocol.chain.block import BlockHeader
from sequencer.protocol.chain.genesis import Genesis, GenesisExecutor, GenesisValidator, Rollup, RollupKind
from sequencer.protocol.chain.kinds import MIN_GAS_PER_SECOND, Security
from sequencer.protocol.crypto.signatures import SCHEME
from sequencer.protocol.items.attestation import (
    BundleVerdict,
    ExecutorVote,
    Verdict,
    VerdictList,
    compute_assumption,
    compute_attestation_signing_bytes,
    make_executor_certificate,
)
from sequencer.protocol.items.bundle import AccessMode, Bundle, Leg, Operation
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.extensions.secured_bundle import STEP_GAS_PER_WORK
from sequencer.protocol.items.item import check_item
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.parameters import Parameters
from sequencer.protocol.pricing import MIN_PRICE
from sequencer.protocol.primitives import RollupId
from sequencer.protocol.version import PROTOCOL_VERSION
from sequencer.testing.simulation.genesis import GENESIS_TIME_MS
from sequencer.testing.simulation.runtime.signatures import SimulatedScheme
from sequencer.testing.simulation.workload import FOREVER

MAX_UNPAID_PRICE = 2 * MIN_PRICE
"""The price that an attacker who pays only the lowest price must not cause.

The last uses that are admitted at the lowest price raise it, but never this far.
"""
_LARGE, _SMALL, _SLOW, _SECURED = range(1, 5)
"""Two embedded rollups, named after their quotas, an attested one whose executor the client is, and a secured one."""


class PriceTrial:
    """A network with one client, who accepts only the lowest price. Each block takes one tick of half a second."""

    def __init__(self, rng: random.Random, *, exhausts_timeout: bool) -> None:
        """Create a network whose executor answers just before a bundle would time out.

        Without `exhausts_timeout`, it answers sooner once a bystander has waited for the silence limit. That is the
        longest time for which a bundle pays for its keys (A25e).
        """
        self._exhausts_timeout = exhausts_timeout
        scheme = SimulatedScheme()
        self.rng = rng
        self._signer = scheme.make_signer("client")
        self._verifier = scheme.make_verifier()
        self._account = self._signer.public_key
        self.engine = start_engine(self._draw_genesis(scheme), frozenset())
        self._numbers = count()
        self._sequence = 0

    def _draw_genesis(self, scheme: SimulatedScheme) -> Genesis:
        own_seat = (GenesisExecutor("slow-0", self._account),)
        other_seat = (GenesisExecutor("secured-0", scheme.make_signer("secured-0").public_key),)
        rollups = (
            Rollup(
                id=_LARGE,
                name="large",
                vm="key_value",
                kind=RollupKind.EMBEDDED,
                state=(),
                executors=(),
                state_quota=self.rng.randint(1, 128) << 25,
            ),
            Rollup(_SMALL, "small", "key_value", RollupKind.EMBEDDED, (), (), state_quota=1 << 20),
            Rollup(_SLOW, "slow", "key_value", RollupKind.EXTERNAL, (), own_seat),
            Rollup(
                id=_SECURED,
                name="secured",
                vm="transfer",
                kind=RollupKind.EXTERNAL,
                state=(),
                executors=other_seat,
                gas_per_second=MIN_GAS_PER_SECOND,
                security=Security.OPTIMISTIC,
            ),
        )
        return Genesis(
            protocol_version=PROTOCOL_VERSION,
            name="price trial",
            time_ms=GENESIS_TIME_MS,
            scheme=SCHEME,
            validators=(GenesisValidator("val0", scheme.make_signer("val0").public_key, 1, "", "", ""),),
            rollups=rollups,
            fee_balances=((self._account, 10**13),),
            parameters=Parameters(
                # One item per tick must not fill the slots behind a bundle that waits until its timeout.
                max_pending_items_per_rollup=self.rng.randint(30, 46),
                timeout_ticks=self.rng.randint(18, 24),
            ),
        )

    def sign(self, *legs: Leg, no_verdict: bool = False) -> bytes:
        """Return the client's next bundle."""
        network_id = self.engine.state.amended_genesis.network_id
        bundle = Bundle(
            network_id=network_id,
            payer=self._account,
            nonce_key=0,
            sequence=self._sequence,
            valid_from=0,
            valid_until=FOREVER,
            deps=(),
            legs=legs,
            no_verdict=no_verdict,
            max_price=1,
        )
        self._sequence += 1
        return SignedBundle(bundle, (self._signer.sign(bundle.signing_bytes),)).item_bytes

    def write(self, rollup: RollupId, kibibytes: int) -> bytes:
        """Return a bundle that adds about this much state."""
        writes = tuple(Operation("set", (f"kv/{next(self._numbers)}", bytes(1_000))) for _ in range(kibibytes))
        return self.sign(Leg(rollup, self._account, (), writes, None))

    def use_gas(self, share: float) -> bytes:
        """Return an escape that takes about this share of the secured rollup's gas for one tick."""
        work = int(share * MIN_GAS_PER_SECOND / 2 / STEP_GAS_PER_WORK)
        leg = Leg(_SECURED, self._account, (), (Operation("read", ("kv/a",)),) * work, None)
        return self.sign(leg, leg, leg, leg, no_verdict=True)  # Four operations are one unit of work.

    def hold_key(self) -> bytes:
        """Return a bundle that holds a new key while it waits for a verdict."""
        held = Leg(_LARGE, self._account, (), (), ((f"kv/{next(self._numbers)}", AccessMode.WRITE),))
        return self.sign(held, Leg(_SLOW, self._account, (), (), ()))

    def fill_slots(self, share: float = 3 / 4) -> list[bytes]:
        """Return the bundles that are missing from a share of the slots. The default is what one partner may take."""
        limit = int(share * self.engine.state.amended_genesis.parameters.max_pending_items_per_rollup)
        return [self.hold_key() for _ in range(limit - len(self.list_waiting()))]

    def list_waiting(self) -> list[Bundle]:
        """Return the bundles that wait for a verdict, oldest first."""
        return [
            item.bundle for item in self.engine.state.latest.pending if item.bundle and _SLOW in item.bundle.rollups
        ]

    def run_block(self, items: list[bytes]) -> bool:
        """Execute the items, and return whether all of them have committed or are waiting."""
        genesis = self.engine.state.amended_genesis
        parent = self.engine.state.header.get_base(genesis.committee.size)
        header = BlockHeader(
            epoch=parent.epoch,
            view=parent.view + 1,
            height=parent.height + 1,
            parent_view=parent.view,
            parent_digest=parent.digest,
            time_ms=parent.time_ms + genesis.parameters.idle_ms,
            flags=0,
            cut=parent.cut,
        )
        ordered = [*items, *map(self._certify, self._list_verdicts())]
        self.engine.begin(header, [(item, check_item(item, genesis.item_rules, self._verifier)) for item in ordered])
        results = self.engine.complete().results
        self._sequence = self.engine.admission.get_sequence(self._account, 0)
        return all(result.status in (Status.COMMIT, Status.PENDING) for result in results)

    def _list_verdicts(self) -> Iterator[VerdictList]:
        """Yield a YES for each bundle that the executor keeps waiting no longer."""
        state = self.engine.state
        blocked_since = state.height + 1 - state.amended_genesis.deadline_rules.silence_ticks
        blockers = {
            ancestor.id
            for item in state.latest.pending
            if item.height <= blocked_since and not self._exhausts_timeout
            for ancestor in item.participants[0].ancestors
        }
        for bundle in self.list_waiting():
            if bundle.id in blockers or state.get_deadline(bundle.id) == state.height + 1:
                verdict = BundleVerdict(_SLOW, bundle.id, Verdict.YES, "", (), compute_assumption((), ()))
                yield VerdictList(_SLOW, state.height, group=0, revision=0, verdicts=(verdict,))

    def _certify(self, attestation: VerdictList) -> bytes:
        message = compute_attestation_signing_bytes(self.engine.state.amended_genesis.hash, attestation)
        return make_executor_certificate([ExecutorVote(attestation, 0, self._signer.sign(message))]).item_bytes


Blocks: TypeAlias = Iterator[list[bytes]]
Behaviour: TypeAlias = Callable[[PriceTrial], Blocks]


def airdrop(trial: PriceTrial) -> Blocks:
    """Add over a MiB at once, which is at most four percent of the quota."""
    yield [trial.write(_LARGE, 48) for _ in range(trial.rng.randint(23, 26))]


def launch(trial: PriceTrial) -> Blocks:
    """Use almost half of a gas budget, and all of a partner's slots, for a quarter of a minute."""
    for _ in range(30):
        yield [trial.use_gas(trial.rng.uniform(0.3, 0.42)), *trial.fill_slots()]


def contend_for_key(trial: PriceTrial) -> Blocks:
    """Queue behind slow bundles for twenty seconds."""
    for _ in range(40):
        waiting = trial.list_waiting()
        yield [trial.sign(waiting[0].legs[0]) if waiting else trial.hold_key()]


def occupy_state(trial: PriceTrial) -> Blocks:
    """Try to fill a quota in one block."""
    yield [trial.write(_SMALL, trial.rng.randint(44, 52)) for _ in range(20)]


def occupy_gas(trial: PriceTrial) -> Blocks:
    """Try to use a whole gas budget."""
    for _ in range(20):
        yield [trial.use_gas(trial.rng.uniform(0.9, 1))]


def occupy_slots(trial: PriceTrial) -> Blocks:
    """Take every slot that becomes free, for the longest time."""
    for _ in range(150):
        yield trial.fill_slots()


def occupy_keys(trial: PriceTrial) -> Blocks:
    """Have many slow bundles admitted at once, and then let one after the other block an item."""
    for _ in range(300):
        waiting = trial.list_waiting()
        # With a quarter of the slots, all the bundles would use up their time together (A25).
        if not waiting:
            yield trial.fill_slots(share=1 / 5)
        elif len(trial.engine.state.latest.pending) == len(waiting):
            yield [trial.sign(waiting[0].legs[0])]
        else:
            yield []


HEAVY_USERS: tuple[Behaviour, ...] = (airdrop, launch, contend_for_key)
ATTACKERS: tuple[Behaviour, ...] = (occupy_state, occupy_gas, occupy_slots, occupy_keys)


def find_unfairness(behaviour: Behaviour, rng: random.Random) -> str | None:
    """Run a behaviour, and describe the first unfair price, if any. Keys are held for both lengths in turn."""
    problem = _run_trial(behaviour, PriceTrial(rng, exhausts_timeout=False))
    if problem is None and behaviour in (contend_for_key, occupy_keys):
        return _run_trial(behaviour, PriceTrial(rng, exhausts_timeout=True))
    return problem


def _run_trial(behaviour: Behaviour, trial: PriceTrial) -> str | None:
    is_honest = behaviour in HEAVY_USERS
    has_risen = False
    for items in behaviour(trial):
        is_served = trial.run_block(items)
        for _, resource, price in trial.engine.state.meters.list_raised_prices():
            has_risen = True
            if is_honest or price >= MAX_UNPAID_PRICE:
                return f"has raised the price of {resource} to {price / MIN_PRICE:.2f}"
        if is_honest and not is_served:
            return "was refused"
    if is_honest or has_risen:
        return None
    return "has kept a resource without raising its price"
