"""Cases for the state at height 0."""

from collections.abc import Iterator, Mapping
from dataclasses import replace

from sequencer_spec.encoding import U64_MAX, encode
from sequencer_spec.generators.case import Case, to_hex
from sequencer_spec.generators.choices import Choice
from sequencer_spec.generators.execution.network import (
    ALICE,
    ALPHA,
    BOB,
    CAROL,
    DELTA,
    balance,
    make_genesis,
    make_rollup,
)
from sequencer_spec.generators.execution.plugins import make_plugin_genesis
from sequencer_spec.generators.execution.secured_rollups.network import make_secured_genesis
from sequencer_spec.generators.execution.validity import make_validity_genesis
from sequencer_spec.generators.execution.wrappers import REMOTE
from sequencer_spec.generators.inbox import add_l1
from sequencer_spec.generators.samples import list_validators
from sequencer_spec.types.genesis import Genesis, Plugin
from sequencer_spec.types.primitives import StateValue

_STAKE = 1_000_000
"""The stake of the only validator."""
_EMBEDDED_SUPPLY = 12_100
"""The usd that the embedded rollups hold together."""


def list_cases() -> Iterator[Case]:
    """Return genesis files that differ in whether a node may start from them."""
    yield _accept(
        "the network of the execution vectors is valid",
        rules="A24 A28 A11b.2",
        genesis=make_genesis(has_executors=True),
    )
    yield from _list_account_cases()
    yield from _list_supply_cases()
    yield from _list_settlement_cases()
    yield from _list_validity_rollup_cases()
    yield from _list_vm_cases()


def _accept(name: str, *, rules: str, genesis: Genesis) -> Case:
    return Case(name, rules, {"genesis": to_hex(encode(genesis))})


def _refuse(name: str, *, rules: str, genesis: Genesis) -> Case:
    return Case(name, rules, {"genesis": to_hex(encode(genesis))}, is_negative=True)


def _list_account_cases() -> Iterator[Case]:
    """Vary the fee balances and the validators."""
    yield _accept(
        "a fee balance of 0 is absent",
        rules="A28",
        genesis=make_genesis(fee_balances={ALICE: U64_MAX - _STAKE, CAROL: 0}),
    )
    yield _refuse(
        "fee balances and stakes above 2^64 - 1 in total are invalid",
        rules="A19e.1",
        genesis=make_genesis(fee_balances={ALICE: U64_MAX - _STAKE, BOB: 1}),
    )
    owned_by_alice = tuple(replace(validator, account=ALICE) for validator in list_validators(1, 1))
    yield _refuse(
        "two validators with one stake account are invalid",
        rules="K1.2",
        genesis=replace(make_genesis(), validators=owned_by_alice),
    )
    with_peer_ids = replace(list_validators(1)[0], votes="host", data="no key")
    yield _accept(
        "a peer id has a record only if it can be part of a key",
        rules="K1.1",
        genesis=replace(make_genesis(), validators=(with_peer_ids,)),
    )


def _list_supply_cases() -> Iterator[Case]:
    """Vary the balances and the pools of a rollup."""
    largest_balance = U64_MAX - _EMBEDDED_SUPPLY
    yield _accept("a supply of 2^64 - 1 is valid", rules="A19e.1", genesis=_add_rollup({balance(BOB): largest_balance}))
    yield _refuse(
        "a supply of 2^64 is invalid", rules="A19e.1", genesis=_add_rollup({balance(BOB): largest_balance + 1})
    )
    yield _refuse("a balance that holds bytes is invalid", rules="A19e.1", genesis=_add_rollup({balance(BOB): b"1"}))
    yield _refuse(
        "a pool reserve that holds bytes is invalid", rules="A19e.1", genesis=_add_rollup({"pool/eth-usd/eth": b"1"})
    )
    yield _refuse(
        "an asset of 17 characters is invalid", rules="A19e.1", genesis=_add_rollup({balance(BOB, "a" * 17): 1})
    )


def _list_settlement_cases() -> Iterator[Case]:
    """Vary the ether, the bonds and the withdrawals with which a network starts."""
    yield _accept("a network with an L1 and no ether is valid", rules="B5.4", genesis=make_genesis(has_l1=True))
    yield _refuse("a network with an L1 and ether is invalid", rules="B5.4", genesis=add_l1(make_genesis()))
    secured = make_secured_genesis(has_evm=True, has_l1=True)
    yield _accept("secured rollups start with bonds and roots", rules="W5.1 W14.1", genesis=secured)
    funded_rollup = make_secured_genesis(has_evm=True).get_rollup(REMOTE)
    yield _refuse(
        "a secured EVM rollup with an L1 and ether is invalid",
        rules="W14.1",
        genesis=_set_state(secured, REMOTE, dict(funded_rollup.state)),
    )
    yield _refuse(
        "bonds count towards the total of fee units",
        rules="W5.1",
        genesis=make_secured_genesis(fee_balances={ALICE: U64_MAX - _STAKE}),
    )
    yield _refuse(
        "a key under withdrawn/ is invalid",
        rules="genesis#the-initial-state.1",
        genesis=_add_rollup({"withdrawn/00": 1}),
    )


def _list_validity_rollup_cases() -> Iterator[Case]:
    """Vary the states of a network in which delta is a validity rollup."""
    genesis = make_validity_genesis()
    yield _accept("a validity rollup starts with a proven state", rules="Z1.2 Z2.3", genesis=genesis)
    yield _refuse(
        "a validity rollup with a key that is no balance is invalid",
        rules="Z1.2",
        genesis=_set_state(genesis, DELTA, {"kv/a": 1}),
    )
    yield _refuse(
        "a supply of 2^62 beside a validity rollup is invalid",
        rules="Z1.2",
        genesis=_set_state(genesis, ALPHA, {balance(BOB, "gold"): 2**62}),
    )


def _list_vm_cases() -> Iterator[Case]:
    """Vary the VM of a rollup."""
    installed = _accept(
        "an embedded rollup with an installed plug-in is valid", rules="A40b.1 A40b.2", genesis=make_plugin_genesis()
    )
    yield replace(installed, choice=Choice.OPERATION)
    other_version = _refuse(
        "one with another version of it is invalid",
        rules="A40b.1",
        genesis=make_plugin_genesis(Plugin(version="2", has_balances=True)),
    )
    yield replace(other_version, choice=Choice.OPERATION)
    yield _refuse("an external data rollup is invalid", rules="A22.1", genesis=_add_rollup({}, vm="data"))
    rules = "genesis#the-initial-state"
    yield _accept("an external rollup may have an unknown VM", rules=rules, genesis=_add_rollup({}, vm="other"))
    unknown = replace(make_genesis(), rollups=(make_rollup(1, "extra", "other", {}),))
    yield _refuse("an embedded rollup with an unknown VM is invalid", rules=rules, genesis=unknown)


def _add_rollup(state: Mapping[str, StateValue], vm: str = "amm") -> Genesis:
    """Return the default genesis with an external rollup that has this state."""
    genesis = make_genesis()
    return replace(genesis, rollups=(*genesis.rollups, make_rollup(9, "extra", vm, state, executors=1)))


def _set_state(genesis: Genesis, rollup_id: int, state: Mapping[str, StateValue]) -> Genesis:
    """Return the genesis with the whole state of one rollup replaced."""
    changed = replace(genesis.get_rollup(rollup_id), state=tuple(sorted(state.items())))
    return replace(genesis, rollups=tuple(changed if rollup.id == rollup_id else rollup for rollup in genesis.rollups))
