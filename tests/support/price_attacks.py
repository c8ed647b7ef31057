"""Attacks on the metered resources of a network from `init` (A54).

Each attack returns the items of the next block. The last item is that of an ordinary user, who pays the current price.
"""

from collections.abc import Iterator
from itertools import count
from typing import Any, TypeAlias

from sequencer.api.contracts import CREATE2_DEPLOYER
from sequencer.protocol.crypto.signatures import Ed25519Signer
from sequencer.protocol.ethereum.cross_chain import CALLS_ADDRESS
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.state import read_account
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.protocol.items.assets import make_balance_key
from sequencer.protocol.items.attestation import BundleVerdict, Verdict, compute_assumption
from sequencer.protocol.items.bundle import ANY_PRICE, AccessMode, Argument, Bundle, Leg, Operation, OutputReference
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.extensions.wrapper import make_plain_leg
from sequencer.protocol.pricing import MIN_PRICE, Resource
from sequencer.protocol.secured_rollups.window_clock import ESCALATION_MS, read_window_clock
from tests.support.init_network import ATTACKER, GWEI, HONEST, PENNILESS, InitNetwork, make_leg, sign

ALPHA, BETA, EVM_A, EVM_B, ATTESTED, EXTERNAL_EVM, OPTIMISTIC, OPTIMISTIC_EVM, VALIDITY = range(1, 10)
ROLLUPS = (
    "alpha:transfer{quota},beta,evm-a:evm{quota},evm-b:evm{quota},"
    "attested:transfer:executors=1,external:evm:executors=1,"
    "optimistic:transfer:executors=1:security=optimistic,opt-evm:evm:executors=1:security=optimistic,"
    "validity:transfer:executors=1:security=validity"
)
SMALL_QUOTA = 16 << 20
"""Its tolerance is one MiB. A test would need minutes to use up that of a default quota."""
FEW_SLOTS = ("--param", "max_pending_items_per_rollup=256")
"""Options of `init` for the attacks that fill slots with bundles, which would need minutes to sign the default."""
FILL = bytes.fromhex("5b5f195a556175305a115f57")
"""Initcode that writes new slots until little gas is left."""
Items: TypeAlias = list[SignedBundle | Transaction | bytes]


