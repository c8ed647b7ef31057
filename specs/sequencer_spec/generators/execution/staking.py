"""Cases for staking.md. Alice owns the validator v0, Bob owns v1, and Carol starts without stake."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from eth_hash.auto import keccak
from eth_keys.datatypes import PrivateKey

from sequencer_spec.encoding import encode
from sequencer_spec.ethereum import get_address
from sequencer_spec.generators.execution.network import ALICE, BOB, CAROL, FLAT_FEES, GAMMA, make_genesis
from sequencer_spec.generators.execution.scenario import Scenario, Suite, leg, op
from sequencer_spec.generators.inbox import FREEZE, checkpoint
from sequencer_spec.generators.samples import fill, get_key, get_seed, list_validators
from sequencer_spec.signatures import EQUIVOCATIONS, compute_signing_bytes, sign
from sequencer_spec.types.batch import MAX_BATCH_PAYLOAD_BYTES
from sequencer_spec.types.bundle import Argument
from sequencer_spec.types.genesis import Genesis
from sequencer_spec.types.l1 import L1Config, sign_l1_digest
from sequencer_spec.types.staking import (
    Accusation,
    ConsensusOffence,
    L1Offence,
    Offence,
    Registration,
    list_possession_bytes,
)

UNIT = 1_000_000
L1 = L1Config(31_337, b"\x07" * 20)


def make_staking_genesis(
    powers: tuple[int, ...], has_l1: bool = False, allowed: tuple[bytes, ...] | None = None, **options: Any
) -> Genesis:
    """Return a genesis with validators of these powers and one empty rollup."""
    genesis = make_genesis(fee_balances=dict.fromkeys((ALICE, BOB, CAROL), 10**10), **options)
    validators = tuple(
        replace(
            validator,
            account={"v0": ALICE, "v1": BOB}.get(validator.name),
            l1_address=get_address(get_seed(validator.name)),
        )
        for validator in list_validators(*powers)
    )
    rollups = (genesis.get_rollup(GAMMA),)
    l1 = L1 if has_l1 else None
    return replace(genesis, validators=validators, rollups=rollups, l1=l1, allowed_validators=allowed)


STAKING = Suite(make_staking_genesis, powers=(1, 1, 1, 1), epoch_ms=1_000, unbonding_ms=5_000)
"""Every block is a closing one, so the block at height h belongs to epoch h - 1."""
FIVE = (1, 1, 1, 1, 1)


def run(s: Scenario, payer: bytes, name: str, *arguments: Argument, fails: str = "", expect: str = "COMMIT") -> None:
    """Add a system item, which aborts with the code `fails` if that is given."""
    s.bundle(
        leg(0, op(name, *arguments), signer=payer), payer=payer, expect=f"NO:system:{fails}@*" if fails else expect
    )


def register(
    genesis: Genesis, account: bytes, name: str, key: str, l1: str = "", hosts: Sequence[str] = "abc"
) -> Registration:
    """Return a registration of the keys with these names. Each element of `hosts` names one."""
    l1_key = get_seed(l1 or key)
    encryption_key = get_seed(f"{l1 or key} encryption")
    host_keys: Any = tuple(map(get_key, hosts))
    keys = (get_key(key), get_address(l1_key), PrivateKey(encryption_key).public_key.to_compressed_bytes())
    messages = list_possession_bytes(genesis.network_id, account, (*keys, *host_keys))
    host_proofs: Any = tuple(map(sign, map(get_seed, hosts), messages[3:]))
    return Registration(
        name,
        *keys,
        host_keys,
        "example.org:9000",
        sign(get_seed(key), messages[0]),
        sign_l1_digest(l1_key, keccak(messages[1])),
        sign_l1_digest(encryption_key, keccak(messages[2])),
        host_proofs,
    )


def set_keys(s: Scenario, account: bytes, name: str, key: str, fails: str = "", **keys: str) -> None:
    """Add a `set_keys` with valid proofs."""
    run(s, account, "set_keys", encode(register(s.genesis, account, name, key, **keys)), fails=fails)


def equivocate(genesis: Genesis, key: str, epoch: int, rule: int = 1) -> ConsensusOffence:
    """Return two conflicting signatures of the key with this name."""
    first, second = (
        (digest, sign(get_seed(key), compute_signing_bytes(genesis.hash, epoch, kind, 7, digest)))
        for kind, digest in zip(EQUIVOCATIONS[rule], (fill(0), fill(1)), strict=True)
    )
    return ConsensusOffence(get_key(key), rule, epoch, 7, first, second)


def sign_checkpoint(key: str, epoch: int, content: int) -> tuple[bytes, bytes]:
    """Return a checkpoint for the network's contract with its signature."""
    checkpoint = L1.chain_id.to_bytes(32) + L1.contract.rjust(32, b"\0") + epoch.to_bytes(32) + content.to_bytes(224)
    return checkpoint, sign_l1_digest(get_seed(key), keccak(checkpoint))


