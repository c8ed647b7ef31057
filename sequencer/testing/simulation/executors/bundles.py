"""Draw bundles with the access sets that external rollups require."""

from collections.abc import Callable
from dataclasses import dataclass, replace

from sequencer.protocol.items.bundle import AccessMode, AccessSet, Bundle, Leg, NonceIs, Operation, OutputReference
from sequencer.protocol.primitives import Address, Height, RollupId
from sequencer.testing.simulation.runtime.signatures import SimulatedScheme
from sequencer.testing.simulation.workload import ASSETS, Workload

SPENDING = ("transfer", "burn", "send", "swap", "add_liquidity")
"""Operations that touch the signer's balances."""
RECIPIENTS = tuple(SimulatedScheme().make_signer(f"account{number}").public_key for number in range(7))


@dataclass(slots=True)
class ExternalWorkload(Workload):
    """Extends the simulator's workload with access sets and cross-rollup transfers and references."""

    undeclared: int = 20
    """Percentage of legs that get no access set where it is optional."""
    peek: Callable[[RollupId, str], int] = lambda rollup, key: 0
    """Reads a current amount. Bounds are drawn close to it, so that outcomes depend on concurrent bundles."""

    def make_bundle(self, height: Height) -> Bundle:
        """Return a bundle that is usually admissible; see `Workload.make_bundle`."""
        bundle = Workload.make_bundle(self, height)  # Zero-argument super() fails in a slotted dataclass.
        legs = (*bundle.legs, *self._make_cross_rollup_legs(len(bundle.legs), bundle.payer))
        embedded = self.genesis.item_rules.embedded_rollups
        is_external = any(leg.rollup in self.genesis.item_rules.executor_sets for leg in legs)
        # A few bundles omit a required access set and must be rejected (A7b).
        required = embedded if is_external and self.random.randrange(20) else frozenset()
        return replace(
            bundle,
            legs=tuple(self._declare(leg, leg.rollup in required) for leg in legs),
            no_wait=self.random.randrange(12) == 0,
        )

    def _make_cross_rollup_legs(self, start: int, payer: Address) -> list[Leg]:
        """Return random extra legs, numbered from `start`: a burn and mint, a balance check, a send, or none."""
        first, second = self.random.sample([rollup.id for rollup in self.rollups if rollup.state], 2)
        asset = self.random.choice(ASSETS)
        amount = self.random.choice((1, 50, 900))
        to = self.random.choice(RECIPIENTS)
        kind = self.random.randrange(6)
        if kind == 0:
            mint = Operation("mint", (asset, to, amount))
            return [
                Leg(first, payer, (), (Operation("burn", (asset, amount)),), None),
                Leg(second, payer, (), (mint,), None),
            ]
        if kind in (1, 3):
            to = self.random.choice((RECIPIENTS[0], RECIPIENTS[0], to))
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