class Network(InitNetwork):
    """The attacker has the richest account, and the user an ordinary one."""

    def __init__(self, *options: str, max_price: int = ANY_PRICE, has_default_quotas: bool = False) -> None:
        if has_default_quotas:
            super().__init__("--rollups", ROLLUPS.format(quota=""), *options)
        else:
            rollups = ROLLUPS.format(quota=f":state_quota={SMALL_QUOTA}")
            super().__init__("--rollups", rollups, "--param", f"system_state_quota={SMALL_QUOTA}", *options)
        self.max_price = max_price
        """The highest price that the attacker accepts."""
        self.attacker = self.keys["faucet"]
        self.user = self.keys["bob"]
        self.share = self.genesis.parameters.max_pending_items_per_rollup * 3 // 4
        """The number of bundles that may wait on one rollup for the same partner."""
        self.names: Iterator[bytes] = (number.to_bytes(32) for number in count(1))

    def attack(self, *legs: Leg, **changes: object) -> SignedBundle:
        """Return a bundle that the attacker pays for, at up to its highest price."""
        return self.bundle(self.attacker, *legs, nonce_key=0, max_price=self.max_price, **changes)

    def attack_chain(self, **changes: Any) -> Transaction:
        """Return a transaction of the attacker on evm-a, at up to its highest price."""
        if self.max_price != ANY_PRICE:
            changes |= {"max_fee_per_gas": self.max_price * GWEI, "max_priority_fee_per_gas": 0}
        return self.transaction(EVM_A, ATTACKER, **changes)

    def get_multiple(self, namespace: int, resource: Resource) -> float:
        """Return a price as a multiple of the lowest one."""
        return self.engine.state.meters.get_price(namespace, resource) / MIN_PRICE

    def get_funds(self) -> int:
        """Return the attacker's fee units, including its deposits, plus its gwei."""
        held = sum(
            item.deposit
            for item in self.engine.state.latest.pending
            if item.bundle and item.bundle.payer == self.attacker.public_key
        )
        ether = read_account(self.engine.state.latest.get_state(EVM_A), ATTACKER).balance
        return self.engine.state.system.get_fee_balance(self.attacker.public_key) + held + ether // 10**9

    def pay(self, rollup: int, to: bytes = b"", *, no_verdict: bool = False) -> SignedBundle:
        """Return the user's transfer of one gold, by default to the attacker."""
        leg = make_leg(rollup, self.user, "transfer", "gold", to or self.attacker.public_key, 1)
        return self.bundle(self.user, leg, no_verdict=no_verdict)

    def encrypted(self, payer: Ed25519Signer, gas: int) -> Leg:
        """Return the leg of an encrypted bundle that declares this gas and cannot be decrypted."""
        return Leg(0, payer.public_key, (), (Operation("decrypt", (gas,)),), None, (b"junk",))

    def plain(self, payer: Ed25519Signer, rollup: int, sender: bytes, gas: int) -> Leg:
        """Return a leg that wraps one plain transaction with this gas limit."""
        return make_plain_leg(rollup, [sign(self.transaction(rollup, sender, gas=gas))], payer.public_key)

    def hold(self, payer: Ed25519Signer, key: str) -> tuple[Leg, Leg]:
        """Return the legs of a bundle that holds a key on alpha until the attested rollup gives its verdict."""
        holding = make_leg(ALPHA, payer, "read", key, access=((key, AccessMode.WRITE),))
        waiting = Leg(ATTESTED, payer.public_key, (), (), ())
        return holding, waiting

    def refuse(self, min_age_ms: int) -> Items:
        """Return the verdicts with which the attacker's executor ends its bundles of this age."""
        state = self.engine.state
        old = {item.id for item in state.latest.pending if state.time_ms - item.time_ms >= min_age_ms}
        return [self.refuse_one(bundle) for bundle in self.list_waiting() if bundle.id in old]

    def refuse_due(self) -> Items:
        """Return the verdicts that end bundles just before they would time out."""
        return [self.refuse_one(bundle) for bundle in self.list_waiting() if self._is_due(bundle)]

    def list_waiting(self) -> list[Bundle]:
        """Return the bundles that wait for a verdict, oldest first."""
        bundles = [item.bundle for item in self.engine.state.latest.pending if item.bundle]
        return [bundle for bundle in bundles if bundle.needs_verdict(self.genesis.item_rules.external_rollups)]

    def count_missing(self, goal: int) -> int:
        """Return how many bundles the attacker sends to keep `goal` waiting. At a raised price, it tries only one."""
        own = [bundle for bundle in self.list_waiting() if bundle.payer == self.attacker.public_key]
        missing = goal - sum(not self._is_due(bundle) for bundle in own)
        return min(missing, 1) if self.engine.state.describe_prices() else missing

    def _is_due(self, bundle: Bundle) -> bool:
        deadline = self.engine.state.get_deadline(bundle.id)
        return deadline is not None and deadline <= self.engine.state.height + 1

    def refuse_one(self, bundle: Bundle) -> bytes:
        """Return the certificate of a NO on a bundle that has no ancestor on the attested rollup."""
        verdict = BundleVerdict(ATTESTED, bundle.id, Verdict.NO, "REVERT@legs[1]", (), compute_assumption((), ()))
        return self.certify(verdict)


def burn_gas(net: Network) -> Items:
    """Use up the gas of an embedded EVM rollup with an invalid opcode."""
    return [net.attack_chain(gas=3_333_000, to=b"", data=b"\xfe"), net.transaction(EVM_A, HONEST)]


def declare_mixed_gas(net: Network) -> Items:
    """Declare gas on an embedded EVM rollup in a mixed bundle whose sender has no ether."""
    parts = Leg(ALPHA, net.attacker.public_key, (), (), ()), net.transaction(EVM_A, PENNILESS, gas=8_000_000)
    return [net.wrap(net.attacker, *parts, max_price=net.max_price), net.transaction(EVM_A, HONEST)]


