"""Cases for the first blocks of a continuation (U4)."""

from dataclasses import replace
from typing import Any

from sequencer_spec.execution.secured_rollups.execution import make_true_assertion
from sequencer_spec.generators.execution import directory, staking
from sequencer_spec.generators.execution.network import ALICE, ALPHA, BOB, CAROL, DELTA, EPSILON, GAMMA, change_rollup
from sequencer_spec.generators.execution.scenario import Scenario, Suite, make_early, put
from sequencer_spec.generators.execution.secured_rollups.network import SEND, make_secured_genesis
from sequencer_spec.generators.execution.staking import accuse, equivocate
from sequencer_spec.generators.execution.wrappers import ONE, REMOTE, encode_plain, make_ethereum_genesis, pay, publish
from sequencer_spec.generators.samples import get_key
from sequencer_spec.types.genesis import GenesisValidator
from sequencer_spec.types.primitives import Address
from sequencer_spec.upgrades.exports import VerifiedExport
from sequencer_spec.upgrades.genesis import name_predecessor, verify_genesis

UPGRADES = Suite()
_STAKING: dict[str, Any] = {"make": staking.make_staking_genesis, "powers": (3, 1), "unbonding_ms": 1}


def _make_validator(key: str, account: Address | None = None, power: int = 1) -> GenesisValidator:
    return GenesisValidator(key, get_key(key), power, "", "", "", account)


def _continue(
    scenario: Scenario, *validators: GenesisValidator, downtime_ms: int = 0, is_recovery: bool = True, **changes: Any
) -> None:
    """End the block, and begin the first one of a continuation. `changes` are fields of a genesis or parameters.

    A recovery installs the given validators, or else a single one whose name is "w" and the current height.
    """
    chain = scenario.replay()
    old = scenario.genesis
    export = VerifiedExport(old, chain.commitment, chain.state.epochs.current, chain.state.system_state)
    fields = {name: value for name, value in changes.items() if name in old.__dataclass_fields__}
    parameters = {name: value for name, value in changes.items() if name not in fields}
    founders = validators or (_make_validator(f"w{scenario.state.height}"),)
    genesis = replace(
        old,
        time_ms=chain.commitment.time_ms + downtime_ms,
        validators=founders if is_recovery else old.validators,
        parameters=replace(old.parameters, **parameters),
        predecessor=name_predecessor(export, is_recovery),
        **fields,
    )
    verify_genesis(genesis, export)
    scenario.upgrade(genesis)


@UPGRADES.case("a recovery continues an empty chain with one new validator", "U4.1")
def _(scenario: Scenario) -> None:
    _continue(scenario)


@UPGRADES.case("new validators keep or get their stakes, and old ones unbond", "U4.1 U4.2", epoch_ms=1_000, **_STAKING)
def _(scenario: Scenario) -> None:
    scenario.advance(2)
    with_new_key = replace(_make_validator("w0", ALICE), name="v0")
    _continue(scenario, with_new_key, _make_validator("w1", CAROL, power=2))
    for account, units in {ALICE: 3, BOB: 1, CAROL: 2}.items():
        assert scenario.state.staking.stakes[account].bonded == units * staking.UNIT
    staking.run(scenario, BOB, "unbond", staking.UNIT)
    scenario.advance(6, restart=True)
    assert set(scenario.list_elected()) == {"v0", "w1"}
    assert scenario.state.staking.stakes[BOB].unbonding == 0


@UPGRADES.case("two recoveries within an epoch each restart it", "U4.1 U4.2", epoch_ms=3_000, **_STAKING)
def _(scenario: Scenario) -> None:
    scenario.advance(3)
    _continue(scenario, _make_validator("w0", BOB, power=2))
    _continue(scenario, stake_unit=7)
    scenario.advance(2, restart=True)
    assert scenario.state.epochs.current == 1
    assert scenario.state.block.is_closing