def accuse(s: Scenario, offence: Offence, text: str, expect: str = "COMMIT") -> None:
    """Add an unsigned accusation by Carol."""
    s.add(Accusation(CAROL, offence).item_bytes, f"accusation: {text}", expect)


@STAKING.case("the genesis committee stays while nobody stakes", "K1.1 K1.6", powers=(300, 2))
def _(s: Scenario) -> None:
    s.advance()


@STAKING.case("power is exactly proportional to stake", "K1.6")
def _(s: Scenario) -> None:
    run(s, ALICE, "bond", UNIT - 1)
    s.advance()
    assert s.list_elected() == {"v0": 2 * UNIT - 1, "v1": UNIT, "v2": UNIT, "v3": UNIT}


@STAKING.case("powers above 32 bits are scaled down", "K1.6", powers=(2**32 - 1, 7, 1))
def _(s: Scenario) -> None:
    run(s, BOB, "bond", 1)
    s.advance()


@STAKING.case("bond and unbond report their first failure", "K1.3 K1.4")
def _(s: Scenario) -> None:
    run(s, CAROL, "bond", 0, fails="BAD_ARGUMENT")
    run(s, CAROL, "bond", UNIT, 1, fails="BAD_ARGUMENT")
    run(s, CAROL, "bond", 10**10, fails="INSUFFICIENT")
    run(s, CAROL, "bond", UNIT - 1, fails="BELOW_MINIMUM")
    run(s, ALICE, "unbond", 1, 1, fails="BAD_ARGUMENT")
    run(s, ALICE, "unbond", UNIT + 1, fails="INSUFFICIENT")
    run(s, ALICE, "bond", 1)


@STAKING.case("a closed validator set admits only the listed accounts", "K1.3", powers=(1,), allowed=(BOB,))
def _(s: Scenario) -> None:
    run(s, CAROL, "bond", UNIT, fails="NOT_ALLOWED")
    set_keys(s, CAROL, "carol", "c1", fails="NOT_ALLOWED")
    run(s, ALICE, "bond", UNIT)
    run(s, BOB, "bond", UNIT)
    set_keys(s, BOB, "bob", "b1")


@STAKING.case("a large newcomer grows only as it signs", "K1.4 K1.5 K1.6 K2.5 K3.5 K5.3", epoch_ms=6_000)
def _(s: Scenario) -> None:
    run(s, CAROL, "bond", 9_000 * UNIT)
    set_keys(s, CAROL, "carol", "c1")
    s.advance(12, restart=True)
    assert s.list_elected() == dict.fromkeys(("v0", "v1", "v2", "v3", "carol"), 1)
    s.advance(6)
    assert s.list_elected() == dict.fromkeys(("v0", "v1", "v2", "v3"), 4) | {"carol": 9}


@STAKING.case("an offline validator gets no increase and shrinks the budget", "K1.6 K5.1 K5.2 K5.3", epoch_ms=16_000)
def _(s: Scenario) -> None:
    run(s, ALICE, "bond", 9 * UNIT)
    run(s, BOB, "bond", 2 * UNIT)
    s.advance_without("v0", blocks=16)
    assert s.list_elected() == {"v0": UNIT, "v1": 1_333_333, "v2": UNIT, "v3": UNIT}


@STAKING.case("a second change of keys waits until the first has served", "K1.6 K3.5")
def _(s: Scenario) -> None:
    set_keys(s, BOB, "bob", "b1", hosts="def")
    set_keys(s, ALICE, "alice", "a1")
    s.advance()
    assert list(s.list_elected()) == ["v1", "v2", "v3", "alice"]
    s.advance()
    s.advance()
    assert list(s.list_elected()) == ["v2", "v3", "bob", "alice"]


