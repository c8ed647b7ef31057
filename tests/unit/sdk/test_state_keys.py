"""The builder converts a key to its stored spelling, and refuses one that would always read as zero."""

import re
from collections.abc import Callable

import pytest

from sequencer import sdk
from sequencer.protocol.items.bundle import AccessMode, Leg
from sequencer.sdk.state_keys import KeyResolver
from sequencer.vm.builtin.tracing import trace_access
from sequencer.vm.registry import BUILTIN_VMS
from tests.support.state_keys import ACCOUNT, CASES, PAYEE, KeyCase, make_genesis

ALICE = sdk.Account(bytes(32))
PLACES: dict[str, Callable[[str], dict[str, tuple[object, ...]]]] = {
    "conditions[0].key": lambda key: {"operations": (), "conditions": (sdk.Equals(key, None),)},
    "conditions[1].key": lambda key: {"operations": (), "conditions": (sdk.HeightWindow(0, 9), sdk.AtLeast(key, 0))},
    "conditions[2].key": lambda key: {
        "operations": (),
        "conditions": (sdk.HeightWindow(0, 9), sdk.TimeWindow(0, 9), sdk.InRange(key, 0, 10)),
    },
    "operations[0].arguments[0]": lambda key: {"operations": (sdk.operation("read", key),)},
    "access[0].key": lambda key: {"operations": (), "access": ((key, AccessMode.READ),)},
}
"""For each field in which a user can type a key, the arguments of `add_leg` that put a key there."""


def make_leg(rollup: str, *, has_l1: bool = False, **arguments: object) -> Leg:
    builder = sdk.BundleBuilder(make_genesis(has_l1=has_l1))
    (leg,) = builder.add_leg(rollup, ALICE, **arguments).legs  # type: ignore[arg-type]
    return leg


@pytest.mark.parametrize("case", [case for case in CASES if case.stored], ids=lambda case: case.typed[:24])
def test_key_that_can_exist_is_signed_in_its_stored_spelling(case: KeyCase) -> None:
    genesis = make_genesis(has_l1=case.has_l1)
    for place in PLACES.values():
        expected = {"conditions": (), "access": None} | place(case.stored)
        leg = make_leg(case.rollup, has_l1=case.has_l1, **place(case.typed))
        assert leg.rollup == genesis.get_rollup_by_name(case.rollup).id
        assert {name: getattr(leg, name) for name in expected} == expected


@pytest.mark.parametrize("case", [case for case in CASES if case.error], ids=lambda case: case.typed[:24])
def test_key_that_cannot_exist_is_refused_with_its_field_and_a_remedy(case: KeyCase) -> None:
    for field, place in PLACES.items():
        with pytest.raises(sdk.LocalError, match=re.escape(f"legs[0].{field}: ") + ".*" + re.escape(case.error)):
            make_leg(case.rollup, has_l1=case.has_l1, **place(case.typed))


@pytest.mark.parametrize("rollup_name", ["notes", "ledger", "market"])
def test_rollup_accepts_exactly_the_forms_of_key_that_its_operations_write(rollup_name: str) -> None:
    address = bytes.fromhex(ACCOUNT)
    arguments: dict[str, tuple[sdk.Argument, ...]] = {
        "set": ("kv/a", 1),
        "add": ("kv/a", 1),
        "delete": ("kv/a",),
        "transfer": ("gold", address, 1),
        "burn": ("silver", 1),
        "mint": ("gold", address, 1),
        "send": (1, "gold", address, 1),
        "withdraw": (bytes.fromhex(PAYEE), 1),
        "swap": ("silver", "gold", 1, 1),
        "add_liquidity": ("gold", "silver", 1, 1),
    }
    readers = {"read", "read_balance", "require_at_least", "require_at_most", "require_equal"}
    assert arguments.keys() | readers == BUILTIN_VMS["amm"].operations.keys()
    calls = tuple(sdk.operation(name, *values) for name, values in arguments.items())
    leg = Leg(1, ALICE.address, (sdk.NonceIs(ALICE.address, 0),), calls, None)
    genesis = make_genesis(has_l1=True)
    rollup = genesis.get_rollup_by_name(rollup_name)
    written = trace_access(leg, BUILTIN_VMS[rollup.vm].operations)

    resolver = KeyResolver(genesis, rollup)
    for key in trace_access(leg, BUILTIN_VMS["amm"].operations):
        if key in written:
            assert resolver.resolve_key(key, "key") == key
        else:
            with pytest.raises(sdk.LocalError, match="can never have"):
                resolver.resolve_key(key, "key")


