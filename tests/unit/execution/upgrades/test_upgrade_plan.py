"""Every node derives the same genesis from a plan, and no state can make that fail (U2-U4)."""

from dataclasses import replace
from typing import Any

import pytest
from msgspec import msgpack

from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.execution.engine.genesis_state import make_genesis_states
from sequencer.execution.engine.startup import restore_engine, start_engine
from sequencer.execution.extensions.secured_rollups.uploads import DEPOSITS_KEY, Uploads
from sequencer.execution.upgrades.export import Export, VerifiedExport, make_export, verify_export
from sequencer.execution.upgrades.genesis import verify_continuation
from sequencer.execution.upgrades.plan import UpgradePlan, check_plan, derive_genesis
from sequencer.protocol.chain.block import FLAG_CLOSING
from sequencer.protocol.chain.epoch_change import EpochChange
from sequencer.protocol.chain.genesis import DEVELOPMENT_TIME_MS, Genesis
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.errors import DecodeError, VerificationError
from sequencer.protocol.items.assets import make_fee_balance_key
from sequencer.protocol.light.trust import is_seeded
from sequencer.protocol.state.journal import Journal
from sequencer.protocol.state.state_tree import build_tree
from sequencer.protocol.version import OLDEST_PROTOCOL_VERSION, PROTOCOL_VERSION, ProtocolVersionError
from sequencer.vm.interface import BlockContext
from tests.support.core.execution import ALICE, BOB, make_child, sign_certificate
from tests.support.core.external_rollups import DELTA, EXTERNAL_GENESIS

GENESIS = replace(EXTERNAL_GENESIS, allowed_validators=(), time_ms=DEVELOPMENT_TIME_MS)
FOUNDERS = tuple(founder.account for founder in GENESIS.founders.validators)


def make_plan(genesis: Genesis = GENESIS, **changes: Any) -> UpgradePlan:
    required: dict[str, Any] = {
        "genesis_hash": genesis.hash,
        "last_epoch": genesis.first_epoch,
        "protocol_version": PROTOCOL_VERSION,
    }
    return UpgradePlan(**required | changes)


def halt(engine: ExecutionEngine) -> Export:
    """Close the first epoch with one block, and export it."""
    engine.begin(replace(make_child(engine.state.header), flags=FLAG_CLOSING), [])
    engine.complete()
    certificate = sign_certificate(engine.state.commitment, genesis=engine.state.amended_genesis)
    following = engine.state.committees.get_committee(engine.state.header.epoch + 1)
    change = EpochChange(engine.state.commitment, certificate, following.validators)
    return make_export(engine.state, certificate, [change], keep_external_states=True)


def verify(export: Export, genesis: Genesis = GENESIS) -> VerifiedExport:
    return verify_export(Export.from_bytes(export.to_bytes()), genesis, None, verify_ed25519)


def upgrade(engine: ExecutionEngine, **changes: Any) -> ExecutionEngine:
    export = verify(halt(engine), engine.state.amended_genesis)
    genesis = Genesis.from_bytes(derive_genesis(make_plan(engine.state.amended_genesis, **changes), export).to_bytes())
    verify_continuation(genesis, export)
    return restore_engine(genesis, bytes(export.snapshot), genesis.header)


def test_U3_two_upgrades_keep_the_validators_and_the_earlier_changes() -> None:
    engine = upgrade(start_engine(GENESIS), parameters={"fee_base": 7}, state_quotas={"alpha": 9_000})
    genesis = upgrade(engine).state.amended_genesis
    assert genesis.committee.validators == genesis.founders.validators == GENESIS.committee.validators
    assert genesis.allowed_accounts == frozenset(FOUNDERS)
    assert (genesis.parameters.fee_base, genesis.get_rollup_by_name("alpha").state_quota) == (7, 9_000)
    assert (genesis.first_epoch, genesis.time_ms, genesis.network_id) == (2, engine.state.time_ms, GENESIS.hash)
    assert is_seeded(genesis)


def test_U3_plans_change_who_may_validate_and_register() -> None:
    engine = upgrade(start_engine(GENESIS), add_validators=(BOB,), remove_validators=FOUNDERS[:1])
    engine = upgrade(
        engine,
        registration_accounts=(BOB,),
        registration_call_groups=(2, 1),
        registration_state_bytes=0,
        registration_places=300,
    )
    assert engine.state.amended_genesis.allowed_accounts == frozenset((BOB, *FOUNDERS[1:]))
    assert engine.state.amended_genesis.registration == replace(
        GENESIS.registration, accounts=(BOB,), call_groups=(1, 2), state_bytes=0, places=300
    )
    engine = upgrade(engine, open_staking=True, open_registration=True)
    assert (engine.state.amended_genesis.allowed_accounts, engine.state.amended_genesis.registration.accounts) == (
        None,
        None,
    )
    closed = upgrade(engine, open_staking=False, open_registration=False).state.amended_genesis
    assert (closed.allowed_accounts, closed.registration.accounts) == (frozenset(FOUNDERS), ())


