"""Nobody can keep a resource of a network from `init` to themselves at a flat price (A54).

Each attacker uses one resource at about twice its target or more, at any price. Its funds end the attack long before
ten minutes have passed, so each test stops once the cost is a hundred times that of the first minute.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import count
from typing import TypeAlias

import pytest

from sequencer.api.contracts import CREATE2_DEPLOYER
from sequencer.protocol.crypto.signatures import Ed25519Signer
from sequencer.protocol.ethereum.cross_chain import CALLS_ADDRESS
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.state import read_account
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.protocol.items.assets import make_balance_key
from sequencer.protocol.items.attestation import Verdict, VerdictAttestation, compute_assumption
from sequencer.protocol.items.bundle import ANY_PRICE, AccessMode, Leg, Operation
from sequencer.protocol.items.item import SignedBundle
from sequencer.protocol.items.wrapper import make_plain_leg
from sequencer.protocol.pricing import Resource
from tests.support.init_network import ATTACKER, HONEST, PENNILESS, InitNetwork, make_leg, sign
from tests.support.tools import needs_engine

pytestmark = needs_engine

ALPHA, BETA, EVM_A, EVM_B, ATTESTED, EXTERNAL_EVM, OPTIMISTIC, OPTIMISTIC_EVM, VALIDITY = range(1, 10)
ROLLUPS = (
    "alpha,beta,evm-a:evm,evm-b:evm,attested:transfer:executors=1,external:evm:executors=1,"
    "optimistic:transfer:executors=1:security=optimistic,opt-evm:evm:executors=1:security=optimistic,"
    "validity:transfer:executors=1:security=validity"
)
FILL = bytes.fromhex("5b5f195a556175305a115f57")
"""Initcode that writes new slots until little gas is left."""
Items: TypeAlias = list[SignedBundle | Transaction | bytes]


class Network(InitNetwork):
    """The attacker has the richest account, and the user an ordinary one."""

    def __init__(self) -> None:
        super().__init__("--rollups", ROLLUPS)
        self.attacker, self.user = self.keys["faucet"], self.keys["bob"]
        self.names: Iterator[bytes] = (number.to_bytes(32) for number in count(1))

    def attack(self, *legs: Leg, **changes: object) -> SignedBundle:
        return self.bundle(self.attacker, *legs, nonce_key=0, max_price=ANY_PRICE, **changes)

    def get_funds(self) -> int:
        """Return the attacker's fee units, including its deposits, plus its gwei."""
        held = sum(
            each.deposit
            for each in self.engine.pending
            if each.bundle and each.bundle.payer == self.attacker.public_key
        )
        ether = read_account(self.engine.get_state(EVM_A), ATTACKER).balance
        return self.engine.get_fee_balance(self.attacker.public_key) + held + ether // 10**9

    def pay(self, rollup: int, to: bytes = b"") -> SignedBundle:
        return self.bundle(
            self.user, make_leg(rollup, self.user, "transfer", "gold", to or self.attacker.public_key, 1)
        )

    def encrypted(self, payer: Ed25519Signer, gas: int) -> Leg:
        return Leg(0, payer.public_key, (), (Operation("decrypt", (gas,)),), None, (b"junk",))

    def plain(self, payer: Ed25519Signer, rollup: int, sender: bytes, gas: int) -> Leg:
        return make_plain_leg(rollup, [sign(self.transaction(rollup, sender, gas=gas))], payer.public_key)

    def hold(self, payer: Ed25519Signer, key: str) -> tuple[Leg, Leg]:
        return make_leg(ALPHA, payer, "read", key, access=((key, AccessMode.WRITE),)), Leg(
            ATTESTED, payer.public_key, (), (), ()
        )

    def refuse(self, min_age_ms: int) -> Items:
        """Return the verdicts with which the attacker's executor ends its bundles of this age."""
        old = (each.bundle for each in self.engine.pending if self.engine.time_ms - each.time_ms >= min_age_ms)
        verdict = Verdict.NO, "REVERT@legs[1]", (), compute_assumption((), ())
        return [
            self.certify(VerdictAttestation(ATTESTED, each.id, *verdict)) for each in old if each and each.decide_within
        ]


