"""Cases for the state at height 0."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace

from sequencer_spec.encoding import U64_MAX, encode
from sequencer_spec.generators.case import Case, to_hex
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
from sequencer_spec.generators.execution.security.network import make_secured_genesis
from sequencer_spec.generators.execution.validity import make_validity_genesis
from sequencer_spec.generators.inbox import add_l1
from sequencer_spec.generators.samples import list_validators
from sequencer_spec.types.genesis import Genesis, Plugin
from sequencer_spec.types.primitives import StateValue

_STAKE = 1_000_000
"""That of the only validator."""


def _share_account() -> Genesis:
    return replace(
        make_genesis(), validators=tuple(replace(validator, account=ALICE) for validator in list_validators(1, 1))
    )


def _name_hosts() -> Genesis:
    return replace(make_genesis(), validators=(replace(list_validators(1)[0], votes="host", data="no key"),))


def _add_rollup(state: Mapping[str, StateValue], vm: str = "amm") -> Genesis:
    """Return a genesis whose embedded rollups hold 12,100 usd, and whose external rollup has this state."""
    genesis = make_genesis()
    return replace(genesis, rollups=(*genesis.rollups, make_rollup(9, "extra", vm, state, executors=1)))


def _fund_secured_evm() -> Genesis:
    genesis = make_secured_genesis(has_evm=True, has_l1=True)
    funded = make_secured_genesis(has_evm=True)
    rollups = (
        funded.get_rollup(rollup.id) if rollup.is_secured and rollup.chain_id else rollup for rollup in genesis.rollups
    )
    return replace(genesis, rollups=tuple(rollups))


def _change_validity(rollup: int, key: str, value: int) -> Genesis:
    genesis = make_validity_genesis()
    rollups = (
        replace(definition, state=((key, value),)) if definition.id == rollup else definition
        for definition in genesis.rollups
    )
    return replace(genesis, rollups=tuple(rollups))


def list_cases() -> Iterator[Case]:
    """Return genesis files that differ in whether a node may start from them."""
    for name, rules, genesis, is_valid in (
        ("the network of the execution vectors is valid", "A24 A28 A11.6", make_genesis(has_executors=True), True),
        ("a fee balance of 0 is absent", "A28", make_genesis(fee_balances={ALICE: U64_MAX - _STAKE, CAROL: 0}), True),
        (
            "fee balances and stakes above 2^64 - 1 in total are invalid",
            "A19.6 K1.2",
            make_genesis(fee_balances={ALICE: U64_MAX - _STAKE, BOB: 1}),
            False,
        ),
        ("two validators with one stake account are invalid", "K1.2", _share_account(), False),
        ("a peer id has a record only if it can be part of a key", "K1.1", _name_hosts(), True),
        ("a supply of 2^64 - 1 is valid", "A19.6", _add_rollup({balance(BOB): U64_MAX - 12_100}), True),
        ("a supply of 2^64 is invalid", "A19.6", _add_rollup({balance(BOB): U64_MAX - 12_099}), False),
        ("a balance that holds bytes is invalid", "A19.6", _add_rollup({balance(BOB): b"1"}), False),
        ("a pool reserve that holds bytes is invalid", "A19.6", _add_rollup({"pool/eth-usd/eth": b"1"}), False),
        ("an asset of 17 characters is invalid", "A19.6", _add_rollup({balance(BOB, "a" * 17): 1}), False),
        ("a network with an L1 and no ether is valid", "B5.4", make_genesis(has_l1=True), True),
        ("a network with an L1 and ether is invalid", "B5.4", add_l1(make_genesis()), False),
        ("secured rollups start with bonds and roots", "W5.1 W14.1", make_secured_genesis(True, has_l1=True), True),
        ("a secured EVM rollup with an L1 and ether is invalid", "W14.1", _fund_secured_evm(), False),
        (
            "bonds count towards the total of fee units",
            "W5.1",
            make_secured_genesis(fee_balances={ALICE: U64_MAX - _STAKE}),
            False,
        ),
        ("a key under withdrawn/ is invalid", "S10.3", _add_rollup({"withdrawn/00": 1}), False),
        ("a validity rollup starts with a proven state", "Z1.2 Z2.3", make_validity_genesis(), True),
        (
            "a validity rollup with a key that is no balance is invalid",
            "Z1.2",
            _change_validity(DELTA, "kv/a", 1),
            False,
        ),
        (
            "a supply of 2^62 beside a validity rollup is invalid",
            "Z1.2",
            _change_validity(ALPHA, balance(BOB, "gold"), 2**62),
            False,
        ),
        ("an embedded rollup with an installed plug-in is valid", "A40.1 A40.2", make_plugin_genesis(), True),
        ("one with another version of it is invalid", "A40.1", make_plugin_genesis(Plugin("2", True)), False),
        ("an external data rollup is invalid", "A22.1", _add_rollup({}, "data"), False),
    ):
        yield Case(name, rules, {"genesis": to_hex(encode(genesis))}, not is_valid)
