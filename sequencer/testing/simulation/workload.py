"""Generate random valid, aborting and invalid bundles for simulations and property tests.

The output depends only on the given `random.Random`. Every leg of a bundle writes the same marker key, so a checker can
verify atomicity by finding the marker on all of the bundle's rollups or on none.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from random import Random
from typing import TypeAlias

from sequencer.protocol.chain.genesis import Genesis, Rollup
from sequencer.protocol.items.bundle import (
    PAY,
    AccessMode,
    AccessSet,
    Argument,
    AtLeast,
    Bundle,
    Condition,
    Equals,
    HeightWindow,
    InRange,
    Leg,
    NonceIs,
    Operation,
    OutputReference,
    TimeWindow,
)
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.primitives import SYSTEM_NAMESPACE, Address, Digest, Height, RollupId, Signature

Sign: TypeAlias = Callable[[Address, bytes], Signature]
"""Returns the signature of an address over a message."""

FOREVER = 2**40
MARKER_PREFIX = "kv/mark/"
ASSETS = ("ETH", "USD")
"""The traded assets. The genesis should hold balances and a pool for both."""
MAX_RECENT = 64
"""The number of recent items from which duplicates and dependencies are drawn."""


@dataclass(frozen=True, slots=True)
class Mix:
    """The composition of a workload, in percent."""

    bundles: int = 40
    """The share of items with two or more legs."""
    invalid: int = 10
    """The share of items that are malformed, duplicated, unfunded, out of sequence, expired or wrongly signed."""
    aborting: int = 8
    """The share of legs that are built to abort."""
    hot: int = 10
    """The share of transfers that go to the first account, which creates contention."""
    payments: int = 0
    """The share of valid items that transfer fee balance."""


DEFAULT_MIX = Mix()


def make_marker_key(bundle: Bundle) -> str:
    """Return the key that every leg of a workload's bundle sets to 1."""
    return _make_marker_key(bundle.payer, bundle.nonce_key, bundle.sequence)


def find_markers(bundle: Bundle) -> list[tuple[RollupId, str]]:
    """Return the distinct (rollup, marker key) pairs that the bundle sets."""
    found = [
        (leg.rollup, str(operation.arguments[0]))
        for leg in bundle.legs
        for operation in leg.operations
        if operation.name == "set" and str(operation.arguments[0]).startswith(MARKER_PREFIX)
    ]
    return list(dict.fromkeys(found))


def _make_marker_key(payer: Address, nonce_key: int, sequence: int) -> str:
    return f"{MARKER_PREFIX}{payer.hex()[:16]}.{nonce_key}.{sequence}"