def burn_gas(net: Network) -> Items:
    return [net.transaction(EVM_A, ATTACKER, gas=3_333_000, to=b"", data=b"\xfe"), net.transaction(EVM_A, HONEST)]


def declare_mixed_gas(net: Network) -> Items:
    parts = Leg(ALPHA, net.attacker.public_key, (), (), ()), net.transaction(EVM_A, PENNILESS, gas=8_000_000)
    return [net.wrap(net.attacker, *parts, max_price=ANY_PRICE), net.transaction(EVM_A, HONEST)]


def declare_external_gas(net: Network) -> Items:
    attacks = [net.attack(net.plain(net.attacker, EXTERNAL_EVM, PENNILESS, 7_400_000)) for _ in range(2)]
    return [*attacks, net.bundle(net.user, net.plain(net.user, EXTERNAL_EVM, HONEST, 21_000))]


def declare_optimistic_gas(net: Network) -> Items:
    attack = net.attack(net.plain(net.attacker, OPTIMISTIC_EVM, PENNILESS, 8_000_000))
    return [attack, net.bundle(net.user, net.plain(net.user, OPTIMISTIC_EVM, HONEST, 21_000))]


def declare_encrypted_gas(net: Network) -> Items:
    return [net.attack(net.encrypted(net.attacker, 3_200_000)), net.bundle(net.user, net.encrypted(net.user, 1 << 17))]


def fill_decryptions(net: Network) -> Items:
    attacks = [net.attack(net.encrypted(net.attacker, 0)) for _ in range(32)]
    return [*attacks, net.bundle(net.user, net.encrypted(net.user, 0))]


def send_void_escapes(net: Network) -> Items:
    leg = Leg(OPTIMISTIC, net.attacker.public_key, (), (Operation("x", ()),) * 64, None)
    return [*(net.attack(leg, leg, leg) for _ in range(3)), net.pay(OPTIMISTIC)]


def send_to_validity_rollup(net: Network) -> Items:
    leg = make_leg(ALPHA, net.attacker, "send", VALIDITY, "gold", net.attacker.public_key, 1)
    exit_leg = make_leg(VALIDITY, net.user, "send", ALPHA, "gold", net.user.public_key, 1)
    return [*(net.attack(leg) for _ in range(8)), net.bundle(net.user, exit_leg)]


def grow_rollup(net: Network) -> Items:
    writes = tuple(Operation("set", (f"kv/{next(net.names).hex()}", bytes(1_000))) for _ in range(32))
    return [net.attack(Leg(ALPHA, net.attacker.public_key, (), writes, None)), net.pay(ALPHA, next(net.names))]


def grow_by_deliveries(net: Network) -> Items:
    sends = (tuple(Operation("send", (ALPHA, "gold", next(net.names), 1)) for _ in range(64)) for _ in range(4))
    legs = (Leg(BETA, net.attacker.public_key, (), each, None) for each in sends)
    return [net.attack(*legs), net.pay(ALPHA, next(net.names))]


def grow_system(net: Network) -> Items:
    attacks = [net.attack(make_leg(0, net.attacker, "pay", next(net.names), 1)) for _ in range(100)]
    return [*attacks, net.bundle(net.user, make_leg(0, net.user, "pay", next(net.names), 1))]


def grow_called_chain(net: Network) -> Items:
    """The attacker stays below the target of gas, and pays only on the calling chain."""
    words = net.genesis.get_rollup(EVM_B).chain_id, int.from_bytes(CREATE2_DEPLOYER), 96, 32 + len(FILL)
    arguments = b"".join(each.to_bytes(32) for each in words) + next(net.names) + FILL.ljust(32, b"\0")
    data = keccak(b"call(uint256,address,bytes)")[:4] + arguments
    attack = net.transaction(EVM_A, ATTACKER, gas=1_600_000, to=CALLS_ADDRESS, data=data)
    return [attack, net.transaction(EVM_B, HONEST, to=next(net.names)[-10:] * 2, value=1)]


