"""The genesis and client workload of an external-rollup case: three rollups, with three executors per external one."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from random import Random

from sequencer.protocol.chain.genesis import Genesis, GenesisExecutor, GenesisValidator, Rollup, RollupKind
from sequencer.protocol.chain.kinds import MIN_GAS_PER_SECOND, Security
from sequencer.protocol.crypto.signatures import SCHEME as SIGNATURE_SCHEME
from sequencer.protocol.crypto.signatures import Ed25519Signer
from sequencer.protocol.items.bundle import AccessMode, AccessSet, Bundle, Leg, NonceIs, Operation, OutputReference
from sequencer.protocol.items.item import SignedBundle
from sequencer.protocol.parameters import Parameters
from sequencer.protocol.primitives import Address, Digest, Height, RollupId, StateValue
from sequencer.protocol.state.journal import measure_entry
from sequencer.protocol.version import PROTOCOL_VERSION
from sequencer.testing.simulation.runtime.signatures import SimulatedScheme, SimulatedSigner
from sequencer.testing.simulation.workload import ASSETS, Mix, Workload

ALPHA = 1
BETA = 2
GAMMA = 3
ROLLUPS = ((ALPHA, "alpha", "transfer"), (BETA, "beta", "amm"), (GAMMA, "gamma", "transfer"))
SPENDING = ("transfer", "burn", "send", "swap", "add_liquidity")
"""Operations that touch the signer's balances."""
EXECUTORS = 3
MIN_DECIDE_WITHIN = 6
"""The shortest deadline, in heights, that a committee of four validators allows (A21)."""
BALANCE = 100_000_000
RESERVE = 1_000_000_000
FEE_BALANCE = 10**9
PARAMETERS = replace(Parameters(), max_pending_items_per_rollup=14, max_blocking_ticks=6, idle_ms=50)
"""The protocol parameters of a case. The pending limits are small so that short cases reach them."""

SCHEME = SimulatedScheme()
SIGNERS: dict[Address, SimulatedSigner] = {
    signer.public_key: signer for signer in (SCHEME.make_signer(f"account{number}") for number in range(7))
}
ACCOUNTS = tuple(SIGNERS)
"""The clients' addresses. The last has no fee balance."""
EXECUTOR_SIGNERS = {
    (rollup, index): SCHEME.make_signer(f"{name}{index}") for rollup, name, _ in ROLLUPS for index in range(EXECUTORS)
}
VERIFIER = SCHEME.make_verifier()


def make_genesis(external: frozenset[RollupId], room: int | None = None) -> Genesis:
    """Return a genesis in which the given rollups are external and the others are embedded.

    With `room`, the quota of each rollup is that many bytes above its initial size.
    """
    rollups = []
    for rollup, name, vm in ROLLUPS:
        executors = tuple(
            GenesisExecutor(f"{name}{index}", EXECUTOR_SIGNERS[rollup, index].public_key) for index in range(EXECUTORS)
        )
        kind = RollupKind.EXTERNAL if rollup in external else RollupKind.EMBEDDED
        state = tuple(sorted(_make_state(vm)))
        rollups.append(Rollup(rollup, name, vm, kind, state, executors if rollup in external else ()))
        if room is not None:
            rollups[-1] = replace(rollups[-1], state_quota=sum(measure_entry(*entry) for entry in state) + room)
    fee_balances = tuple(sorted((account, FEE_BALANCE) for account in ACCOUNTS[:-1]))
    host = "peer"
    keys = (Ed25519Signer(bytes([number]) * 32).public_key for number in range(9, 13))
    validators = tuple(GenesisValidator(f"val{index}", key, 1, host, host, host) for index, key in enumerate(keys))
    return Genesis(
        protocol_version=PROTOCOL_VERSION,
        name="external",
        time_ms=1_000_000,
        scheme=SIGNATURE_SCHEME,
        validators=validators,
        rollups=tuple(rollups),
        fee_balances=fee_balances,
        parameters=PARAMETERS,
    )


def make_optimistic(genesis: Genesis, random: Random) -> Genesis:
    """Make gamma, which must be external, an optimistic rollup whose seats the first accounts own."""
    *others, gamma = genesis.rollups
    seats = tuple(
        replace(executor, account=account) for executor, account in zip(gamma.executors, ACCOUNTS, strict=False)
    )
    gamma = replace(gamma, executors=seats, gas_per_second=MIN_GAS_PER_SECOND, security=Security.OPTIMISTIC)
    parameters = replace(genesis.parameters, challenge_ms=random.choice((1_000, 2_000)))
    parameters = replace(parameters, executor_bond=10**7, upload_deposit=10**6)
    return replace(genesis, rollups=(*others, gamma), parameters=parameters)


def _make_state(vm: str) -> list[tuple[str, StateValue]]:
    state: list[tuple[str, StateValue]] = [
        (f"balance/{asset}/{account.hex()}", BALANCE) for asset in ASSETS for account in ACCOUNTS
    ]
    return state + [(f"pool/{'-'.join(ASSETS)}/{asset}", RESERVE) for asset in ASSETS if vm == "amm"]