def declare_external_gas(net: Network) -> Items:
    """Declare gas on an external EVM rollup for a sender without ether."""
    attacks = [
        net.attack(net.plain(net.attacker, EXTERNAL_EVM, PENNILESS, 7_400_000), no_verdict=True) for _ in range(2)
    ]
    return [*attacks, net.bundle(net.user, net.plain(net.user, EXTERNAL_EVM, HONEST, 21_000), no_verdict=True)]


def declare_optimistic_gas(net: Network) -> Items:
    """Declare gas on an optimistic EVM rollup for a sender without ether."""
    attack = net.attack(net.plain(net.attacker, OPTIMISTIC_EVM, PENNILESS, 8_000_000), no_verdict=True)
    return [attack, net.bundle(net.user, net.plain(net.user, OPTIMISTIC_EVM, HONEST, 21_000), no_verdict=True)]


def declare_encrypted_gas(net: Network) -> Items:
    """Declare gas in an encrypted bundle that cannot be decrypted."""
    return [net.attack(net.encrypted(net.attacker, 3_200_000)), net.bundle(net.user, net.encrypted(net.user, 1 << 17))]


def fill_decryptions(net: Network) -> Items:
    """Use up a block's decryptions with bundles that cannot be decrypted."""
    attacks = [net.attack(net.encrypted(net.attacker, 0)) for _ in range(48)]
    return [*attacks, net.bundle(net.user, net.encrypted(net.user, 0))]


def send_void_escapes(net: Network) -> Items:
    """Send escapes with many unknown operations to an optimistic rollup."""
    leg = Leg(OPTIMISTIC, net.attacker.public_key, (), (Operation("x", ()),) * 64, None)
    return [*(net.attack(leg, leg, leg, no_verdict=True) for _ in range(3)), net.pay(OPTIMISTIC, no_verdict=True)]


def send_to_validity_rollup(net: Network) -> Items:
    """Send a validity rollup many transfers that it has to prove."""
    leg = make_leg(ALPHA, net.attacker, "send", VALIDITY, "gold", net.attacker.public_key, 1)
    exit_leg = make_leg(VALIDITY, net.user, "send", ALPHA, "gold", net.user.public_key, 1)
    return [*(net.attack(leg) for _ in range(8)), net.bundle(net.user, exit_leg, no_verdict=True)]


def grow_rollup(net: Network) -> Items:
    """Write large values under new keys of an embedded rollup."""
    writes = tuple(Operation("set", (f"kv/{next(net.names).hex()}", bytes(1_000))) for _ in range(32))
    return [net.attack(Leg(ALPHA, net.attacker.public_key, (), writes, None)), net.pay(ALPHA, next(net.names))]


def grow_by_deliveries(net: Network) -> Items:
    """Create accounts on one rollup through transfers from another."""
    legs = []
    for _ in range(4):
        sends = tuple(Operation("send", (ALPHA, "gold", next(net.names), 1)) for _ in range(64))
        legs.append(Leg(BETA, net.attacker.public_key, (), sends, None))
    return [net.attack(*legs), net.pay(ALPHA, next(net.names))]


def grow_system(net: Network) -> Items:
    """Create fee accounts in the system state."""
    attacks = [net.attack(make_leg(0, net.attacker, "pay", next(net.names), 1)) for _ in range(100)]
    return [*attacks, net.bundle(net.user, make_leg(0, net.user, "pay", next(net.names), 1))]


def grow_called_chain(net: Network) -> Items:
    """Write slots through cross-chain calls, which stay below the target of gas and pay only on the calling chain."""
    words = net.genesis.get_rollup(EVM_B).chain_id, int.from_bytes(CREATE2_DEPLOYER), 96, 32 + len(FILL)
    arguments = b"".join(word.to_bytes(32) for word in words) + next(net.names) + FILL.ljust(32, b"\0")
    data = keccak(b"call(uint256,address,bytes)")[:4] + arguments
    attack = net.attack_chain(gas=1_600_000, to=CALLS_ADDRESS, data=data)
    return [attack, net.transaction(EVM_B, HONEST, to=next(net.names)[-10:] * 2, value=1)]