@UPGRADES.case("an account that is no longer allowed is not elected", "U4.2 K1d", epoch_ms=1_000, **_STAKING)
def _(scenario: Scenario) -> None:
    staking.run(scenario, CAROL, "bond", staking.UNIT)
    staking.run(scenario, CAROL, "unbond", 1)
    staking.set_keys(scenario, CAROL, name="carol", key="carol-key")
    _continue(scenario, _make_validator("w0", power=9), allowed_validators=(), stake_unit=1_000)
    staking.run(scenario, CAROL, "unbond", 1)
    scenario.advance()
    assert CAROL in scenario.state.staking.candidates
    assert list(scenario.list_elected()) == ["w0"]


@UPGRADES.case("an upgrade does not end the liability for earlier epochs", "K3.1 K3.2", epoch_ms=1_000, **_STAKING)
def _(scenario: Scenario) -> None:
    scenario.advance()
    old = scenario.genesis
    _continue(scenario, is_recovery=False, allowed_validators=None)
    new = scenario.genesis
    accuse(scenario, equivocate(old, "v1", new.first_epoch), "the old genesis in a new epoch", expect="BAD_SIGNATURE")
    accuse(scenario, equivocate(new, "v1", new.first_epoch - 1), "the new one in an old epoch", expect="BAD_SIGNATURE")
    accuse(scenario, equivocate(old, "v1", new.first_epoch - 1), "the old genesis in an old epoch")
    accuse(scenario, equivocate(new, "v0", new.first_epoch), "the new one in a new epoch")


@UPGRADES.case("after a recovery, only signatures under the new genesis prove an offence", "U4.1 G2", **_STAKING)
def _(scenario: Scenario) -> None:
    old = scenario.genesis
    _continue(scenario)
    new = scenario.genesis
    accuse(scenario, equivocate(old, "v1", epoch=0), "v1 under the old genesis", expect="BAD_SIGNATURE")
    accuse(scenario, equivocate(new, "v1", epoch=0), "v1 under the new genesis", expect="STALE")
    accuse(scenario, equivocate(new, "w1", epoch=0), "w1")


@UPGRADES.case("a lower timeout applies to the ticks that a bundle has used", "U4.1 A8e.1 A8f.1", has_executors=True)
def _(scenario: Scenario) -> None:
    scenario.hold(expect="TIMEOUT:delta", at=18)
    scenario.hold("kv/b", expect="TIMEOUT:delta", at=36)
    scenario.bundle(put(ALPHA, value=2), at=18)
    scenario.advance(15)
    _continue(scenario, timeout_ticks=12)
    scenario.advance(restart=True)
    scenario.advance(18)


@UPGRADES.case("a higher timeout spares a bundle that was overdue", "U4.1 A8e.1", has_executors=True)
def _(scenario: Scenario) -> None:
    scenario.hold(expect="TIMEOUT:delta", at=42)
    scenario.bundle(put(ALPHA, value=2), at=42)
    scenario.advance(27)
    _continue(scenario, timeout_ticks=36)
    scenario.advance(13)


@UPGRADES.case("clients' signatures outlast an upgrade, but executors sign again", "U4.1 G2", has_executors=True)
def _(scenario: Scenario) -> None:
    done = scenario.bundle(put(GAMMA))
    waiting = scenario.hold(at=2)
    early = scenario.bundle(put(GAMMA, value=2), window=(2, 9), deps=[done], expect="NOT_YET_VALID")
    external = scenario.bundle(put(DELTA, "kv/b"), payer=BOB)
    certificate = scenario.yes(external)
    _continue(scenario)
    scenario.repeat(done, expect="SEQUENCE_USED")
    scenario.repeat(early)
    scenario.repeat(certificate, expect="BAD_SIGNATURE")
    scenario.yes(waiting)


@UPGRADES.case(
    "a waiting bundle pays the new prices, but at most its deposit for keys",
    "U4.1 A25e A28",
    has_executors=True,
    executes=DELTA,
    fee_balances={ALICE: 10**9, BOB: 10**6},
)
def _(scenario: Scenario) -> None:
    funded = scenario.hold()
    unfunded = scenario.hold("kv/b", payer=BOB, expect="STATE_UNFUNDED")
    unanswered = scenario.hold("kv/c", expect="TIMEOUT:delta")
    scenario.advance(4)
    _continue(scenario, fee_base=10**9, fee_per_state_byte=10**5)
    scenario.yes(funded)
    scenario.yes(unfunded)
    scenario.advance_to_timeout(unanswered)