@pytest.mark.parametrize(
    ("rollups", "name", "arguments"),
    [
        ("ledger custom", "read_balance", ("gold", ALICE.address)),
        ("ledger custom attested proven", "transfer", ("gold", ALICE.address, 1)),
        ("ledger custom", "burn", ("gold", 1)),
        ("ledger custom", "mint", ("gold", ALICE.address, 1)),
        ("ledger custom", "send", (3, "gold", ALICE.address, 1)),
        ("market", "swap", ("gold", "silver", 1, 1)),
        ("market", "swap", ("silver", "gold", 1, 1)),
        ("market", "donate_liquidity", ("gold", "silver", 1, 1)),
        ("market", "donate_liquidity", ("silver", "gold", 1, 1)),
    ],
)
def test_operation_with_an_asset_that_cannot_exist_is_refused(rollups, name, arguments) -> None:
    position = arguments.index("gold")
    for rollup in rollups.split():
        assert make_leg(rollup, operations=[sdk.operation(name, *arguments)]).operations[0].arguments == arguments
        for asset in ("Gold", "glod", "gold ", "eth"):
            mistyped = sdk.operation(name, *arguments[:position], asset, *arguments[position + 1 :])
            expected = f"operations[0].arguments[{position}]: this network has no asset {asset!r}"
            with pytest.raises(sdk.LocalError, match=re.escape(expected)):
                make_leg(rollup, operations=[mistyped])


def test_swap_of_a_plugin_keeps_its_own_arguments() -> None:
    swap = sdk.operation("swap", "pool 7", 1)
    assert make_leg("custom", operations=[swap]).operations == (swap,)


def test_balance_of_an_unknown_asset_cannot_be_required_through_erc_7796() -> None:
    conditions = sdk.conditional({"knownAccounts": {f"0x{ACCOUNT}": {"balance": {"glod": 0}}}})
    with pytest.raises(sdk.LocalError, match="no asset 'glod'"):
        make_leg("ledger", operations=[], conditions=conditions)


def test_complete_legs_and_data_legs_are_checked_too() -> None:
    genesis = make_genesis(has_l1=False)
    builder = sdk.BundleBuilder(genesis).add_leg("notes", ALICE, [])
    unsold = sdk.Equals("sold", None)
    with pytest.raises(sdk.LocalError, match=r"legs\[1\].conditions\[0\].key"):
        builder.add_legs([Leg(genesis.get_rollup_by_name("notes").id, ALICE.address, (unsold,), (), None)])
    with pytest.raises(sdk.LocalError, match="its keys are those of its genesis"):
        builder.add_data("blobs", ALICE, [b"entry"], [unsold])


def test_access_set_is_sorted_and_merged_after_its_keys_are_respelt() -> None:
    balance = f"balance/gold/{ACCOUNT}"
    access = (("kv/a", AccessMode.READ), (f"balance/gold/0x{ACCOUNT}", AccessMode.WRITE), (balance, AccessMode.READ))
    leg = make_leg("ledger", operations=[], access=access)
    assert leg.access == ((balance, AccessMode.WRITE), ("kv/a", AccessMode.READ))


def test_derived_access_set_of_a_secured_withdrawal_is_accepted_again() -> None:
    genesis = make_genesis(has_l1=True)
    bundle = sdk.BundleBuilder(genesis).add_withdrawal("secured", ALICE, bytes.fromhex(PAYEE), 1).build(ALICE, 0, 0)
    assert (f"withdrawn/{PAYEE}", AccessMode.WRITE) in (bundle.legs[0].access or ())
    assert sdk.BundleBuilder(genesis).add_legs(bundle.legs).legs == bundle.legs


@pytest.mark.parametrize("value", [0, b""])
def test_comparison_with_zero_says_that_none_stands_for_it(value: int | bytes) -> None:
    with pytest.raises(sdk.LocalError, match=r"legs\[0\].conditions\[0\].value: .* use None"):
        make_leg("notes", operations=[], conditions=[sdk.Equals("kv/sold", value)])