JAILING: dict[str, Any] = {"epoch_ms": 8_000, "jail_min_views": 3}
STRICT = JAILING | {"jail_min_views": 1}
"""Parameters with which one epoch suffices to jail a validator."""


@STAKING.case("two of seven are jailed, and one returns", "K1.3 K5.1 K5.2 K5.3 K5.4 K5.5", powers=(1,) * 7, **JAILING)
def _(s: Scenario) -> None:
    run(s, ALICE, "unjail", fails="NOT_JAILED")
    s.advance_without("v0", "v1", blocks=48)
    assert list(s.list_elected()) == ["v2", "v3", "v4", "v5", "v6"]
    run(s, ALICE, "unjail", 1, fails="BAD_ARGUMENT")
    run(s, ALICE, "unjail")
    s.advance(8, restart=True)
    assert list(s.list_elected()) == ["v0", "v2", "v3", "v4", "v5", "v6"]


@STAKING.case("jailing leaves four full members", "K5.4", **JAILING)
def _(s: Scenario) -> None:
    s.advance_without("v0", blocks=16)
    assert len(s.list_elected()) == 4


@STAKING.case(
    "views that leaders with more than F skip together are not missed", "K5.1 K5.2", powers=(3, 1, 1, 1, 1), **JAILING
)
def _(s: Scenario) -> None:
    s.advance_without("v0", blocks=8)
    assert len(s.list_elected()) == 5


@STAKING.case("newcomers share the budget in order of stake", "K1.5 K1.6", powers=(16,))
def _(s: Scenario) -> None:
    for account, name, hosts, units in ((BOB, "bob", "abc", 2), (CAROL, "carol", "def", 3)):
        run(s, account, "bond", units * UNIT)
        set_keys(s, account, name, name, hosts=hosts)
    s.advance()


@STAKING.case("a departure from four validators waits until a newcomer has signed", "K1.7 K4.1")
def _(s: Scenario) -> None:
    run(s, ALICE, "unbond", UNIT)
    s.advance(8)
    run(s, CAROL, "bond", UNIT)
    set_keys(s, CAROL, "carol", "c1")
    s.advance(24)
    s.advance()


@STAKING.case("a registration without six valid proofs is inadmissible", "K2.1")
def _(s: Scenario) -> None:
    own = register(s.genesis, CAROL, "carol", "c1")
    other = register(s.genesis, CAROL, "carol", "c2", hosts="abd")
    for field in ("public_key", "l1_address", "encryption_key", "hosts"):
        run(s, CAROL, "set_keys", encode(replace(own, **{field: getattr(other, field)})), expect="BAD_SIGNATURE")
    run(s, BOB, "set_keys", encode(own), expect="BAD_SIGNATURE")
    run(s, CAROL, "set_keys", encode(register(s.genesis, CAROL, "carol", "c1", hosts="aab")), expect="MALFORMED")
    run(s, CAROL, "set_keys", encode(replace(own, address="a b")), expect="MALFORMED")
    run(s, CAROL, "set_keys", 1, expect="MALFORMED")


@STAKING.case("keys and names have one owner, and a retired key never returns", "K2.2 K2.3 K2.4 K2.5")
def _(s: Scenario) -> None:
    set_keys(s, CAROL, "v0", "v0", fails="KEY_TAKEN")
    set_keys(s, CAROL, "v0", "c1", fails="NAME_TAKEN")
    set_keys(s, ALICE, "v0", "v0", fails="BAD_ROTATION")
    set_keys(s, ALICE, "v0", "a1")
    set_keys(s, CAROL, "carol", "c1", hosts="dea", fails="KEY_TAKEN")
    s.advance()
    set_keys(s, ALICE, "v0", "a2", hosts="abd", fails="BAD_ROTATION")
    set_keys(s, ALICE, "alice", "a2", l1="a1")
    set_keys(s, ALICE, "alice", "a1", fails="KEY_TAKEN")


@STAKING.case("each kind of equivocation is slashable once", "K1.4 K1.6 K3.1 K3.2 K3.3 K3.4", powers=(1,) * 6)
def _(s: Scenario) -> None:
    for rule in range(1, 7):
        accuse(s, equivocate(s.genesis, f"v{rule - 1}", 0, rule), f"X{rule}")
    accuse(s, equivocate(s.genesis, "v0", 1), "v0 again", "DUPLICATE")