def fill_slots(net: Network) -> Items:
    verdicts = net.refuse(20_000)
    free = 190 - len(net.engine.pending) + len(verdicts)
    attacks = [
        net.attack(*net.hold(net.attacker, f"kv/{next(net.names).hex()}"), decide_within=256) for _ in range(free)
    ]
    return [*verdicts, *attacks, net.pay(ALPHA)]


def hold_key(net: Network) -> Items:
    key, verdicts = make_balance_key("gold", net.user.public_key), net.refuse(7_000)
    is_free = bool(verdicts) or not net.engine.pending
    leg = Leg(ALPHA, net.attacker.public_key, (), (), ((key, AccessMode.WRITE),))
    attacks = [net.attack(leg, net.hold(net.attacker, key)[1], decide_within=256)] if is_free else []
    return [*verdicts, *attacks, net.pay(ALPHA)]


def restart_uploads(net: Network) -> Items:
    def make_part(payer: Ed25519Signer) -> Leg:
        return Leg(0, payer.public_key, (), (Operation("upload", (640 << 10, 0)),), None, (bytes(60 << 10),))

    return [*(net.attack(make_part(net.attacker)) for _ in range(9)), net.bundle(net.user, make_part(net.user))]


@pytest.mark.parametrize(
    "make_items",
    [
        *(burn_gas, declare_mixed_gas, declare_external_gas, declare_optimistic_gas, declare_encrypted_gas),
        *(fill_decryptions, send_void_escapes, send_to_validity_rollup, grow_rollup, fill_slots, hold_key),
        *(
            pytest.param(each, marks=pytest.mark.slow)
            for each in (grow_by_deliveries, grow_system, grow_called_chain, restart_uploads)
        ),
    ],
)
@pytest.mark.slow
def test_A54_ten_minutes_of_an_attack_cost_a_hundred_times_the_first_while_a_user_gets_through(
    make_items: Callable[[Network], Items],
) -> None:
    net, costs = Network(), list[int]()
    funds = net.get_funds()
    while len(costs) <= 60 or costs[-1] < 100 * costs[59]:
        assert len(costs) < 600, f"the first minute cost {costs[59]}, and ten minutes {costs[-1]}"
        # The user's item comes last, and the junk of its encrypted bundles is admitted like any ciphertext.
        assert net.run(*make_items(net), step_ms=1_000)[-1] in ("COMMIT", "PENDING", "WRONG_RECIPIENTS"), len(costs)
        costs.append(funds - net.get_funds())
    assert costs[59] > 0
    assert "beta" not in net.engine.describe_prices()
    net.run(step_ms=86_400_000)
    assert net.engine.describe_prices() == {}
    assert net.engine.get_base_fee(EVM_A) == 10**9


def test_A54_filling_a_default_quota_within_30_days_costs_more_than_all_funds() -> None:
    """The excess holds whatever grows faster than the target, so all bytes beyond its limit have the highest price."""
    net = InitNetwork()
    genesis, rules = net.genesis, net.engine.meters.rules
    for namespace, quota in genesis.state_quotas.items():
        if namespace and genesis.get_rollup(namespace).vm == "data":
            continue
        own, encrypted = (rules[each].prices[Resource.STATE] for each in (namespace, 0))
        cheaper = sum(30 * 86_400 * each.target + each.limit_excess(quota) for each in (own, encrypted))
        price = own.compute_price(quota) // 10**9
        assert (quota - cheaper) * price * genesis.parameters.fee_per_state_byte > 2**64


def test_A54_bundle_pays_no_price_above_its_limit_and_learns_which_one_it_is() -> None:
    net = Network()
    for _ in range(30):
        net.run(*declare_optimistic_gas(net), step_ms=1_000)
    cheap = net.bundle(net.user, net.plain(net.user, OPTIMISTIC_EVM, HONEST, 21_000), max_price=1)
    balance, rejection = net.engine.get_fee_balance(net.user.public_key), cheap.check(net.engine, 0, {})
    assert rejection is not None
    assert (rejection.path, "the price of gas on opt-evm is" in rejection.detail) == ("item.body.max_price", True)
    assert (net.run(cheap), net.engine.get_fee_balance(net.user.public_key)) == (["UNDERPRICED"], balance)