@dataclass(slots=True)
class ExternalWorkload(Workload):
    """Extends the simulator's workload with deadlines, access sets and cross-rollup transfers and references."""

    undeclared: int = 20
    """Percentage of legs that get no access set where it is optional."""
    peek: Callable[[RollupId, str], int] = lambda rollup, key: 0
    """Reads a current amount. Bounds are drawn close to it, so that outcomes depend on concurrent bundles."""
    signed: dict[Digest, tuple[Leg, ...]] = field(default_factory=dict)
    """The legs of every bundle signed so far, by bundle id."""

    def sign_bundle(self, bundle: Bundle) -> SignedBundle:
        """Sign the bundle and record it in `signed`."""
        self.signed[bundle.id] = bundle.legs
        return Workload.sign_bundle(self, bundle)

    def make_bundle(self, height: Height) -> Bundle:
        """Return a bundle that is usually admissible; see `Workload.make_bundle`."""
        bundle = Workload.make_bundle(self, height)  # Zero-argument super() fails in a slotted dataclass.
        legs = (*bundle.legs, *self._make_cross_rollup_legs(len(bundle.legs), bundle.payer))
        embedded = self.genesis.item_rules.embedded_rollups
        is_external = any(leg.rollup in self.genesis.item_rules.executor_sets for leg in legs)
        # A few bundles omit a required access set and must be rejected (A7).
        required = embedded if is_external and self.random.randrange(20) else frozenset()
        return replace(
            bundle,
            legs=tuple(self._declare(leg, leg.rollup in required) for leg in legs),
            decide_within=MIN_DECIDE_WITHIN + self.random.randrange(4) if is_external else 0,
            no_wait=self.random.randrange(12) == 0,
        )

    def _make_cross_rollup_legs(self, start: int, payer: Address) -> list[Leg]:
        """Return random extra legs, numbered from `start`: a burn and mint, a balance check, a send, or none."""
        first, second = self.random.sample([rollup.id for rollup in self.rollups if rollup.state], 2)
        asset = self.random.choice(ASSETS)
        amount = self.random.choice((1, 50, 900))
        to = self.random.choice(ACCOUNTS)
        kind = self.random.randrange(6)
        if kind == 0:
            mint = Operation("mint", (asset, to, amount))
            return [
                Leg(first, payer, (), (Operation("burn", (asset, amount)),), None),
                Leg(second, payer, (), (mint,), None),
            ]
        if kind in (1, 3):
            to = self.random.choice((ACCOUNTS[0], ACCOUNTS[0], to))
            bound = self.peek(first, f"balance/{asset}/{to.hex()}") + self.random.choice((-1, 0, 1))
            name = self.random.choice(("require_at_least", "require_at_least", "require_at_most"))
            read = Operation("read_balance", (asset, to))
            requirement = Operation(name, (max(bound, 0), OutputReference(start, "balance")))
            return [Leg(first, payer, (), (read,), None), Leg(second, payer, (), (requirement,), None)]
        if kind == 2:
            return [Leg(first, payer, (), (Operation("send", (second, asset, to, amount)),), None)]
        return []

    def _declare(self, leg: Leg, is_required: bool) -> Leg:
        """Add an access set to the leg, except in `undeclared` percent of the cases in which it is optional."""
        stays_undeclared = self.random.randrange(100) < self.undeclared and not is_required
        if leg.access is not None or stays_undeclared:
            return leg
        return replace(leg, access=make_access_set(leg))


def make_access_set(leg: Leg) -> AccessSet:
    """Return an access set that covers every key that a generated leg may touch."""
    reads = {"kv/never", f"balance/USD/{leg.signer.hex()}"}
    writes = set[str]()
    if any(isinstance(condition, NonceIs) for condition in leg.conditions):
        writes.add(f"nonce/{leg.signer.hex()}")
    for operation in leg.operations:
        match operation.name, operation.arguments:
            case "set" | "add" | "delete", (str(key), *_):
                writes.add(key)
            case "read_balance", (str(asset), bytes(to)):
                reads.add(f"balance/{asset}/{to.hex()}")
            case "transfer" | "mint", (str(asset), bytes(to), _):
                writes.add(f"balance/{asset}/{to.hex()}")
            case "swap" | "add_liquidity", _:
                writes.update(f"pool/{'-'.join(ASSETS)}/{asset}" for asset in ASSETS)
            case _:
                pass
        if operation.name in SPENDING:
            writes.update(f"balance/{asset}/{leg.signer.hex()}" for asset in ASSETS)
    modes = dict.fromkeys(reads, AccessMode.READ) | dict.fromkeys(writes, AccessMode.WRITE)
    return tuple(sorted(modes.items()))


def make_workload(genesis: Genesis, random: Random, undeclared: int) -> ExternalWorkload:
    """Return a workload in which most bundles can commit."""
    mix = Mix(bundles=50, invalid=6, aborting=5, hot=20)
    return ExternalWorkload(genesis, ACCOUNTS, _sign, random, mix, uses_secured=True, undeclared=undeclared)


def _sign(address: Address, message: bytes) -> bytes:
    return SIGNERS[address].sign(message)
