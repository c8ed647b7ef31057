"""Cases for the first blocks of a continuation (U4)."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from sequencer_spec.continuation.exports import VerifiedExport
from sequencer_spec.continuation.genesis import name_predecessor, verify_genesis
from sequencer_spec.encoding import encode
from sequencer_spec.ethereum import EvmTerms
from sequencer_spec.execution.security.execution import make_true_assertion
from sequencer_spec.generators.execution import directory, staking, wrappers
from sequencer_spec.generators.execution.network import ALICE, ALPHA, BOB, CAROL, DELTA, GAMMA
from sequencer_spec.generators.execution.scenario import Scenario, Suite, put
from sequencer_spec.generators.execution.security.network import SEND, make_secured_genesis
from sequencer_spec.generators.execution.wrappers import REMOTE, make_ethereum_genesis, pay, publish
from sequencer_spec.generators.samples import get_key, sign_as_sender
from sequencer_spec.types.genesis import GenesisValidator
from sequencer_spec.types.primitives import Address

UPGRADES = Suite()
_STAKING: dict[str, Any] = {"make": staking.make_staking_genesis, "powers": (3, 1), "unbonding_ms": 1}


def _make_validator(key: str, account: Address | None = None, power: int = 1) -> GenesisValidator:
    return GenesisValidator(key, get_key(key), power, "", "", "", account)


def _continue(
    s: Scenario, *validators: GenesisValidator, downtime_ms: int = 0, is_recovery: bool = True, **changes: Any
) -> None:
    """End the block, and begin the first one of a continuation. `changes` are fields of a genesis or parameters."""
    chain = s.replay()
    old = s.genesis
    export = VerifiedExport(old, chain.commitment, chain.state.epochs.current, chain.state.system_state)
    fields = {name: changes.pop(name) for name in list(changes) if hasattr(old, name)}
    founders = validators or (_make_validator(f"w{s.state.height}"),)
    genesis = replace(
        old,
        time_ms=chain.commitment.time_ms + downtime_ms,
        validators=founders if is_recovery else old.validators,
        parameters=replace(old.parameters, **changes),
        predecessor=name_predecessor(export, is_recovery),
        **fields,
    )
    verify_genesis(genesis, export)
    s.upgrade(genesis)


@UPGRADES.case("new validators keep or get their stakes, and old ones unbond", "U4.1 U4.2", epoch_ms=1_000, **_STAKING)
def _(s: Scenario) -> None:
    s.advance(2)
    _continue(s, replace(_make_validator("w0", ALICE), name="v0"), _make_validator("w1", CAROL, 2))
    assert [s.state.staking.stakes[account].bonded // staking.UNIT for account in (ALICE, BOB, CAROL)] == [3, 1, 2]
    staking.run(s, BOB, "unbond", staking.UNIT)
    s.advance(6, restart=True)
    assert (set(s.list_elected()), s.state.staking.stakes[BOB].unbonding) == ({"v0", "w1"}, 0)


@UPGRADES.case("two recoveries within an epoch each restart it", "U4.1 U4.2", epoch_ms=3_000, **_STAKING)
def _(s: Scenario) -> None:
    s.advance(3)
    _continue(s, _make_validator("w0", BOB, 2))
    _continue(s, stake_unit=7)
    s.advance(2, restart=True)
    assert (s.state.epochs.current, s.state.block.is_closing) == (1, True)


@UPGRADES.case("an account that is no longer allowed is not elected", "U4.2 K1", epoch_ms=1_000, **_STAKING)
def _(s: Scenario) -> None:
    staking.run(s, CAROL, "bond", staking.UNIT)
    staking.run(s, CAROL, "unbond", 1)
    staking.set_keys(s, CAROL, "carol", "carol-key")
    _continue(s, _make_validator("w0", power=9), allowed_validators=(), stake_unit=1_000)
    staking.run(s, CAROL, "unbond", 1)
    s.advance()
    assert (CAROL in s.state.staking.candidates, list(s.list_elected())) == (True, ["w0"])


@UPGRADES.case("an upgrade does not end the liability for earlier epochs", "K3.1 K3.2", epoch_ms=1_000, **_STAKING)
def _(s: Scenario) -> None:
    s.advance()
    old = s.genesis
    _continue(s, is_recovery=False, allowed_validators=None)
    epoch = s.genesis.first_epoch
    staking.accuse(s, staking.equivocate(old, "v1", epoch), "the old genesis in a new epoch", "BAD_SIGNATURE")
    staking.accuse(s, staking.equivocate(s.genesis, "v1", epoch - 1), "the new one in an old epoch", "BAD_SIGNATURE")
    staking.accuse(s, staking.equivocate(old, "v1", epoch - 1), "the old genesis in an old epoch")
    staking.accuse(s, staking.equivocate(s.genesis, "v0", epoch), "the new one in a new epoch")


@UPGRADES.case("after a recovery, only signatures under the new genesis prove an offence", "U4.1 G2", **_STAKING)
def _(s: Scenario) -> None:
    old = staking.equivocate(s.genesis, "v1", 0)
    _continue(s)
    staking.accuse(s, old, "v1 under the old genesis", "BAD_SIGNATURE")
    staking.accuse(s, staking.equivocate(s.genesis, "v1", 0), "v1 under the new genesis", "STALE")
    staking.accuse(s, staking.equivocate(s.genesis, "w1", 0), "w1")


@UPGRADES.case("a lower blocking limit applies to a bundle that already blocks", "U4.5 A25", has_executors=True)
def _(s: Scenario) -> None:
    s.hold(within=256, expect="TIMEOUT:delta", at=8)
    s.hold("kv/b", within=256, expect="PENDING")
    s.bundle(put(ALPHA, value=2), at=8)
    _continue(s, max_blocking_ticks=6)
    s.bundle(put(ALPHA, value=3), at=8)
    s.advance(7, restart=True)


@UPGRADES.case("clients' signatures outlast an upgrade, but executors sign again", "U4.1 G2", has_executors=True)
def _(s: Scenario) -> None:
    done = s.bundle(put(GAMMA))
    waiting = s.hold(at=2)
    early = s.bundle(put(GAMMA, value=2), window=(2, 9), deps=[done], expect="NOT_YET_VALID")
    verdict = s.yes(s.bundle(put(DELTA, "kv/b"), payer=BOB))
    _continue(s)
    s.repeat(done, "SEQUENCE_USED")
    s.repeat(early)
    s.repeat(verdict, "BAD_SIGNATURE")
    s.yes(waiting)


@UPGRADES.case(
    "a waiting bundle pays the new prices, but at most its deposit for keys",
    "U4.1 A25 A28",
    has_executors=True,
    executes=DELTA,
    fee_balances={ALICE: 10**9, BOB: 10**6},
)
def _(s: Scenario) -> None:
    funded = s.hold()
    unfunded = s.hold("kv/b", payer=BOB, expect="STATE_UNFUNDED")
    s.hold("kv/c", within=6, expect="TIMEOUT:delta", at=7)
    s.advance(4)
    _continue(s, fee_base=10**9, fee_per_state_byte=10**5)
    s.yes(funded)
    s.yes(unfunded)
    s.advance()


@UPGRADES.case(
    "neither downtime nor a lower challenge_ms ends an open window", "W11.1 W11.4", make=make_secured_genesis
)
def _(s: Scenario) -> None:
    s.yes(s.bundle(SEND))
    s.advance(2)
    s.certify(make_true_assertion(s.state, DELTA, 0), "true assertion")
    _continue(s, downtime_ms=60_000, challenge_ms=1)
    s.advance(5)
    s.expected_credits = {6: [5]}


@UPGRADES.case(
    "registered rollups stay, and a raised quota applies", "U4.1 U4.2", make=directory.make_network, rollup_room=0
)
def _(s: Scenario) -> None:
    directory.register(s, "notes", "key_value", state_quota=100)
    s.advance(3)
    directory.register(s, "chain", "evm", seats=(BOB,), gas_per_second=4_000_000)
    directory.set_executor(s, directory.NEW + 1, 0, "chain-a")
    s.bundle(put(ALPHA), expect="STATE_FULL")
    alpha, *others = s.genesis.rollups
    _continue(s, rollups=(replace(alpha, state_quota=9_000), *others), evm_max_item_gas=2**25)
    s.bundle(put(ALPHA), put(directory.NEW))
    s.advance(3, restart=True)
    assert directory.NEW + 1 in s.state.base


@UPGRADES.case("a smaller quota does not turn earlier growth into a raised price", "U4.2 A54", rollup_room=9_000)
def _(s: Scenario) -> None:
    s.bundle(put(GAMMA, value=bytes(1_000)), put(GAMMA, "kv/b", value=bytes(1_000)), max_price=1)
    rollups = (replace(rollup, state_quota=2_400) if rollup.id == GAMMA else rollup for rollup in s.genesis.rollups)
    _continue(s, rollups=tuple(rollups))
    s.bundle(put(GAMMA, "kv/c"), max_price=1)


@UPGRADES.case(
    "an embedded EVM rollup continues with the new gas limit", "U4.1 A33", make=wrappers.make_ethereum_genesis
)
def _(s: Scenario) -> None:
    rollup = wrappers.ONE
    evm = s.state.evms[wrappers.ONE]
    first = s.add(encode((7, EvmTerms(), [sign_as_sender(wrappers.pay(rollup)).raw])), "a payment")
    _continue(s, evm_gas_burst=2**25)
    s.repeat(first, "SEQUENCE_USED")
    s.add(encode((7, EvmTerms(), [sign_as_sender(wrappers.pay(rollup, nonce=1)).raw])), "the next payment")
    assert evm.gas_limit == evm.head.gas_limit + 3 * 2**24


@UPGRADES.case(
    "a limit below the reserved state excludes only rollups that reserve some",
    "U4.1 A51.2",
    make=directory.make_network,
)
def _(s: Scenario) -> None:
    directory.register(s, "notes", "key_value", state_quota=1)
    _continue(s, registration=replace(directory.OPEN, state_bytes=0))
    directory.register(s, "late", "key_value", "NO:system:QUOTA_FULL@*", state_quota=1)
    directory.register(s, "new", "transfer", seats=(BOB,))


@UPGRADES.case("a continuation can raise the number of places", "U4.1 A51.2", make=directory.make_network)
def _(s: Scenario) -> None:
    directory.register(s, "news", "data")
    _continue(s, registration=replace(directory.OPEN, places=1))
    directory.register(s, "late", "data", "NO:system:DIRECTORY_FULL@*")
    _continue(s, registration=replace(directory.OPEN, places=2))
    directory.register(s, "late", "data")


@UPGRADES.case(
    "unjail makes a candidate of a stake that a lower unit has made eligible",
    "U4.2 K1.5",
    make=staking.make_staking_genesis,
    powers=staking.FIVE,
    **staking.STRICT,
)
def _(s: Scenario) -> None:
    s.advance_without("v0", blocks=24)
    staking.run(s, ALICE, "unbond", 1)
    _continue(s, stake_unit=1_000)
    staking.run(s, ALICE, "unjail")
    assert ALICE in s.state.staking.candidates


@UPGRADES.case("an external EVM rollup keeps its gas limit", "U4", make=make_ethereum_genesis, executes=REMOTE)
def _(s: Scenario) -> None:
    _continue(s, evm_max_item_gas=2**25)
    publish(s, pay(REMOTE))


@UPGRADES.case("two upgrades keep a newcomer that was elected before them", "U4.1 U4.2 E1", epoch_ms=1_000, **_STAKING)
def _(s: Scenario) -> None:
    staking.run(s, CAROL, "bond", staking.UNIT)
    staking.set_keys(s, CAROL, "carol", "carol-key")
    _continue(s, is_recovery=False, stake_unit=1_000)
    assert [committee.size for committee in s.genesis.committees.values()] == [2, 3]
    _continue(s, is_recovery=False)
    s.advance(3, restart=True)
    assert set(s.list_elected()) == {"v0", "v1", "carol"}


@UPGRADES.case(
    "an upgrade removes a founder at the next election",
    "U4.1 K1",
    make=staking.make_staking_genesis,
    powers=staking.FIVE,
    epoch_ms=1_000,
)
def _(s: Scenario) -> None:
    staying = sorted(founder.account for founder in s.genesis.founders.validators[1:])
    _continue(s, is_recovery=False, allowed_validators=tuple(staying))
    assert "v0" in s.list_elected()
    s.advance()
    assert "v0" not in s.list_elected()


@UPGRADES.case(
    "a limit below the registered gas excludes only rollups that need some",
    "U4.1 A51.2",
    make=directory.make_network,
    epoch_ms=1_000,
)
def _(s: Scenario) -> None:
    directory.register(s, "chain", "evm", state_quota=1)
    _continue(s, is_recovery=False, registration=replace(directory.OPEN, gas_per_second=0))
    directory.register(s, "late", "evm", "NO:system:QUOTA_FULL@*", state_quota=1)
    directory.register(s, "news", "data")
