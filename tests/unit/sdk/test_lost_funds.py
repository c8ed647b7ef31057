"""The builder refuses what would put funds where nobody can get them back, or reveal a plaintext for nothing."""

import pytest
from msgspec import structs

from sequencer import sdk
from sequencer.protocol.chain.directory import QUOTA_UNIT
from sequencer.protocol.chain.genesis import Genesis, Plugin
from sequencer.protocol.chain.kinds import MIN_GAS_PER_SECOND, Security
from sequencer.protocol.items.bundle import AccessMode, Bundle
from sequencer.sdk.encryption import check_can_wait, limit_validity
from tests.support.state_keys import make_genesis

ALICE = sdk.Account(bytes(32))
SEAT = (ALICE.address,)
RECOVERY = b"\x11" * 20
HOLDERS = [
    sdk.RollupRequest("new", "transfer", state_quota=QUOTA_UNIT),
    sdk.RollupRequest("new", "amm", SEAT),
    sdk.RollupRequest("new", "bank", SEAT, Plugin("1", has_balances=True)),
    sdk.RollupRequest("new", "evm", state_quota=QUOTA_UNIT),
    sdk.RollupRequest("new", "evm", SEAT, gas_per_second=MIN_GAS_PER_SECOND, security=Security.OPTIMISTIC),
]
OTHERS = [
    sdk.RollupRequest("new", "data"),
    sdk.RollupRequest("new", "key_value", state_quota=QUOTA_UNIT),
    sdk.RollupRequest("new", "counter", SEAT, Plugin("1", has_balances=False)),
    sdk.RollupRequest("new", "client", SEAT, gas_per_second=MIN_GAS_PER_SECOND),
    sdk.RollupRequest("new", "geth", SEAT, gas_per_second=MIN_GAS_PER_SECOND),
]


def is_accepted(genesis: Genesis, request: sdk.RollupRequest) -> bool:
    try:
        sdk.BundleBuilder(genesis).add_rollup(ALICE, request)
    except sdk.LocalError as error:
        return error.check != "rollup.recovery_address"
    return True


@pytest.mark.parametrize("request_", [*HOLDERS, *OTHERS], ids=lambda request: request.supports.name)
def test_registration_needs_a_recovery_address_exactly_if_the_rollup_can_hold_ether(
    request_: sdk.RollupRequest,
) -> None:
    settled = make_genesis(has_l1=True)
    assert is_accepted(make_genesis(has_l1=False), request_)
    assert is_accepted(settled, structs.replace(request_, recovery_address=RECOVERY))
    for address in (b"", bytes(20)):
        assert is_accepted(settled, structs.replace(request_, recovery_address=address)) == (request_ in OTHERS)


@pytest.mark.parametrize("name", ["send", "mint"])
def test_ether_moves_only_to_a_rollup_with_a_recovery_address(name: str) -> None:
    genesis = make_genesis(has_l1=True)
    destination = (genesis.get_rollup_by_name("market").id,) if name == "send" else ()
    ether, gold = (sdk.operation(name, *destination, asset, ALICE.address, 1) for asset in ("eth", "gold"))
    with pytest.raises(sdk.LocalError, match=r"^legs\[0\]\.operations\[1\]: .* has no recovery address"):
        sdk.BundleBuilder(genesis).add_leg("ledger", ALICE, [gold, ether])

    rollups = tuple(structs.replace(rollup, recovery_address=RECOVERY) for rollup in genesis.rollups)
    (leg,) = sdk.BundleBuilder(structs.replace(genesis, rollups=rollups)).add_leg("ledger", ALICE, [ether]).legs
    assert leg.operations == (ether,)


def test_liquidity_goes_into_a_pool_outside_a_devnet_only_as_a_donation() -> None:
    network = make_genesis(has_l1=False)
    devnet = structs.replace(network, is_development=True)
    added, donated = (sdk.operation(f"{verb}_liquidity", "gold", "silver", 1, 1) for verb in ("add", "donate"))
    with pytest.raises(sdk.LocalError, match=r"^legs\[0\]\.operations\[0\]: .*donate_liquidity"):
        sdk.BundleBuilder(network).add_leg("market", ALICE, [added])
    for genesis, operation in ((devnet, added), (devnet, donated), (network, donated)):
        assert sdk.BundleBuilder(genesis).add_leg("market", ALICE, [operation]).legs[0].operations == (added,)


def test_H11_leg_with_unknown_keys_is_encrypted_only_with_its_access_set_or_with_no_wait() -> None:
    genesis = make_genesis(has_l1=False)

    def build(*, is_declared: bool = False, no_wait: bool = False) -> Bundle:
        access = (("orders", AccessMode.WRITE),) if is_declared else None
        builder = sdk.BundleBuilder(genesis).add_leg("custom", ALICE, [sdk.operation("order")], access=access)
        return builder.build(ALICE, 0, 0, no_wait=no_wait)

    with pytest.raises(sdk.LocalError, match=r"keys of legs\[0\]"):
        check_can_wait(build(), genesis)
    check_can_wait(build(is_declared=True), genesis)
    check_can_wait(build(no_wait=True), genesis)


@pytest.mark.parametrize(("offset_ms", "seconds"), [(60_999, 60), (60_998, 59), (900_000, 600)])
def test_H11_encrypted_bundle_expires_before_a_time_window_of_its_plaintext_ends(offset_ms: int, seconds: int) -> None:
    now = 1_800_000_000
    window = sdk.TimeWindow(0, 1_000 * now + offset_ms)
    builder = sdk.BundleBuilder(make_genesis(has_l1=False)).add_leg("notes", ALICE, [], [window])
    assert limit_validity(builder.build(ALICE, 0, 0, valid_until=now + 600)).valid_until == now + seconds