@UPGRADES.case(
    "neither downtime nor a lower challenge_ms ends an open window", "W11.1 W11.4", make=make_secured_genesis
)
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(SEND)
    scenario.yes(bundle)
    scenario.advance(2)
    scenario.certify(make_true_assertion(scenario.state, DELTA, 0), "true assertion")
    _continue(scenario, downtime_ms=60_000, challenge_ms=1)
    scenario.advance(5)
    scenario.expected_credits = {6: [5]}


@UPGRADES.case(
    "registered rollups stay, and a raised quota applies", "U4.1 U4.2", make=directory.make_network, rollup_room=0
)
def _(scenario: Scenario) -> None:
    directory.register(scenario, "notes", vm="key_value", state_quota=100)
    scenario.advance(3)
    directory.register(scenario, "chain", vm="evm", seats=(BOB,), gas_per_second=4_000_000)
    directory.set_executor(scenario, directory.NEW + 1, seat=0, key="chain-a")
    scenario.bundle(put(ALPHA), expect="STATE_FULL")
    raised = change_rollup(scenario.genesis, ALPHA, state_quota=9_000)
    _continue(scenario, rollups=raised.rollups, evm_max_item_gas=2**25)
    scenario.bundle(put(ALPHA), put(directory.NEW))
    scenario.advance(3, restart=True)
    assert directory.NEW + 1 in scenario.state.base


@UPGRADES.case("a smaller quota does not turn earlier growth into a raised price", "U4.2 A54", rollup_room=9_000)
def _(scenario: Scenario) -> None:
    scenario.bundle(put(GAMMA, value=bytes(1_000)), put(GAMMA, "kv/b", value=bytes(1_000)), max_price=1)
    lowered = change_rollup(scenario.genesis, GAMMA, state_quota=2_400)
    _continue(scenario, rollups=lowered.rollups)
    scenario.bundle(put(GAMMA, "kv/c"), max_price=1)


@UPGRADES.case("an embedded EVM rollup continues with the new gas limit", "U4.1 A33", make=make_ethereum_genesis)
def _(scenario: Scenario) -> None:
    evm = scenario.state.evms[ONE]
    first = scenario.add(encode_plain(pay(ONE)), "a payment")
    _continue(scenario, evm_gas_burst=2**25)
    scenario.repeat(first, expect="SEQUENCE_USED")
    scenario.add(encode_plain(pay(ONE, nonce=1)), "the next payment")
    # A block's gas limit includes three bursts, and the burst has grown by 2^24.
    assert evm.gas_limit == evm.head.gas_limit + 3 * 2**24


@UPGRADES.case(
    "a limit below the reserved state excludes only rollups that reserve some",
    "U4.1 A51.2",
    make=directory.make_network,
)
def _(scenario: Scenario) -> None:
    directory.register(scenario, "notes", vm="key_value", state_quota=1)
    _continue(scenario, registration=replace(directory.OPEN, state_bytes=0))
    directory.register(scenario, "late", vm="key_value", state_quota=1, expect="NO:system:QUOTA_FULL@*")
    directory.register(scenario, "new", vm="transfer", seats=(BOB,))


@UPGRADES.case("a continuation can raise the number of places", "U4.1 A51.2", make=directory.make_network)
def _(scenario: Scenario) -> None:
    directory.register(scenario, "news", vm="data")
    _continue(scenario, registration=replace(directory.OPEN, places=1))
    directory.register(scenario, "late", vm="data", expect="NO:system:DIRECTORY_FULL@*")
    _continue(scenario, registration=replace(directory.OPEN, places=2))
    directory.register(scenario, "late", vm="data")


