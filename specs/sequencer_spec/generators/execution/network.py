"""The network on which the execution cases run."""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from sequencer_spec.execution.quotas import Quotas
from sequencer_spec.generators.inbox import add_l1
from sequencer_spec.generators.samples import get_key, list_executors, list_validators
from sequencer_spec.signatures import SCHEME
from sequencer_spec.types.genesis import PROTOCOL_VERSION, Genesis, Rollup, RollupKind
from sequencer_spec.types.parameters import Parameters
from sequencer_spec.types.primitives import StateValue

ALICE = get_key("alice")
BOB = get_key("bob")
CAROL = get_key("carol")
ACCOUNTS = {ALICE: "alice", BOB: "bob", CAROL: "carol", get_key("delta-a"): "delta-a"}
ALPHA, BETA, GAMMA, FEED, DELTA, EPSILON, ZETA = range(1, 8)
FLAT_FEES: dict[str, Any] = {"fee_per_byte": 0, "fee_per_work": 0, "fee_per_state_byte": 0}
"""Prices at which every embedded bundle costs the base fee of 1,000."""


def balance(account: bytes, asset: str = "usd") -> str:
    """Return the key of a balance."""
    return f"balance/{asset}/{account.hex()}"


def make_rollup(number: int, name: str, vm: str, state: Mapping[str, StateValue], executors: int = 0) -> Rollup:
    """Return a rollup, which is external if it has executors."""
    kind = RollupKind.EXTERNAL if executors else RollupKind.EMBEDDED
    return Rollup(number, name, vm, kind, tuple(sorted(state.items())), list_executors(f"{name}-", executors))


ROLLUPS = (
    make_rollup(ALPHA, "alpha", "transfer", {balance(ALICE): 1000, balance(BOB): 100, "kv/n": 7, "kv/text": b"blue"}),
    make_rollup(BETA, "beta", "amm", {balance(ALICE): 1000, "pool/eth-usd/eth": 1000, "pool/eth-usd/usd": 10_000}),
    make_rollup(GAMMA, "gamma", "key_value", {}),
    make_rollup(FEED, "feed", "data", {}),
    make_rollup(DELTA, "delta", "transfer", {balance(ALICE): 1000, "kv/n": 7}, executors=3),
    make_rollup(EPSILON, "epsilon", "transfer", {}, executors=1),
    make_rollup(ZETA, "zeta", "key_value", {}, executors=1),
)
NAMES = {0: "system"} | {rollup.id: rollup.name for rollup in ROLLUPS}


def make_genesis(
    has_executors: bool = False,
    fee_balances: Mapping[bytes, int] | None = None,
    room: int | None = None,
    has_l1: bool = False,
    rollup_room: int | None = None,
    powers: tuple[int, ...] = (1, 1, 1, 1),
    **parameters: Any,
) -> Genesis:
    """Return a genesis at time 0 with one validator, so the grace period is 6 heights.

    `room` is that of the system state, and `rollup_room` that of each rollup (A28). With an L1, the genesis has
    validators with `powers` and no ether.
    """
    rollups = tuple(rollup for rollup in ROLLUPS if has_executors or not rollup.executors)
    funds = tuple(sorted((fee_balances or {ALICE: 10**9, BOB: 10**9}).items()))
    genesis = Genesis(
        protocol_version=PROTOCOL_VERSION,
        name="execution",
        time_ms=0,
        scheme=SCHEME,
        validators=list_validators(1),
        rollups=rollups,
        fee_balances=funds,
        parameters=Parameters(**parameters),
    )
    if has_l1:
        rollups = tuple(
            replace(rollup, state=tuple(pair for pair in rollup.state if "eth" not in pair[0])) for rollup in rollups
        )
        genesis = add_l1(replace(genesis, validators=list_validators(*powers), rollups=rollups))
    sizes = Quotas(genesis).sizes
    if rollup_room is not None:
        rollups = tuple(
            replace(rollup, state_quota=sizes.get(rollup.id, 0) + rollup_room) for rollup in genesis.rollups
        )
        genesis = replace(genesis, rollups=rollups)
    if room is not None:
        genesis = replace(genesis, parameters=Parameters(system_state_quota=sizes[0] + room, **parameters))
    return genesis


def change_rollup(genesis: Genesis, rollup: int, added: Mapping[str, StateValue] = {}, **changes: Any) -> Genesis:
    """Return the genesis with further entries in the state of one rollup, and with changes to its fields."""
    old = genesis.get_rollup(rollup)
    new = replace(old, state=tuple(sorted({**dict(old.state), **added}.items())), **changes)
    return replace(genesis, rollups=tuple(new if definition is old else definition for definition in genesis.rollups))
