"""Encoding and validation of the genesis and its parameters."""

from collections.abc import Callable
from dataclasses import fields, replace
from typing import Any

import pytest
from msgspec import structs

from sequencer.protocol.chain.genesis import Genesis, GenesisExecutor, Rollup, RollupKind
from sequencer.protocol.chain.kinds import MAX_EXECUTORS
from sequencer.protocol.codec import decode_untyped, encode
from sequencer.protocol.crypto.signatures import Ed25519Signer
from sequencer.protocol.errors import DecodeError, LocalError
from sequencer.protocol.parameters import BATCH_OVERHEAD_BYTES, MAX_ITEM_BYTES, Parameters
from tests.support.core.committee import make_genesis
from tests.support.errors import raises

GENESIS = make_genesis((3, 2, 1, 1))
FIRST, SECOND = GENESIS.validators[:2]
ALPHA = GENESIS.rollups[0]
EXECUTORS = tuple(
    GenesisExecutor(f"beta-{index}", Ed25519Signer(bytes([100 + index]) * 32).public_key) for index in range(3)
)
BETA = Rollup(2, "beta", "amm", RollupKind.EXTERNAL, (("a", 1), ("b", b"x")), EXECUTORS)


def change_validator(**changes: object) -> Genesis:
    return replace(GENESIS, validators=(replace(FIRST, **changes), *GENESIS.validators[1:]))  # type: ignore[arg-type] # any field


def change_rollup(**changes: object) -> Genesis:
    return replace(GENESIS, rollups=(replace(ALPHA, **changes),))  # type: ignore[arg-type] # any field


def change_executors(*executors: GenesisExecutor, **changes: object) -> Genesis:
    return replace(GENESIS, rollups=(ALPHA, replace(BETA, executors=executors, **changes)))  # type: ignore[arg-type] # any field


def change_parameters(**changes: Any) -> Genesis:
    return replace(GENESIS, parameters=replace(GENESIS.parameters, **changes))


@pytest.mark.parametrize(
    ("genesis", "path"),
    [
        pytest.param(replace(GENESIS, scheme="ed25519-openssl"), "genesis.scheme", id="scheme"),
        pytest.param(replace(GENESIS, validators=()), "genesis.validators", id="no validators"),
        pytest.param(change_validator(name=SECOND.name), "genesis.validators.name", id="name twice"),
        pytest.param(change_validator(public_key=SECOND.public_key), "genesis.validators.public_key", id="key twice"),
        pytest.param(change_validator(public_key=bytes(32)), "genesis.validators[0].public_key", id="small-order key"),
        pytest.param(change_validator(power=0), "genesis.validators[0].power", id="no power"),
        pytest.param(change_validator(power=2**32), "genesis.validators[0].power", id="too much power"),
        pytest.param(change_validator(name="V"), "genesis.validators[0].name", id="upper case"),
        pytest.param(change_validator(name=""), "genesis.validators[0].name", id="no name"),
        pytest.param(replace(GENESIS, rollups=()), "genesis.rollups", id="no rollup"),
        pytest.param(change_rollup(id=0), "genesis.rollups[0].id", id="system namespace"),
        pytest.param(change_rollup(name="a b"), "genesis.rollups[0].name", id="rollup name"),
        pytest.param(change_rollup(state=(("b", 1), ("a", 1))), "genesis.rollups[0].state", id="state unsorted"),
        pytest.param(change_rollup(state=(("a", 1), ("a", 2))), "genesis.rollups[0].state", id="key twice in state"),
        pytest.param(change_rollup(state=(("a", 0),)), "genesis.rollups[0].state[0][1]", id="zero in state"),
        pytest.param(change_rollup(state=(("a b", 1),)), "genesis.rollups[0].state[0][0]", id="bad state key"),
        pytest.param(replace(GENESIS, rollups=(BETA, ALPHA)), "genesis.rollups", id="rollups unsorted"),
        pytest.param(
            replace(GENESIS, rollups=(ALPHA, replace(BETA, name="alpha"))), "genesis.rollups.name", id="rollup twice"
        ),
        pytest.param(
            replace(GENESIS, fee_balances=GENESIS.fee_balances[::-1]),
            "genesis.fee_balances",
            id="fee balances unsorted",
        ),
        pytest.param(
            replace(GENESIS, fee_balances=(GENESIS.fee_balances[0],) * 2),
            "genesis.fee_balances",
            id="fee balance twice",
        ),
        pytest.param(change_executors(), "genesis.rollups[1].executors", id="external without executors"),
        pytest.param(
            change_executors(*EXECUTORS, kind=RollupKind.EMBEDDED),
            "genesis.rollups[1].executors",
            id="embedded with executors",
        ),
        pytest.param(change_executors(*EXECUTORS[::-1]), "genesis.rollups[1].executors", id="executors unsorted"),
        pytest.param(
            change_executors(*(replace(EXECUTORS[0], name=f"e{i:02}") for i in range(MAX_EXECUTORS + 1))),
            "genesis.rollups[1].executors",
            id="too many executors",
        ),
        pytest.param(
            change_executors(EXECUTORS[0], replace(EXECUTORS[0], name="other")),
            "genesis.rollups.executors.public_key",
            id="executor key twice",
        ),
        pytest.param(
            change_executors(replace(EXECUTORS[0], public_key=FIRST.public_key)),
            "genesis.rollups.executors.public_key",
            id="executor with a validator's key",
        ),
        pytest.param(
            change_executors(replace(EXECUTORS[0], public_key=bytes(32))),
            "genesis.rollups[1].executors[0].public_key",
            id="executor with a small-order key",
        ),
        pytest.param(
            change_parameters(max_pending_items_per_rollup=0),
            "genesis.parameters.max_pending_items_per_rollup",
            id="no pending items",
        ),
        pytest.param(
            change_parameters(max_pending_items_per_rollup=65_536),
            "genesis.parameters.max_pending_items_per_rollup",
            id="item limit too high",
        ),
        pytest.param(change_parameters(lane_window=0), "genesis.parameters.lane_window", id="no window"),
        pytest.param(change_parameters(idle_ms=0), "genesis.parameters.idle_ms", id="no idle time"),
        pytest.param(
            change_parameters(max_batch_bytes=MAX_ITEM_BYTES),
            "genesis.parameters.max_batch_bytes",
            id="batch below item",
        ),
        pytest.param(
            change_parameters(max_view_timeout_ms=99), "genesis.parameters.max_view_timeout_ms", id="cap below base"
        ),
    ],
)
def test_invalid_genesis_is_rejected_at_the_invalid_field(genesis: Genesis, path: str) -> None:
    with raises(DecodeError, path):
        Genesis.from_bytes(genesis.to_bytes())