def fill_slots(net: Network) -> Items:
    """Keep almost as many bundles waiting on alpha as one partner may have."""
    verdicts = net.refuse_due()
    free = net.share - 2 - len(net.engine.state.latest.pending) + len(verdicts)
    attacks = [net.attack(*net.hold(net.attacker, f"kv/{next(net.names).hex()}")) for _ in range(free)]
    return [*verdicts, *attacks, net.pay(ALPHA)]


def hold_key(net: Network) -> Items:
    """Keep the user's balance held by a bundle that waits for a verdict."""
    key = make_balance_key("gold", net.user.public_key)
    verdicts = net.refuse_due()
    is_free = bool(verdicts) or not net.engine.state.latest.pending
    leg = Leg(ALPHA, net.attacker.public_key, (), (), ((key, AccessMode.WRITE),))
    attacks = [net.attack(leg, net.hold(net.attacker, key)[1])] if is_free else []
    return [*verdicts, *attacks, net.pay(ALPHA)]


def restart_uploads(net: Network) -> Items:
    """Send the first part of a large upload again and again."""

    def make_part(payer: Ed25519Signer) -> Leg:
        return Leg(0, payer.public_key, (), (Operation("upload", (640 << 10, 0)),), None, (bytes(60 << 10),))

    # The meter counts less and less while the price stops the window clock (W11), so the attacker has to send more.
    parts = 9 * (ESCALATION_MS + read_window_clock(net.engine.state.system.get).stopped_ms) // ESCALATION_MS
    return [*(net.attack(make_part(net.attacker)) for _ in range(parts)), net.bundle(net.user, make_part(net.user))]


def fill_share_of_partner(net: Network) -> Items:
    """Keep all the bundles that one partner may have waiting until just before they time out."""

    def make_legs(payer: Ed25519Signer) -> tuple[Leg, Leg]:
        return net.hold(payer, f"kv/{next(net.names).hex()}")

    verdicts = net.refuse_due()
    attacks = [net.attack(*make_legs(net.attacker)) for _ in range(net.count_missing(net.share))]
    return [*verdicts, *attacks, net.bundle(net.user, *make_legs(net.user))]


def fill_room_for_mixed_bundles(net: Network) -> Items:
    """Keep a burst of gas waiting on an embedded EVM rollup. At a high gas rate, that stays below the target."""

    def wrap(payer: Ed25519Signer, gas: int, **changes: Any) -> SignedBundle:
        slow = Leg(ATTESTED, payer.public_key, (), (), ())
        return net.wrap(payer, slow, net.transaction(EVM_A, PENNILESS, gas=gas), **changes)

    attacks = [wrap(net.attacker, 2_100_000, max_price=net.max_price) for _ in range(net.count_missing(8))]
    return [*net.refuse_due(), *attacks, wrap(net.user, 100_000)]


def fill_room_for_sends(net: Network) -> Items:
    """Keep all the sends waiting that two rollups allow between them."""

    def make_legs(payer: Ed25519Signer, count: int) -> tuple[Leg, Leg]:
        # The sends cannot run without the verdict, so they need no funds and declare no keys to pay for.
        amounts: list[Argument] = [OutputReference(0, "amount"), *[1] * (count - 1)]
        sends = tuple(Operation("send", (BETA, "gold", payer.public_key, amount)) for amount in amounts)
        return Leg(ATTESTED, payer.public_key, (), (), ()), Leg(ALPHA, payer.public_key, (), sends, ())

    attacks = [net.attack(*make_legs(net.attacker, 64)) for _ in range(net.count_missing(12))]
    return [*net.refuse_due(), *attacks, net.bundle(net.user, *make_legs(net.user, 1))]


def hold_keys_in_turn(net: Network) -> Items:
    """Have many slow bundles admitted at once, and then let one after the other block an item."""
    waiting = net.list_waiting()
    if waiting:
        attacks = [net.attack(waiting[0].legs[0])]
    else:
        attacks = [net.attack(*net.hold(net.attacker, f"kv/{number}")) for number in range(24)]
    return [*attacks, *net.refuse_due(), net.pay(ALPHA)]