@pytest.mark.parametrize(
    ("changes", "field"),
    [
        ({"genesis_hash": bytes(32)}, "genesis_hash"),
        ({"protocol_version": PROTOCOL_VERSION - 1}, "protocol_version"),
        ({"parameters": {"fee": 1}}, "parameters.fee"),
        ({"parameters": {"epoch_ms": 1}}, "parameters.epoch_ms"),
        ({"parameters": {"stake_unit": GENESIS.parameters.stake_unit + 1}}, "parameters.stake_unit"),
        ({"state_quotas": {"unknown": 1}}, "state_quotas.unknown"),
        ({"plugin_versions": {"alpha": "2"}}, "plugin_versions.alpha"),
        ({"remove_validators": (BOB,)}, "remove_validators"),
        ({"remove_validators": FOUNDERS}, "remove_validators"),
        ({"open_staking": True, "add_validators": (BOB,)}, "open_staking"),
        ({"open_registration": True, "registration_accounts": (BOB,)}, "registration_accounts"),
    ],
)
def test_U3_invalid_plan_is_refused_before_the_halt(changes: dict[str, Any], field: str) -> None:
    with pytest.raises(VerificationError) as refusal:
        check_plan(make_plan(**changes), GENESIS)
    assert refusal.value.check == f"plan.{field}"


def test_U3_largest_batches_are_refused_only_if_a_large_committee_could_be_elected() -> None:
    parameters = {"max_batch_bytes": 1 << 20}
    check_plan(make_plan(parameters=parameters), GENESIS)
    opened = replace(GENESIS, allowed_validators=None)
    with pytest.raises(VerificationError, match=r"plan\.parameters\.max_batch_bytes"):
        check_plan(make_plan(opened, parameters=parameters, open_staking=False), opened)


@pytest.mark.parametrize(
    "changes", [{"last_epoch": 1}, {"protocol_version": PROTOCOL_VERSION + 1, "parameters": {"new": 1}}]
)
def test_U3_plan_of_a_later_epoch_or_release_is_accepted_but_not_applied(changes: dict[str, Any]) -> None:
    check_plan(make_plan(**changes), GENESIS)
    with pytest.raises(VerificationError, match=next(iter(changes))):
        derive_genesis(make_plan(**changes), verify(halt(start_engine(GENESIS))))


def test_W8_upload_gets_back_the_deposit_that_it_paid_before_an_upgrade() -> None:
    system = Journal(build_tree([(make_fee_balance_key(ALICE), 10)]))
    assert Uploads(system, BlockContext(1, 1), deposit=3).add_part(ALICE, 9, 0, b"a") is None
    upgraded = Uploads(system, BlockContext(2, 2), deposit=500)
    assert upgraded.add_part(ALICE, 9, 0, b"b") is None
    upgraded.settle(ALICE, is_refunded=True)
    assert (system.get_amount(make_fee_balance_key(ALICE)), system.get_amount(DEPOSITS_KEY)) == (10, 0)


def test_U2_export_of_an_executor_has_its_rollup_and_yields_the_same_genesis() -> None:
    own = verify(halt(start_engine(GENESIS, frozenset({DELTA}))))
    assert [state.rollup for state in own.snapshot.external_states] == [DELTA]
    assert derive_genesis(make_plan(), own) == derive_genesis(make_plan(), verify(halt(start_engine(GENESIS))))


@pytest.mark.parametrize("prefix", [b"ssq-export-", b"ssq-snapshot-"])
def test_U2_export_of_an_unknown_format_is_refused_by_name(prefix: bytes) -> None:
    data = bytearray(halt(start_engine(GENESIS)).to_bytes())
    data[data.index(prefix) + len(prefix)] = ord("9")
    with pytest.raises(VerificationError, match=f"{prefix.decode()}9"):
        Export.from_bytes(bytes(data))


def test_U2_genesis_without_the_newest_parameter_keeps_its_hash_and_can_be_continued() -> None:
    fields = msgpack.decode(GENESIS.to_bytes())
    fields[Genesis.__struct_fields__.index("parameters")].pop()
    with pytest.raises(DecodeError):  # A release that adds a parameter must raise its version.
        Genesis.from_bytes(msgpack.encode(fields))
    fields[0] -= 1
    data = msgpack.encode(fields)
    earlier = Genesis.from_bytes(data)
    assert earlier.to_bytes() == data
    assert make_genesis_states(earlier)[0].root == make_genesis_states(GENESIS)[0].root
    assert upgrade(start_engine(earlier)).state.amended_genesis.network_id == earlier.hash != GENESIS.hash


@pytest.mark.parametrize("version", [OLDEST_PROTOCOL_VERSION - 1, PROTOCOL_VERSION + 1])
def test_genesis_of_an_unsupported_version_names_the_version_whatever_follows(version: int) -> None:
    with pytest.raises(ProtocolVersionError) as refusal:
        Genesis.from_bytes(msgpack.encode([version, {"unknown": "layout"}]))
    assert refusal.value.version == version


def test_genesis_that_does_not_begin_with_a_version_is_refused() -> None:
    with pytest.raises(DecodeError, match="begins with the protocol version"):
        Genesis.from_bytes(msgpack.encode(["name"]))