@pytest.mark.parametrize("change", [lambda data: data + b"\x00", lambda data: data[:-1], lambda data: b""])
def test_extended_truncated_or_empty_genesis_is_rejected(change: Callable[[bytes], bytes]) -> None:
    with pytest.raises(DecodeError):
        Genesis.from_bytes(change(GENESIS.to_bytes()))


def test_unknown_rollup_kind_is_rejected() -> None:
    array = list(decode_untyped(GENESIS.to_bytes(), "genesis"))  # type: ignore[call-overload] # a genesis is an array
    array[Genesis.__struct_fields__.index("rollups")] = ((1, "alpha", "key_value", "other", (), ()),)
    with raises(DecodeError, "genesis.rollups[0].kind"):
        Genesis.from_bytes(encode(tuple(array)))


def test_network_id_covers_every_field() -> None:
    others = [
        replace(GENESIS, name="other"),
        replace(GENESIS, time_ms=1),
        change_validator(power=4),
        change_rollup(state=(("a", 1),)),
        change_parameters(idle_ms=501),
        replace(GENESIS, fee_balances=()),
        change_executors(*EXECUTORS),
        change_executors(*EXECUTORS[:1]),
    ]
    assert len({genesis.network_id for genesis in [GENESIS, *others]}) == 9


@pytest.mark.parametrize(("count", "faults", "threshold"), [(1, 0, 1), (2, 0, 1), (3, 1, 2), (4, 1, 2), (16, 7, 8)])
def test_A9_executor_threshold_exceeds_the_tolerated_faults(count: int, faults: int, threshold: int) -> None:
    rollup = replace(BETA, executors=(EXECUTORS[0],) * count)
    assert (rollup.executor_set.fault_count, rollup.executor_threshold) == (faults, threshold)


def test_A8f_grace_period_and_shortest_timeout_grow_with_the_longest_run_of_faulty_leaders() -> None:
    rules = [make_genesis((1,) * size).deadline_rules for size in (4, 7, 10, 13)]
    assert [each.grace_ticks for each in rules] == [6, 9, 12, 13]
    assert [each.timeout_ticks for each in rules] == [24, 24, 24, 26]


def test_genesis_header_depends_on_the_network_id() -> None:
    assert GENESIS.header.digest != replace(GENESIS, name="other").header.digest


def test_pace_rank_delay_and_fees_may_be_zero() -> None:
    replace(Parameters(), pace_ms=0, rank_delay_ms=0, fee_base=0).verify()


def test_pace_that_would_time_out_every_view_is_rejected() -> None:
    with raises(DecodeError, "parameters.pace_ms"):
        replace(Parameters(), pace_ms=2 * Parameters().view_timeout_base_ms + 1).verify()


def test_lookup_of_an_unknown_rollup_raises() -> None:
    with pytest.raises(LocalError):
        GENESIS.get_rollup(9)


@pytest.mark.parametrize(
    "change", [{"max_batch_bytes": (1 << 20) + 1}, {"max_justification_certificates": 65}, {"max_lane_advance": 17}]
)
def test_parameter_above_the_decoder_limit_is_rejected(change: dict[str, Any]) -> None:
    """Honest validators would otherwise ban each other for undecodable messages."""
    with pytest.raises(DecodeError):
        replace(Parameters(), **change).verify()


@pytest.mark.parametrize(
    "name", [field.name for field in fields(Parameters) if not field.name.startswith(("fee_", "registration_fee"))]
)
def test_every_parameter_except_fees_has_an_upper_bound(name: str) -> None:
    with raises(DecodeError, f"parameters.{name}"):
        structs.replace(Parameters(), **{name: 2**50}).verify()


def test_L3_batch_limit_above_a_lanes_memory_share_is_rejected() -> None:
    """Each of 64 lanes gets 1 MiB, which must also cover the overhead of a batch."""
    largest = (1 << 20) - BATCH_OVERHEAD_BYTES
    make_genesis((1,) * 64, Parameters(max_batch_bytes=largest)).verify()
    with raises(DecodeError, "genesis.parameters.max_batch_bytes"):
        make_genesis((1,) * 64, Parameters(max_batch_bytes=largest + 1)).verify()