@dataclass(slots=True)
class Workload:
    """A generator of random items for the given accounts."""

    genesis: Genesis
    accounts: Sequence[Address]
    """The payers and signers. Accounts without a fee balance pay only for deliberately unfunded items."""
    sign: Sign
    random: Random
    mix: Mix = DEFAULT_MIX
    sequences: dict[tuple[Address, int], int] = field(default_factory=dict)
    """The next sequence number per payer and nonce key, assuming that all valid items are admitted."""
    _recent: list[tuple[Digest, bytes]] = field(default_factory=list)
    _funded: list[Address] = field(init=False)

    def __post_init__(self) -> None:
        fee_balances = dict(self.genesis.fee_balances)
        self._funded = [address for address in self.accounts if fee_balances.get(address, 0) > 0]

    @property
    def rollups(self) -> list[Rollup]:
        """The rollups that execute operations, except the secured ones, which refuse some legs (W3)."""
        return [rollup for rollup in self.genesis.rollups if rollup.has_operations and not rollup.is_secured]

    def make_item(self, height: Height) -> bytes:
        """Return the next item, made for inclusion near `height`."""
        if self._chance(self.mix.invalid):
            return self._make_invalid_item(height)
        bundle = self.make_bundle(height)
        if self.mix.payments and self._chance(self.mix.payments):
            payment = Operation(PAY, (self.random.choice(self._funded), self.random.choice((0, 1, 5_000))))
            leg = Leg(SYSTEM_NAMESPACE, bundle.payer, (), (payment,), None)
            bundle = replace(bundle, legs=(leg,), deps=())
        self.sequences[bundle.payer, bundle.nonce_key] = bundle.sequence + 1
        return self._remember(self.sign_bundle(bundle))

    def make_bundle(self, height: Height) -> Bundle:
        """Return an admissible bundle with the next sequence of a random payer; it may abort."""
        payer = self.random.choice(self._funded)
        nonce_key = self.random.randrange(2)
        sequence = self.sequences.get((payer, nonce_key), 0)
        count = self.random.randint(2, 4) if self._chance(self.mix.bundles) else 1
        marker = _make_marker_key(payer, nonce_key, sequence)
        legs = tuple(self._make_leg(index, payer, marker, height) for index in range(count))
        return Bundle(
            network_id=self.genesis.network_id,
            payer=payer,
            nonce_key=nonce_key,
            sequence=sequence,
            valid_from=0,
            valid_until=height + FOREVER,
            deps=self._choose_deps(),
            legs=legs,
        )

    def sign_bundle(self, bundle: Bundle) -> SignedBundle:
        """Return the bundle with the signatures of all its signers."""
        message = bundle.signing_bytes
        return SignedBundle(bundle, tuple(self.sign(signer, message) for signer in bundle.signers))

    def _remember(self, signed: SignedBundle) -> bytes:
        self._recent.append((signed.id, signed.item_bytes))
        del self._recent[:-MAX_RECENT]
        return signed.item_bytes

    def _chance(self, percent: int) -> bool:
        return self.random.randrange(100) < percent

    def _choose_deps(self) -> tuple[Digest, ...]:
        if not self._recent or not self._chance(15):
            return ()
        return (self.random.randbytes(32) if self._chance(20) else self.random.choice(self._recent)[0],)

    def _make_invalid_item(self, height: Height) -> bytes:
        """Return an item that must change nothing."""
        bundle = self.make_bundle(height)
        choices = [
            replace(bundle, sequence=bundle.sequence + self.random.randint(1, 3)),
            replace(bundle, valid_until=max(0, height - self.random.randint(1, 50))),
            replace(bundle, valid_from=height + 1_000),
            replace(bundle, network_id=self.random.randbytes(32)),
            replace(bundle, no_verdict=True),
        ]
        if bundle.sequence > 0:
            choices.append(replace(bundle, sequence=bundle.sequence - 1))
        unfunded = [address for address in self.accounts if address not in self._funded]
        if unfunded:
            choices.append(replace(bundle, payer=self.random.choice(unfunded), sequence=0))
        invalid = self.random.choice([*choices, None, None])
        if invalid is None:
            return self._make_corrupt_item(bundle)
        return self.sign_bundle(invalid).item_bytes

    def _make_corrupt_item(self, bundle: Bundle) -> bytes:
        """Return a duplicate, garbage, a truncated item, a flipped byte or a wrong signature."""
        item = bytearray(self.sign_bundle(bundle).item_bytes)
        offset = self.random.randrange(len(item))
        flipped = (
            bytes(item[:offset]) + bytes((item[offset] ^ self.random.randint(1, 255),)) + bytes(item[offset + 1 :])
        )
        duplicate = self.random.choice(self._recent)[1] if self._recent else b""
        garbage = self.random.randbytes(self.random.randrange(200))
        forged = SignedBundle(bundle, (self.random.randbytes(64),) * len(bundle.signers)).item_bytes
        return self.random.choice((duplicate, duplicate, garbage, bytes(item[:offset]), flipped, forged))

    def _make_leg(self, index: int, payer: Address, marker: str, height: Height) -> Leg:
        rollup = self.random.choice(self.rollups)
        signer = payer if self._chance(80) else self.random.choice(self.accounts)
        conditions = [self._make_condition(signer, height)] if self._chance(40) else []
        operations = [Operation("set", (marker, 1)), *self._make_operations(index, rollup)]
        access = _declare(operations, signer) if self._chance(40) else None
        leg = Leg(rollup.id, signer, tuple(conditions), tuple(operations), access)
        if self._chance(self.mix.aborting):
            return self._make_aborting(leg, marker)
        return leg

    def _make_condition(self, signer: Address, height: Height) -> Condition:
        """Return a condition that often holds."""
        key = f"balance/USD/{signer.hex()}"
        return self.random.choice(
            (
                AtLeast(key, 0),
                InRange(key, 0, FOREVER),
                Equals("kv/never", None),
                HeightWindow(0, height + FOREVER),
                TimeWindow(0, 2**60),
                NonceIs(signer, self.random.randrange(3) if self._chance(50) else 0),
            )
        )

    def _make_operations(self, index: int, rollup: Rollup) -> list[Operation]:
        operations = [self._make_key_value_operation(index)]
        if rollup.vm in ("transfer", "amm"):
            to = self.accounts[0] if self._chance(self.mix.hot) else self.random.choice(self.accounts)
            operations.append(Operation("transfer", (self.random.choice(ASSETS), to, self._choose_amount())))
        if rollup.vm == "amm" and self._chance(60):
            sold, bought = self.random.sample(ASSETS, 2)
            floor = self.random.choice((0, 1, 1_000))
            operations.append(Operation("swap", (sold, bought, self._choose_amount(), floor)))
        if rollup.vm == "amm" and self._chance(10):
            operations.append(Operation("add_liquidity", (*ASSETS, self._choose_amount(), self._choose_amount())))
        return operations

    def _make_key_value_operation(self, index: int) -> Operation:
        key = f"kv/{self.random.randrange(20)}"
        if index > 0 and self._chance(30):
            producer = self.random.randrange(index)
            name = self.random.choice(("amount", "out", "value", "nothing"))
            return Operation("add", (key, OutputReference(producer, name)))
        choices: tuple[tuple[str, tuple[Argument, ...]], ...] = (
            ("set", (key, self.random.randrange(5))),
            ("set", (key, self.random.randbytes(self.random.randrange(3)))),
            ("add", (key, self.random.choice((1, 2**64 - 1)))),
            ("delete", (key,)),
        )
        return Operation(*self.random.choice(choices))

    def _choose_amount(self) -> int:
        return self.random.choice((1, 7, 100, 1_000, 10_000, 10**7))

    def _make_aborting(self, leg: Leg, marker: str) -> Leg:
        """Add a false condition, a reverting operation or an insufficient access set to the leg."""
        false: tuple[Condition, ...] = (
            AtLeast(marker, 1),
            Equals(marker, 1),
            InRange(marker, 1, FOREVER),
            NonceIs(leg.signer, 2**63),
            NonceIs(self.random.randbytes(32), 0),
            HeightWindow(FOREVER, FOREVER),
            TimeWindow(0, 1),
        )
        wrong = (
            Operation("transfer", ("USD", leg.signer, 2**63)),
            Operation("set", ("outside", 1)),
            Operation("explode", ()),
            Operation("swap", ("ETH", "NOPE", 1, 0)),
            Operation("transfer", ("USD", "me")),
        )
        return self.random.choice(
            (
                replace(leg, conditions=(*leg.conditions, self.random.choice(false))),
                replace(leg, operations=(*leg.operations, self.random.choice(wrong))),
                replace(leg, access=((marker, AccessMode.READ),)),
            )
        )


def _declare(operations: Sequence[Operation], signer: Address) -> AccessSet:
    """Return all keys that the workload's conditions and operations touch, for writing."""
    keys = {f"balance/{asset}/{signer.hex()}" for asset in ASSETS}
    keys |= {f"pool/{ASSETS[0]}-{ASSETS[1]}/{asset}" for asset in ASSETS} | {f"nonce/{signer.hex()}", "kv/never"}
    for operation in operations:
        match operation.name, operation.arguments:
            case "set" | "add" | "delete", (str(key), *_):
                keys.add(key)
            case "transfer", (str(asset), bytes(to), _):
                keys.add(f"balance/{asset}/{to.hex()}")
            case _:
                pass
    return tuple((key, AccessMode.WRITE) for key in sorted(keys))