@UPGRADES.case(
    "unjail makes a candidate of a stake that a lower unit has made eligible",
    "U4.2 K1c.1",
    make=staking.make_staking_genesis,
    powers=staking.FIVE,
    **staking.STRICT,
)
def _(scenario: Scenario) -> None:
    scenario.advance_without("v0", blocks=24)
    staking.run(scenario, ALICE, "unbond", 1)
    _continue(scenario, stake_unit=1_000)
    staking.run(scenario, ALICE, "unjail")
    assert ALICE in scenario.state.staking.candidates


@UPGRADES.case("an external EVM rollup keeps its gas limit", "U4", make=make_ethereum_genesis, executes=REMOTE)
def _(scenario: Scenario) -> None:
    _continue(scenario, evm_max_item_gas=2**25)
    publish(scenario, pay(REMOTE))


@UPGRADES.case("two upgrades keep a newcomer that was elected before them", "U4.1 U4.2 E1", epoch_ms=1_000, **_STAKING)
def _(scenario: Scenario) -> None:
    staking.run(scenario, CAROL, "bond", staking.UNIT)
    staking.set_keys(scenario, CAROL, name="carol", key="carol-key")
    _continue(scenario, is_recovery=False, stake_unit=1_000)
    assert [committee.size for committee in scenario.genesis.committees.values()] == [2, 3]
    _continue(scenario, is_recovery=False)
    scenario.advance(3, restart=True)
    assert set(scenario.list_elected()) == {"v0", "v1", "carol"}


@UPGRADES.case(
    "an upgrade removes a founder at the next election",
    "U4.1 K1",
    make=staking.make_staking_genesis,
    powers=staking.FIVE,
    epoch_ms=1_000,
)
def _(scenario: Scenario) -> None:
    staying = sorted(founder.account for founder in scenario.genesis.founders.validators[1:])
    _continue(scenario, is_recovery=False, allowed_validators=tuple(staying))
    assert "v0" in scenario.list_elected()
    scenario.advance()
    assert "v0" not in scenario.list_elected()


@UPGRADES.case(
    "a limit below the registered gas excludes only rollups that need some",
    "U4.1 A51.2",
    make=directory.make_network,
    epoch_ms=1_000,
)
def _(scenario: Scenario) -> None:
    directory.register(scenario, "chain", vm="evm", state_quota=1)
    _continue(scenario, is_recovery=False, registration=replace(directory.OPEN, gas_per_second=0))
    directory.register(scenario, "late", vm="evm", state_quota=1, expect="NO:system:QUOTA_FULL@*")
    directory.register(scenario, "news", vm="data")


def _expect_raised_versions(scenario: Scenario, is_recovery: bool) -> None:
    """Continue after block 2, which makes 3 the version of a waiting bundle, a new one and an undeclared one."""
    scenario.yes(scenario.bundle(put(DELTA, "kv/a")))
    waiting = scenario.bundle(put(DELTA, "kv/a"), at=3)
    scenario.advance()
    _continue(scenario, is_recovery=is_recovery)
    new = scenario.bundle(put(DELTA, "kv/b"), at=3)
    scenario.early(make_early(waiting, 1), make_early(new, 0), expect="STALE")
    scenario.early(make_early(waiting, 3), make_early(new, 3))
    scenario.advance(restart=True)
    undeclared = scenario.bundle(put(EPSILON), undeclared=[EPSILON], at=4)
    scenario.early(make_early(undeclared, 0, EPSILON), expect="STALE")
    scenario.early(make_early(undeclared, 3, EPSILON))


@UPGRADES.case("an upgrade raises every version", "U4.2 A9f.3", has_executors=True, epoch_ms=2_000)
def _(scenario: Scenario) -> None:
    _expect_raised_versions(scenario, is_recovery=False)


@UPGRADES.case("a recovery raises every version", "U4.2 A9f.3", has_executors=True)
def _(scenario: Scenario) -> None:
    _expect_raised_versions(scenario, is_recovery=True)


@UPGRADES.case("a stored early verdict still counts after an upgrade", "U4.1 A9f.4", has_executors=True, epoch_ms=1_000)
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(put(DELTA), put(EPSILON), at=2)
    scenario.early(make_early(bundle, 0))
    _continue(scenario, is_recovery=False)
    scenario.yes(bundle, EPSILON)