@STAKING.case("a slashed validator leaves a committee of four and cannot return", "K1.3 K1.8 K3.3 K4.4")
def _(s: Scenario) -> None:
    run(s, ALICE, "unbond", 5)
    run(s, BOB, "accuse", encode(equivocate(s.genesis, "v0", 0)))
    run(s, CAROL, "accuse", encode(equivocate(s.genesis, "v0", 0)), fails="SLASHED")
    run(s, ALICE, "bond", UNIT, fails="SLASHED")
    run(s, ALICE, "unbond", 1, fails="SLASHED")
    run(s, ALICE, "unjail", fails="SLASHED")
    set_keys(s, ALICE, "v0", "a1", fails="SLASHED")


@STAKING.case("an accusation is admitted although the state is full", "K3.4", system_state_quota=1)
def _(s: Scenario) -> None:
    accuse(s, equivocate(s.genesis, "v0", 0), "X1")


@STAKING.case(
    "a full system state admits unbonding and one rotation of an elected key", "A28.5 A28.6", system_state_quota=1
)
def _(s: Scenario) -> None:
    run(s, ALICE, "unbond", 1)
    set_keys(s, ALICE, "v0", "a1")
    run(s, ALICE, "set_keys", encode(register(s.genesis, ALICE, "v0", "a2")), expect="STATE_FULL")
    run(s, CAROL, "set_keys", encode(register(s.genesis, CAROL, "carol", "c1", hosts="def")), expect="STATE_FULL")
    run(s, CAROL, "bond", UNIT, expect="STATE_FULL")


@STAKING.case("a false accusation has no effect", "K3.1 K3.2")
def _(s: Scenario) -> None:
    real = equivocate(s.genesis, "v0", 0)
    accuse(s, replace(real, second=real.first), "the same vote twice", "MALFORMED")
    accuse(s, replace(real, rule=3, first=real.second), "a nullify vote with a digest", "MALFORMED")
    accuse(s, replace(real, key=get_key("v1")), "another key", "BAD_SIGNATURE")
    accuse(s, equivocate(s.genesis, "unregistered", 0), "an unregistered key", "STALE")
    accuse(s, equivocate(s.genesis, "v0", 2), "an epoch whose committee is not fixed", "STALE")
    checkpoints = (sign_checkpoint("v0", 0, 1), sign_checkpoint("v0", 0, 2))
    accuse(s, L1Offence(get_address(get_seed("v0")), 0, *checkpoints), "checkpoints without an L1", "WRONG_CHAIN")
    run(s, BOB, "accuse", encode(replace(real, epoch=1)), expect="BAD_SIGNATURE")
    run(s, BOB, "accuse", encode(equivocate(s.genesis, "unregistered", 0)), fails="NOT_LIABLE")


@STAKING.case("two L1 checkpoints for one epoch are slashable", "K3.1 K3.3", has_l1=True)
def _(s: Scenario) -> None:
    offence = L1Offence(get_address(get_seed("v0")), 1, sign_checkpoint("v0", 1, 1), sign_checkpoint("v0", 1, 2))
    accuse(s, replace(offence, second=offence.first), "the same checkpoint twice", "MALFORMED")
    accuse(s, replace(offence, second=sign_checkpoint("v0", 2, 2)), "two epochs", "WRONG_CHAIN")
    accuse(s, replace(offence, second=sign_checkpoint("v1", 1, 2)), "two signers", "BAD_SIGNATURE")
    accuse(s, offence, "B1")


@STAKING.case("unbonding and a new key do not escape an accusation", "K3.2 K3.3 K3.5 K4.2", powers=FIVE)
def _(s: Scenario) -> None:
    run(s, ALICE, "unbond", UNIT)
    set_keys(s, ALICE, "v0", "a1")
    s.advance(5)
    accuse(s, equivocate(s.genesis, "v0", 1), "the retired key")


@STAKING.case("stake is released and its key expires after the unbonding epochs", "K3.2 K4.1 K4.2 K4.4", powers=FIVE)
def _(s: Scenario) -> None:
    run(s, ALICE, "unbond", UNIT)
    s.advance(6)
    s.advance(restart=True)
    accuse(s, equivocate(s.genesis, "v0", 1), "the expired key", "STALE")


