"""Prices on a network from `init` are fair in both directions (A54).

Honest heavy use pays the lowest price. An attacker who accepts only the lowest price can neither raise a price far nor
keep a resource to itself. `test_prices.py` has the attackers who pay any price.
"""

from collections.abc import Callable, Iterator
from typing import NamedTuple

import pytest

from sequencer.protocol.chain.directory import RollupRequest
from sequencer.protocol.codec import encode
from sequencer.protocol.crypto.signatures import Ed25519Signer
from sequencer.protocol.ethereum.state import read_account
from sequencer.protocol.items.bundle import AccessMode, Leg, Operation, OutputReference
from sequencer.protocol.pricing import MIN_PRICE, Resource
from sequencer.protocol.primitives import SYSTEM_NAMESPACE
from tests.support import price_attacks as attacks
from tests.support.init_network import ATTACKER, GWEI, HONEST, PENNILESS, InitNetwork, make_leg
from tests.support.price_attacks import (
    ALPHA,
    BETA,
    EVM_A,
    EVM_B,
    EXTERNAL_EVM,
    FEW_SLOTS,
    FILL,
    OPTIMISTIC,
    OPTIMISTIC_EVM,
    SMALL_QUOTA,
    VALIDITY,
    Items,
    Network,
)
from tests.support.tools import needs_engine

pytestmark = needs_engine

TICK_MS = 500
ADMITTED = {"COMMIT", "PENDING", "WRONG_RECIPIENTS"}
"""The junk in the tests' encrypted bundles is admitted and metered like any ciphertext."""


def write_slots(count: int) -> bytes:
    """Return initcode that writes this many new slots, for about 22,500 gas each."""
    return bytes.fromhex(f"61{count:04x} 5b 5f1981 55 600190 03 80 600357")


# Each honest user yields one block per tick. Those of gas use 90 % of the target, which is 1,666,667 gas per second on
# the embedded chains, 7,500,000 on the attested one and 2,000,000 on the secured rollups.


def launch_on_embedded_chain(net: Network) -> Iterator[Items]:
    yield [net.transaction(EVM_A, HONEST, to=b"", data=write_slots(600), gas=13_500_000)]
    for _ in range(60):
        yield [net.transaction(EVM_A, HONEST, to=b"", data=write_slots(31), gas=800_000)]


def keep_external_chain_busy(net: Network) -> Iterator[Items]:
    for _ in range(60):
        yield [net.bundle(net.user, net.plain(net.user, EXTERNAL_EVM, HONEST, 3_375_000), no_verdict=True)]


def keep_optimistic_chain_busy(net: Network) -> Iterator[Items]:
    for _ in range(60):
        yield [net.bundle(net.user, net.plain(net.user, OPTIMISTIC_EVM, HONEST, 740_000), no_verdict=True)]


def send_encrypted_swaps(net: Network) -> Iterator[Items]:
    for _ in range(60):
        yield [net.bundle(net.user, net.encrypted(net.user, 250_000)) for _ in range(3)]


def bid_in_sealed_auction(net: Network) -> Iterator[Items]:
    for _ in range(32):
        yield [net.bundle(net.user, net.encrypted(net.user, 0)) for _ in range(64)]


def airdrop_tokens(net: Network) -> Iterator[Items]:
    for _ in range(12):
        legs = []
        for _ in range(16):
            transfers = tuple(Operation("transfer", ("gold", next(net.names), 1)) for _ in range(64))
            legs.append(Leg(ALPHA, net.user.public_key, (), transfers, None))
        yield [net.bundle(net.user, leg) for leg in legs]


def onboard_accounts(net: Network) -> Iterator[Items]:
    for _ in range(11):
        legs = [make_leg(SYSTEM_NAMESPACE, net.user, "pay", next(net.names), 1) for _ in range(1_000)]
        yield [net.bundle(net.user, leg) for leg in legs]