@STAKING.case("a jump of block time counts as one epoch of unbonding", "K3.2 K4.2", powers=FIVE)
def _(s: Scenario) -> None:
    run(s, ALICE, "unbond", UNIT)
    s.advance(3)
    s.advance(interval_ms=1_000_000)
    s.advance(2)
    assert s.state.staking.stakes[ALICE].unbonding == UNIT
    accuse(s, equivocate(s.genesis, "v0", 1), "the retired key")


@STAKING.case("stake is held for three epochs after its last", "K4.2 K4.4", powers=FIVE, unbonding_ms=1)
def _(s: Scenario) -> None:
    run(s, ALICE, "unbond", UNIT)
    s.advance(3)
    s.advance()


@STAKING.case("stake is held while its last epoch is not anchored", "K4.3", powers=FIVE, has_l1=True)
def _(s: Scenario) -> None:
    run(s, ALICE, "unbond", UNIT)
    s.advance(10)
    accuse(s, equivocate(s.genesis, "v0", 1), "the retired key")


def _release_by(entry: bytes, s: Scenario) -> None:
    run(s, CAROL, "bond", UNIT)
    run(s, CAROL, "unbond", UNIT)
    s.advance(7)
    for inbox_entry, unbonding in ((checkpoint(0, 1), UNIT), (entry, 0)):
        with s.inbox_range():
            s.entry(inbox_entry, "freeze" if inbox_entry == FREEZE else "checkpoint")
        s.advance()
        assert s.state.staking.stakes[CAROL].unbonding == unbonding


STAKING.case("anchoring its last epoch releases a stake", "K4.3", has_l1=True)(partial(_release_by, checkpoint(1, 2)))
STAKING.case("the freeze releases a stake", "K4.3", has_l1=True)(partial(_release_by, FREEZE))


@STAKING.case("a bond may take the whole fee balance", "K1.3", **FLAT_FEES)
def _(s: Scenario) -> None:
    run(s, CAROL, "bond", 10**10 - 1_000)


@STAKING.case("a registration may keep all keys, and a key is not liable before its first epoch", "K2.2 K3.2")
def _(s: Scenario) -> None:
    set_keys(s, ALICE, "v0", "a1")
    set_keys(s, ALICE, "alice", "a1")
    s.advance()
    accuse(s, equivocate(s.genesis, "a1", 1), "the new key in an earlier epoch", "STALE")
    accuse(s, equivocate(s.genesis, "a1", 2), "the new key in its first epoch")


# The steps of an election


def _join(s: Scenario, amount: int = UNIT) -> None:
    run(s, CAROL, "bond", amount)
    set_keys(s, CAROL, "carol", "c1", hosts="ghi")


def _change_both_keys(s: Scenario) -> None:
    set_keys(s, ALICE, "alice", "a1")
    set_keys(s, BOB, "bob", "b1", hosts="def")


@STAKING.case("scaling leaves every member a power of at least 1", "K1.6", powers=(2**32 - 1, 1), stake_unit=1)
def _(s: Scenario) -> None:
    run(s, ALICE, "bond", 1)
    s.advance()
    assert s.list_elected() == {"v0": 2**31, "v1": 1}


@STAKING.case(
    "a budget below the unit admits a newcomer, who can replace one of two founders",
    "K1.6 K1.7",
    powers=(1, 1),
    epoch_ms=6_000,
)
def _(s: Scenario) -> None:
    _join(s)
    s.advance(30)
    run(s, ALICE, "unbond", UNIT)
    s.advance(6)
    assert list(s.list_elected()) == ["v1", "carol"]


@STAKING.case("a rest of the budget that is below the unit admits no newcomer", "K1.6", powers=(16,))
def _(s: Scenario) -> None:
    _join(s, 3 * UNIT + 1)
    run(s, BOB, "bond", UNIT)
    set_keys(s, BOB, "bob", "b1")
    s.advance()
    assert list(s.list_elected()) == ["v0", "carol"]


STAKING.case("a committee has at most 128 members", "K1.6", powers=(1,) * 128)(_join)
STAKING.case(
    "a committee has no more members than there are lanes that hold the largest batch",
    "K1.6",
    powers=(1,) * ((64 << 20) // (MAX_BATCH_PAYLOAD_BYTES + 1_024)),
    max_batch_bytes=MAX_BATCH_PAYLOAD_BYTES,
)(_join)


@STAKING.case("the larger of two departures from five validators waits", "K1.6 K1.7", powers=(1, 2, 1, 1, 1))
def _(s: Scenario) -> None:
    run(s, ALICE, "unbond", UNIT)
    run(s, BOB, "unbond", 2 * UNIT)
    s.advance()
    assert list(s.list_elected()) == ["v1", "v2", "v3", "v4"]


@STAKING.case("two of seven validators depart together", "K1.6", powers=(1,) * 7)
def _(s: Scenario) -> None:
    for account in (ALICE, BOB):
        run(s, account, "unbond", UNIT)


@STAKING.case("less than a third of the stake changes keys together, and gets no increase", "K1.6", powers=(1,) * 7)
def _(s: Scenario) -> None:
    _change_both_keys(s)
    run(s, ALICE, "bond", UNIT)
    s.advance()
    assert (s.list_elected()["alice"], s.list_elected()["bob"]) == (1, 1)


STAKING.case("a change of keys waits if it reaches exactly a third", "K1.6", powers=(1,) * 6)(_change_both_keys)


@STAKING.case(
    "neither the first change of keys nor that of an offline validator waits",
    "K1.6",
    powers=(2, 1, 1, 1),
    epoch_ms=16_000,
)
def _(s: Scenario) -> None:
    _change_both_keys(s)
    s.advance_without("v1", blocks=16)
    assert list(s.list_elected()) == ["v2", "v3", "alice", "bob"]


@STAKING.case("stake that was unbonded must be proven again", "K5.3", powers=(3, 1, 1, 1), epoch_ms=4_000)
def _(s: Scenario) -> None:
    run(s, ALICE, "unbond", 2 * UNIT)
    s.advance(4)
    run(s, ALICE, "bond", 2 * UNIT)
    s.advance(3)


@STAKING.case(
    "a block proves no stake while its leader is offline, and an epoch without a miss ends that",
    "K5.3",
    epoch_ms=16_000,
    jail_min_views=1,
)
def _(s: Scenario) -> None:
    run(s, ALICE, "bond", 1)
    s.advance(35)
    s.advance_without("v0", blocks=12)
    s.advance()
    assert (s.state.staking.services[ALICE].proven, s.state.staking.services[ALICE].is_offline) == (UNIT, True)
    s.advance(16)
    assert not s.state.staking.services[ALICE].is_offline


@STAKING.case("a validator is not jailed for a key that is being replaced", "K5.3", powers=FIVE, **STRICT)
def _(s: Scenario) -> None:
    set_keys(s, ALICE, "alice", "a1")
    s.advance(7)
    s.advance_without("v0", blocks=9)
    assert "alice" in s.list_elected()


@STAKING.case("a departure waits in place of a jailed validator", "K1.7 K5.5", powers=FIVE, **STRICT)
def _(s: Scenario) -> None:
    run(s, BOB, "unbond", UNIT)
    s.advance_without("v0", blocks=8)
    assert list(s.list_elected()) == ["v1", "v2", "v3", "v4"]


@STAKING.case("only one of five full members is jailed", "K5.4", powers=(1, 1, 2, 2, 2), **STRICT)
def _(s: Scenario) -> None:
    s.advance_without("v0", "v1", blocks=8)
    assert list(s.list_elected()) == ["v1", "v2", "v3", "v4"]


@STAKING.case("one block jails a power of at most F", "K5.4", powers=(1,) * 9, **STRICT)
def _(s: Scenario) -> None:
    s.advance(7)
    # Three leaders in a row would be excused, so the offline ones are spread over the next epoch's schedule.
    committee = s.state.epochs.committees[1]
    offline = [committee.validators[committee.get_leader(view)].name for view in (1, 3, 5)]
    s.advance_without(*offline, blocks=9)
    assert len(s.list_elected()) == 7


@STAKING.case("a newcomer is jailed although there are only four full members", "K5.4", **STRICT)
def _(s: Scenario) -> None:
    _join(s)
    s.advance_without("carol", blocks=24)
    assert "carol" not in s.list_elected()