def burst_of_waiting_bundles(net: Network) -> Iterator[Items]:
    """Half of the slots are taken for twenty seconds, while the executors of one partner restart."""
    keys = range(net.genesis.parameters.max_pending_items_per_rollup // 2)
    yield [net.bundle(net.user, *net.hold(net.user, f"kv/{key}")) for key in keys]
    for _ in range(40):
        yield []


def contend_behind_slow_executors(net: Network) -> Iterator[Items]:
    """For twenty seconds, a popular key is always held by a bundle whose verdict takes five seconds."""
    legs = net.hold(net.user, "kv/pool")
    for _ in range(4):
        yield [*net.refuse(0), net.bundle(net.user, *legs), net.bundle(net.user, legs[0])]
        for _ in range(9):
            yield []
    yield net.refuse(0)


def upload_large_challenges(net: Network) -> Iterator[Items]:
    """Six watchers upload 600 KiB each within five seconds."""
    watchers = [Ed25519Signer(next(net.names)) for _ in range(6)]
    payments = [make_leg(SYSTEM_NAMESPACE, net.user, "pay", key.public_key, 200_000_000) for key in watchers]
    yield [net.bundle(net.user, leg) for leg in payments]
    part = bytes(60 << 10)
    for number in range(10):
        upload = Operation("upload", (640 << 10, number * len(part)))
        yield [net.bundle(key, Leg(SYSTEM_NAMESPACE, key.public_key, (), (upload,), None, (part,))) for key in watchers]


class HeavyUser(NamedTuple):
    namespace: int
    resource: Resource
    make_blocks: Callable[[Network], Iterator[Items]]


class Attack(NamedTuple):
    namespace: int
    resource: Resource
    make_items: Callable[[Network], Items]
    block_ms: int = 1_000
    init_options: tuple[str, ...] = ()


HEAVY_USERS = (
    HeavyUser(EVM_A, Resource.GAS, launch_on_embedded_chain),
    HeavyUser(EXTERNAL_EVM, Resource.GAS, keep_external_chain_busy),
    HeavyUser(OPTIMISTIC_EVM, Resource.GAS, keep_optimistic_chain_busy),
    HeavyUser(ALPHA, Resource.STATE, airdrop_tokens),
    HeavyUser(ALPHA, Resource.SLOTS, burst_of_waiting_bundles),
    HeavyUser(ALPHA, Resource.KEYS, contend_behind_slow_executors),
    HeavyUser(SYSTEM_NAMESPACE, Resource.GAS, send_encrypted_swaps),
    HeavyUser(SYSTEM_NAMESPACE, Resource.STATE, onboard_accounts),
    HeavyUser(SYSTEM_NAMESPACE, Resource.DECRYPTIONS, bid_in_sealed_auction),
    HeavyUser(SYSTEM_NAMESPACE, Resource.UPLOADS, upload_large_challenges),
)
ATTACKS = (
    Attack(EVM_A, Resource.GAS, attacks.burn_gas),
    Attack(EVM_A, Resource.GAS, attacks.declare_mixed_gas),
    Attack(EXTERNAL_EVM, Resource.GAS, attacks.declare_external_gas),
    Attack(OPTIMISTIC_EVM, Resource.GAS, attacks.declare_optimistic_gas),
    Attack(OPTIMISTIC, Resource.GAS, attacks.send_void_escapes),
    Attack(VALIDITY, Resource.GAS, attacks.send_to_validity_rollup, block_ms=2_000),
    Attack(ALPHA, Resource.STATE, attacks.grow_rollup, block_ms=20_000),
    Attack(ALPHA, Resource.STATE, attacks.grow_by_deliveries, block_ms=20_000),
    Attack(EVM_B, Resource.STATE, attacks.grow_called_chain, block_ms=10_000),
    Attack(ALPHA, Resource.SLOTS, attacks.fill_share_of_partner, block_ms=TICK_MS, init_options=FEW_SLOTS),
    Attack(
        EVM_A,
        Resource.SLOTS,
        attacks.fill_room_for_mixed_bundles,
        block_ms=TICK_MS,
        init_options=("--param", "evm_gas_per_second=10000000"),
    ),
    Attack(ALPHA, Resource.SLOTS, attacks.fill_room_for_sends, block_ms=TICK_MS),
    Attack(ALPHA, Resource.KEYS, attacks.hold_keys_in_turn, block_ms=TICK_MS),
    Attack(SYSTEM_NAMESPACE, Resource.GAS, attacks.declare_encrypted_gas),
    Attack(SYSTEM_NAMESPACE, Resource.STATE, attacks.grow_system, block_ms=5_000),
    Attack(SYSTEM_NAMESPACE, Resource.DECRYPTIONS, attacks.fill_decryptions, block_ms=TICK_MS),
    Attack(SYSTEM_NAMESPACE, Resource.UPLOADS, attacks.restart_uploads),
)


def test_every_meter_has_a_heavy_user_and_an_attacker_at_the_lowest_price() -> None:
    rules = Network().engine.state.meters.rules
    meters = {(namespace == SYSTEM_NAMESPACE, resource) for namespace in rules for resource in rules[namespace].prices}
    assert {resource for _, resource in meters} == set(Resource)
    assert {(user.namespace == SYSTEM_NAMESPACE, user.resource) for user in HEAVY_USERS} == meters
    assert {(attack.namespace == SYSTEM_NAMESPACE, attack.resource) for attack in ATTACKS} == meters


@pytest.mark.release
@pytest.mark.parametrize("user", HEAVY_USERS, ids=lambda user: user.make_blocks.__name__)
def test_A54_honest_heavy_use_pays_the_lowest_price(user: HeavyUser) -> None:
    net = Network(has_default_quotas=True)
    for items in user.make_blocks(net):
        assert set(net.run(*items, step_ms=TICK_MS)) <= ADMITTED
        assert net.engine.state.describe_prices() == {}
    assert net.engine.state.system.get(f"meter/{user.namespace}/{user.resource}")


@pytest.mark.release
@pytest.mark.parametrize("attack", ATTACKS, ids=lambda attack: attack.make_items.__name__)
def test_A54_attacker_at_the_lowest_price_neither_doubles_it_nor_shuts_out_a_user(attack: Attack) -> None:
    """The attacker uses up the tolerance, and then takes the resource again whenever its price has come back."""
    net = Network(*attack.init_options, max_price=1)
    while net.get_multiple(attack.namespace, attack.resource) == 1:
        assert net.engine.state.height < 200, "the meter does not notice the attack"
        net.run(*attack.make_items(net), step_ms=attack.block_ms)
    served = []
    for _ in range(60):
        served.append(net.run(*attack.make_items(net), step_ms=attack.block_ms)[-1] in ADMITTED)
        assert net.get_multiple(attack.namespace, attack.resource) < 2
    assert sum(served) >= len(served) / 4


@pytest.mark.release
def test_A54_holders_that_are_released_one_by_one_do_not_double_the_price_of_keys() -> None:
    """A bundle without a bystander waits longest, and gets one only in its last block, so that its hold counts."""
    net = Network(max_price=1)
    multiples = []
    for tick in range(220):
        items = net.refuse_due()
        waiting = net.list_waiting()
        if waiting and ((tick >= 36 and tick % 8 == 4) or len(items) == len(waiting)):
            oldest = waiting[0]
            items = [net.attack(oldest.legs[0]), *(items or [net.refuse_one(oldest)])]
        net.run(*items, net.attack(*net.hold(net.attacker, f"kv/{tick}")), step_ms=500)
        multiples.append(net.get_multiple(ALPHA, Resource.KEYS))
    assert 1.5 < max(multiples) < 2


@pytest.mark.release
def test_A54_two_rollups_that_hold_a_full_table_in_turn_do_not_double_the_price_of_slots() -> None:
    """A first table uses up the tolerance, and the second one then waits for as long as any can."""
    net = Network(*attacks.FEW_SLOTS, max_price=1)

    def fill_table(key: str, *second_holder: Leg) -> attacks.Items:
        held, waiting = net.hold(net.attacker, key)
        holders = [net.attack(held, waiting)]
        if second_holder:
            holders.append(net.attack(*second_holder))
        return [*holders, *(net.attack(held) for _ in range(254))]

    net.run(*fill_table("kv/first"), step_ms=500)
    for _ in range(27):
        net.run(step_ms=500)
    # The second rollup owes its verdict only once the first has released the key, because it needs that key's value.
    adds = make_leg(ALPHA, net.attacker, "add", "kv/second", 1, access=(("kv/second", AccessMode.WRITE),))
    takes_sum = make_leg(attacks.OPTIMISTIC, net.attacker, "set", "kv/a", OutputReference(0, "value"))
    net.run(*net.refuse(0), *fill_table("kv/second", adds, takes_sum), step_ms=500)
    multiples = []
    while net.list_waiting():
        net.run(step_ms=500)
        multiples.append(net.get_multiple(ALPHA, Resource.SLOTS))
    assert 1.5 < max(multiples) < 2


@pytest.mark.parametrize("chains", [2, 32])
def test_A54_largest_transactions_at_the_lowest_base_fee_do_not_double_it(chains: int) -> None:
    """`init` divides the gas per second among its chains, but each of them accepts the largest transaction."""
    net = InitNetwork("--rollups", ",".join(f"chain{number}:evm" for number in range(chains)))
    base_fees = []
    for _ in range(40):
        first = net.transaction(1, HONEST, to=b"", data=b"\xfe", gas=16_000_000, max_fee_per_gas=GWEI)
        second = net.transaction(1, ATTACKER, to=b"", data=b"\xfe", gas=1 << 24, max_fee_per_gas=GWEI)
        net.run(first, second, step_ms=500 * chains)
        base_fees.append(net.engine.admission.get_base_fee(1))
    assert GWEI < max(base_fees) < 2 * GWEI


def test_A54_sends_count_before_their_delivery_and_only_new_balances_count_after_it() -> None:
    net = Network(max_price=1)
    tolerance = net.engine.state.meters.rules[ALPHA].prices[Resource.STATE].tolerance
    for _ in range(tolerance // 35_200):  # Each bundle adds that many bytes.
        assert net.run(attacks.grow_rollup(net)[0]) == ["COMMIT"]
    sends = Leg(
        BETA, net.attacker.public_key, (), (Operation("send", (ALPHA, "gold", net.user.public_key, 1)),) * 64, None
    )
    assert net.run(net.attack(*[sends] * 5), net.attack(sends)) == ["COMMIT", "UNDERPRICED"]
    assert net.engine.state.describe_prices() == {}


def test_A54_five_percent_of_a_default_quota_have_the_lowest_price() -> None:
    net = InitNetwork()
    for namespace, quota in net.genesis.state_quotas.items():
        assert net.engine.state.meters.rules[namespace].prices[Resource.STATE].compute_price(quota // 20) == MIN_PRICE


@pytest.mark.release
def test_A54_ten_new_slots_per_second_leave_a_call_group_at_the_lowest_base_fee() -> None:
    net = Network(has_default_quotas=True)
    for _ in range(90):
        transaction = net.transaction(EVM_A, HONEST, to=b"", data=write_slots(600), gas=13_500_000)
        assert net.run(transaction, step_ms=60_000) == ["COMMIT"]
        assert net.engine.admission.get_base_fee(EVM_A) == net.engine.admission.get_base_fee(EVM_B) == GWEI


def register_chain(net: InitNetwork, call_group: int) -> int:
    """Start a chain with a small quota and its own ether, and return its id."""
    owner = net.keys["alice"]
    request = RollupRequest("own", "evm", state_quota=SMALL_QUOTA, funded_address=PENNILESS, call_group=call_group)
    registration = net.bundle(owner, make_leg(SYSTEM_NAMESPACE, owner, "register", encode(request)))
    assert net.run(registration, closes=True) == ["COMMIT"]
    return net.genesis.rollups[-1].id


@pytest.mark.parametrize("call_group", [0, 1])
def test_A53_registered_chain_has_paid_for_its_ether_if_it_joins_a_call_group(call_group: int) -> None:
    net = InitNetwork("--open-call-group=1")
    owner = net.keys["alice"].public_key
    funds = net.engine.state.system.get_fee_balance(owner)
    chain = register_chain(net, call_group)
    gwei = read_account(net.engine.state.latest.get_state(chain), PENNILESS).balance // GWEI
    assert (gwei <= funds - net.engine.state.system.get_fee_balance(owner)) == bool(call_group)


def test_A54_registered_chain_with_a_small_quota_does_not_raise_the_base_fee_of_its_call_group() -> None:
    net = InitNetwork("--open-call-group=1")
    members = [rollup.id for rollup in net.genesis.rollups if rollup.call_group == 1]
    chain = register_chain(net, call_group=1)
    for _ in range(16):  # This writes an eighth of its quota.
        transaction = net.transaction(chain, PENNILESS, to=b"", data=FILL, gas=16_000_000)
        assert net.run(transaction, step_ms=5_000) == ["COMMIT"]
    assert {net.engine.admission.get_base_fee(member) for member in members} == {GWEI}
