"""Cases for the registration of rollups and the replacement of executors' keys."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from eth_hash.auto import keccak

from sequencer_spec.encoding import U32_MAX, encode
from sequencer_spec.ethereum import EvmTerms
from sequencer_spec.execution.claims import WITHDRAWALS_ENABLED_KEY
from sequencer_spec.execution.security.execution import make_true_assertion
from sequencer_spec.generators.execution.client_legs import execute
from sequencer_spec.generators.execution.network import (
    ALICE,
    ALPHA,
    BOB,
    CAROL,
    DELTA,
    EPSILON,
    FLAT_FEES,
    ZETA,
    balance,
    change_rollup,
    make_genesis,
    make_rollup,
)
from sequencer_spec.generators.execution.scenario import Scenario, Suite, fail, leg, op, put
from sequencer_spec.generators.inbox import deposit
from sequencer_spec.generators.samples import get_key, get_seed, make_transaction, sign_as_sender
from sequencer_spec.signatures import sign
from sequencer_spec.types.attestation import HeartbeatAttestation
from sequencer_spec.types.directory import ExecutorKey, RollupRequest, compute_possession_bytes
from sequencer_spec.types.genesis import Genesis, Plugin, RegistrationRules, Security

NEW = ZETA + 1
OPEN = RegistrationRules(None, (1,), 20_000_000, 16 << 30)
OPTIMISTIC: dict[str, Any] = {"seats": (BOB,), "gas_per_second": 4_000_000, "security": Security.OPTIMISTIC}
VALIDITY = OPTIMISTIC | {"security": Security.VALIDITY}
SECURED: dict[str, Any] = {"executor_bond": 1_000_000, "challenge_ms": 1_000}
REFUSED = "NO:system:NOT_ALLOWED@*"
CONTRACT = bytes(19) + b"\x01"
STANDARD_STATE = (
    (f"a/{CONTRACT.hex()}", (1).to_bytes(8) + bytes(32) + keccak(b"\x00")),
    (f"c/{keccak(bytes(1)).hex()}/0", b"\x00"),
    (WITHDRAWALS_ENABLED_KEY, b"\x01"),
)


def make_network(last_id: int = 0, registration: RegistrationRules = OPEN, **options: Any) -> Genesis:
    """Return a genesis in which bob owns all seats, and every third block closes an epoch."""
    genesis = make_genesis(**{"has_executors": True, "epoch_ms": 3_000, "registration_fee": 1_000_000, **options})
    rollups = [
        replace(rollup, executors=tuple(replace(executor, account=BOB) for executor in rollup.executors))
        for rollup in genesis.rollups
    ]
    rollups += [make_rollup(last_id, "last", "data", {})] if last_id else []
    return replace(genesis, rollups=tuple(rollups), ethereum_state=STANDARD_STATE, registration=registration)


DIRECTORY = Suite(make_network)


def register(s: Scenario, name: str, vm: str, expect: str = "COMMIT", payer: bytes = ALICE, **fields: Any) -> None:
    """Add an item that registers a rollup."""
    call = op("register", encode(RollupRequest(name, vm, **fields)))
    s.bundle(leg(0, call, signer=payer), payer=payer, expect=expect)


def set_executor(
    s: Scenario, rollup: int, seat: int, key: str, expect: str = "COMMIT", payer: bytes = BOB, owner: bytes = b""
) -> None:
    """Add an item that sets a key, whose proof names `owner` or else the payer."""
    proof = sign(get_seed(key), compute_possession_bytes(s.genesis.network_id, owner or payer, get_key(key)))
    call = op("set_executor", encode(ExecutorKey(rollup, seat, get_key(key), proof)))
    s.bundle(leg(0, call, signer=payer), payer=payer, expect=expect)


@DIRECTORY.case("embedded rollups start with the next epoch", "A50.1 A50.2 A50.3 A51.3 A53.1")
def _(s: Scenario) -> None:
    register(s, "news", "data")
    register(s, "notes", "key_value", state_quota=(512 << 20) + 1)
    s.advance(2)
    s.bundle(leg(NEW, entries=[b"early"]), expect="UNKNOWN_ROLLUP")
    s.advance(restart=True)
    s.bundle(leg(NEW, entries=[b"first"]), put(NEW + 1))
    s.advance(3, restart=True)


@DIRECTORY.case("a registered rollup has the state quota that it paid for", "A53.1")
def _(s: Scenario) -> None:
    register(s, "notes", "key_value", state_quota=50)
    s.advance(3)
    s.bundle(put(NEW, "kv/a"))
    s.bundle(put(NEW, "kv/b"), expect="STATE_FULL")


@DIRECTORY.case("an external rollup starts once every seat has a key", "A50.2 A50.3 A52.3 A53.1")
def _(s: Scenario) -> None:
    register(s, "new", "transfer", seats=(BOB, ALICE))
    set_executor(s, NEW, 0, "new-a")
    s.advance(3)
    s.bundle(put(NEW), within=20, expect="UNKNOWN_ROLLUP")
    set_executor(s, NEW, 1, "new-b", payer=ALICE)
    register(s, "news", "data")
    s.advance(restart=True)
    s.advance(2)
    s.yes(s.bundle(put(ALPHA), put(NEW)), NEW)


@DIRECTORY.case("a new rollup cannot export more than it has received", "A53.2")
def _(s: Scenario) -> None:
    register(s, "new", "transfer", seats=(BOB,))
    set_executor(s, NEW, 0, "new-a")
    s.advance(3)
    s.yes(s.bundle(leg(ALPHA, op("burn", "usd", 5)), leg(NEW, op("mint", "usd", ALICE, 5))), NEW)
    theft = s.bundle(leg(NEW, op("burn", "usd", 6)), leg(ALPHA, op("mint", "usd", ALICE, 6)), expect="RESERVE:new")
    s.yes(theft, NEW, is_false=True)
    s.yes(s.bundle(leg(NEW, op("burn", "usd", 5)), leg(ALPHA, op("mint", "usd", ALICE, 5))), NEW)
    s.advance(2)


@DIRECTORY.case("only bundles from its first height on can send to a new rollup", "A53.3")
def _(s: Scenario) -> None:
    register(s, "new", "transfer", state_quota=1_000)
    s.advance(2)
    send = leg(ALPHA, op("send", NEW, "usd", BOB, 5))
    blocker = s.bundle(leg(ALPHA, op("transfer", "usd", BOB, 1)), put(DELTA))
    s.bundle(send, expect="NO:alpha:BAD_DESTINATION@*", at=4)
    s.advance()
    s.yes(blocker)
    s.bundle(send)
    s.advance()
    s.expected_credits = {4: [5]}


@DIRECTORY.case("a false YES sends nothing to a rollup that started after the bundle", "A19.2", is_negative=True)
def _(s: Scenario) -> None:
    register(s, "new", "transfer", state_quota=1_000)
    s.advance(2)
    bundle = s.bundle(leg(DELTA, op("send", NEW, "usd", BOB, 5)))
    s.advance()
    s.yes(bundle, is_false=True)
    s.expected_credits = {}


@DIRECTORY.case("Ethereum rollups get a derived chain id and the standard state", "A51.3 A53.1")
def _(s: Scenario) -> None:
    terms: dict[str, Any] = {"seats": (BOB,), "gas_per_second": 4_000_000}
    register(s, "one", "evm", funded_address=b"\x11" * 20, **terms)
    register(s, "two", "evm", funded_address=CONTRACT, **terms)
    register(s, "three", "geth", **terms)
    register(s, "four", "counter", seats=(BOB,), plugin=Plugin("1", False), recovery_address=b"\x22" * 20)
    for index in range(4):
        set_executor(s, NEW + index, 0, f"key {index}")
    s.advance(2)
    s.advance(restart=True)


@DIRECTORY.case("a client rollup takes client legs once it has started", "A51.1 A53.1 A58")
def _(s: Scenario) -> None:
    register(s, "new", "client", seats=(BOB,), gas_per_second=50_000_000)
    set_executor(s, NEW, 0, "new-a")
    plain = s.bundle(execute(rollup=NEW), expect="UNKNOWN_ROLLUP")
    while NEW not in s.state.base:
        s.advance()
    s.repeat(plain)
    s.advance(restart=True)


@DIRECTORY.case("a request that no node could serve is malformed", "A51.1")
def _(s: Scenario) -> None:
    gas = 4_000_000
    plugin = Plugin("1", False)
    requests: list[tuple[str, dict[str, Any]]] = [
        ("evm", {"gas_per_second": gas, "state_quota": 1}),
        ("geth", {"gas_per_second": gas, "state_quota": 1}),
        ("counter", {"plugin": plugin, "state_quota": 1}),
        ("counter", {"seats": (BOB,)}),
        ("transfer", {"seats": (BOB,), "plugin": plugin}),
        ("transfer", {"seats": (BOB,) * 17}),
        ("transfer", {}),
        ("transfer", {"seats": (BOB,), "state_quota": 1}),
        ("transfer", {"seats": (BOB,), "gas_per_second": gas}),
        ("transfer", {"seats": (BOB,), "funded_address": CONTRACT}),
        ("evm", {"seats": (BOB,), "gas_per_second": gas - 1}),
        ("evm", {"seats": (BOB,), "gas_per_second": gas, "funded_address": b"short"}),
        ("transfer", {"state_quota": 1, "call_group": 1}),
        ("transfer", {"state_quota": 1, "gas_per_second": gas, "security": Security.OPTIMISTIC}),
        ("transfer", {"seats": (BOB,), "security": Security.OPTIMISTIC}),
        ("counter", {"plugin": plugin, **OPTIMISTIC}),
        ("geth", OPTIMISTIC),
        ("client", OPTIMISTIC),
        ("client", {"gas_per_second": gas, "state_quota": 1}),
        ("client", {"seats": (BOB,), "gas_per_second": gas - 1}),
        ("client", {"seats": (BOB,), "gas_per_second": gas, "funded_address": CONTRACT}),
        ("client", {"seats": (BOB,), "gas_per_second": gas, "plugin": plugin}),
        ("amm", VALIDITY),
        ("data", {"seats": (BOB,)}),
        ("data", {"recovery_address": b"short"}),
        ("data", {"fee_recipient": CONTRACT}),
        ("evm", {"state_quota": 1, "fee_recipient": b"short"}),
    ]
    for vm, fields in requests:
        register(s, "new", vm, "MALFORMED", **fields)
    register(s, "system", "data", "MALFORMED")


@DIRECTORY.case("names and state quotas are handed out once", "A51.2", registration_fee=1_000)
def _(s: Scenario) -> None:
    register(s, "alpha", "data", "NO:system:NAME_TAKEN@*")
    register(s, "new", "transfer", seats=(BOB,))
    register(s, "new", "data", "NO:system:NAME_TAKEN@*", BOB)
    free = 16 << 30
    register(s, "large", "amm", "NO:system:QUOTA_FULL@*", state_quota=free + 1)
    register(s, "large", "amm", state_quota=free)
    register(s, "small", "amm", "NO:system:QUOTA_FULL@*", state_quota=1)


@DIRECTORY.case(
    "only the accounts that the genesis allows can register", "A51.2", registration=RegistrationRules((BOB,))
)
def _(s: Scenario) -> None:
    register(s, "news", "data", "NO:system:NOT_ALLOWED@*")
    register(s, "news", "data", payer=BOB)


@DIRECTORY.case("the registration fee is due for each seat", "A51.2 A51.3", fee_balances={ALICE: 2_500_000})
def _(s: Scenario) -> None:
    register(s, "new", "transfer", "NO:system:INSUFFICIENT@*", seats=(BOB,) * 3)
    register(s, "new", "transfer", seats=(BOB,) * 2)


@DIRECTORY.case("the last rollup id can be taken once", "A51.2", last_id=U32_MAX - 1)
def _(s: Scenario) -> None:
    register(s, "one", "data")
    register(s, "two", "data", "NO:system:DIRECTORY_FULL@*")


@DIRECTORY.case("a certificate under a replaced key fails from the next epoch on", "A50.1 A52.3")
def _(s: Scenario) -> None:
    set_executor(s, EPSILON, 0, "epsilon-b")
    set_executor(s, EPSILON, 0, "epsilon-c")
    s.advance(2, restart=True)
    first = s.bundle(put(EPSILON, "kv/a"))
    second = s.bundle(put(EPSILON, "kv/b"))
    s.yes(first, EPSILON, signers={0: 2}, expect="BAD_SIGNATURE")
    s.yes(first, EPSILON)
    s.advance()
    s.yes(second, EPSILON, expect="BAD_SIGNATURE")
    s.yes(second, EPSILON, signers={0: 1}, expect="BAD_SIGNATURE")
    s.advance(restart=True)
    s.yes(second, EPSILON, signers={0: 2})


@DIRECTORY.case("a verdict that the log has stored outlives its key", "A52.4")
def _(s: Scenario) -> None:
    set_executor(s, EPSILON, 0, "epsilon-b")
    register(s, "news", "data")
    bundle = s.bundle(put(DELTA), put(EPSILON), at=4)
    s.yes(bundle, EPSILON)
    s.advance(3)
    s.yes(bundle, DELTA)


@DIRECTORY.case("only a seat's account sets its key, and no key serves twice", "A52.1 A52.2")
def _(s: Scenario) -> None:
    set_executor(s, DELTA, 0, "fresh", "BAD_SIGNATURE", owner=ALICE)
    s.bundle(leg(0, op("set_executor", encode(ExecutorKey(DELTA, 0, bytes(32), bytes(64))))), expect="MALFORMED")
    for rollup, seat in ((DELTA, 3), (ALPHA, 0), (NEW, 0)):
        set_executor(s, rollup, seat, "fresh", "NO:system:UNKNOWN_SEAT@*")
    set_executor(s, DELTA, 0, "fresh", "NO:system:NOT_ALLOWED@*", ALICE)
    set_executor(s, DELTA, 0, "fresh")
    for key in ("fresh", "delta-a", "zeta-a", "v0"):
        set_executor(s, DELTA, 1, key, "NO:system:KEY_TAKEN@*")


@DIRECTORY.case("a full system state still lets each seat get one key per epoch", "A52.5", room=0)
def _(s: Scenario) -> None:
    set_executor(s, DELTA, 0, "first")
    set_executor(s, DELTA, 0, "second", "STATE_FULL")
    register(s, "news", "data", "STATE_FULL", BOB)
    s.advance(3)
    set_executor(s, DELTA, 0, "second")


def _run(s: Scenario, name: str, *arguments: Any, payer: bytes = ALICE, expect: str = "COMMIT") -> None:
    s.bundle(leg(0, op(name, *arguments), signer=payer), payer=payer, expect=expect)


def _pay_ether(s: Scenario, nonce: int, expect: str = "COMMIT") -> None:
    transaction = sign_as_sender(
        make_transaction(chain_id=s.state.amended_genesis.get_rollup(NEW).chain_id, nonce=nonce)
    )
    s.add(encode((7, EvmTerms(0), [transaction.raw])), "a payment on the new chain", expect)


@DIRECTORY.case("an embedded EVM rollup keeps its gas budget for good", "A51.2 A51.3 A53.4", unbonding_ms=5_000)
def _(s: Scenario) -> None:
    register(s, "one", "evm", REFUSED, state_quota=1, call_group=2)
    register(s, "one", "evm", state_quota=1 << 30, call_group=1, funded_address=make_transaction().sender)
    register(s, "two", "evm", state_quota=1, call_group=1, fee_recipient=CONTRACT)
    register(s, "three", "evm", "NO:system:QUOTA_FULL@*", state_quota=1)
    s.advance(3)
    _pay_ether(s, 0)
    s.advance(3, restart=True)
    _pay_ether(s, 1)
    register(s, "three", "evm", "NO:system:QUOTA_FULL@*", state_quota=1)


@DIRECTORY.case("with an L1, the ether of a new chain comes from deposits", "A51.2 A53.4", has_l1=True)
def _(s: Scenario) -> None:
    register(s, "one", "evm", REFUSED, state_quota=1 << 20, funded_address=CONTRACT)
    register(s, "one", "evm", REFUSED, funded_address=CONTRACT, **OPTIMISTIC)
    register(s, "one", "evm", state_quota=1 << 20)
    register(s, "attested", "evm", seats=(BOB,), gas_per_second=4_000_000, funded_address=CONTRACT)
    s.advance(3)
    with s.inbox_range():
        s.entry(deposit(NEW, bytes(12) + make_transaction().sender, 10**9), "a deposit")
    _pay_ether(s, 0)
    s.advance(3, restart=True)


@DIRECTORY.case("a genesis without gas admits no secured rollup", "A51.2", registration=RegistrationRules(None, (), 0))
def _(s: Scenario) -> None:
    register(s, "new", "transfer", REFUSED, **OPTIMISTIC)
    register(s, "new", "transfer", seats=(BOB,))


@DIRECTORY.case(
    "the registration rules limit the places, which stay taken",
    "A51.2 A51.3",
    unbonding_ms=2_000,
    registration=RegistrationRules(None, state_bytes=1 << 40, places=300),
)
def _(s: Scenario) -> None:
    register(s, "large", "amm", state_quota=299 << 29)
    register(s, "news", "data")
    register(s, "late", "data", "NO:system:DIRECTORY_FULL@*")
    s.advance(6)
    s.bundle(put(NEW))
    register(s, "late", "data", "NO:system:DIRECTORY_FULL@*")


@DIRECTORY.case("secured rollups register, and users escape from them", "A53.4", **SECURED)
def _(s: Scenario) -> None:
    register(s, "new", "transfer", **OPTIMISTIC)
    register(s, "chain", "evm", **OPTIMISTIC)
    register(s, "proven", "transfer", **VALIDITY)
    for index, name in enumerate(("new", "chain", "proven")):
        set_executor(s, NEW + index, 0, f"{name}-a")
    s.advance(3)
    s.bundle(leg(ALPHA, op("send", NEW, "usd", ALICE, 5), op("send", NEW + 2, "usd", ALICE, 6)))
    s.advance(3, restart=True)
    s.certify(make_true_assertion(s.state, NEW, 0), "assertion", expect="UNBONDED")
    _run(s, "bond", 1_000_000, payer=BOB)
    s.certify(make_true_assertion(s.state, NEW, 0), "assertion")
    s.bundle(leg(NEW, op("send", ALPHA, "usd", ALICE, 5)), within=0)
    s.advance(2)
    s.certify(make_true_assertion(s.state, NEW, 1), "assertion")
    s.advance(3)
    s.expected_credits = {4: [5, 6], 11: [5]}


@DIRECTORY.case("a seat passes to the account that has accepted it", "A52.6 A52.7")
def _(s: Scenario) -> None:
    _run(s, "transfer_seat", EPSILON, 0, ALICE, expect=REFUSED)
    _run(s, "transfer_seat", EPSILON, 1, ALICE, payer=BOB, expect="NO:system:UNKNOWN_SEAT@*")
    _run(s, "transfer_seat", EPSILON, 0, ALICE, 0, payer=BOB, expect="NO:system:BAD_ARGUMENT@*")
    _run(s, "transfer_seat", EPSILON, 0, b"short", payer=BOB, expect="NO:system:BAD_ARGUMENT@*")
    _run(s, "transfer_seat", EPSILON, 0, ALICE, payer=BOB)
    s.advance(3)
    set_executor(s, EPSILON, 0, "epsilon-b", payer=ALICE)
    set_executor(s, EPSILON, 0, "epsilon-c")
    s.advance(3, restart=True)
    s.yes(s.bundle(put(EPSILON)), EPSILON, signers={0: 1})
    set_executor(s, EPSILON, 0, "epsilon-d", REFUSED)


@DIRECTORY.case(
    "the other owners refill a slashed seat where it is not liable",
    "A52.6 A52.7",
    is_negative=True,
    fee_balances=dict.fromkeys((ALICE, BOB, CAROL), 10**9),
    **SECURED,
)
def _(s: Scenario) -> None:
    for rollup, name in enumerate(("new", "other"), NEW):
        register(s, name, "transfer", **OPTIMISTIC | {"seats": (BOB, ALICE)})
        set_executor(s, rollup, 0, f"{name}-a")
        set_executor(s, rollup, 1, f"{name}-b", payer=ALICE)
    s.advance(3)
    for account in (BOB, CAROL):
        _run(s, "bond", 1_000_000, payer=account)
    s.yes(s.bundle(fail(NEW)), NEW, is_false=True)
    s.advance(2)
    s.certify(make_true_assertion(s.state, NEW, 0), "assertion")
    _run(s, "transfer_seat", NEW, 0, CAROL, expect=REFUSED)
    s.advance(2)
    _run(s, "transfer_seat", NEW, 0, CAROL, payer=BOB, expect=REFUSED)
    for rollup, name in enumerate(("new", "other"), NEW):
        _run(s, "transfer_seat", rollup, 0, CAROL)
        set_executor(s, rollup, 0, f"{name}-c", payer=CAROL)
    s.advance(3)
    s.certify(HeartbeatAttestation(NEW, 1), "heartbeat", signers={0: 2}, expect="BAD_SIGNATURE")
    s.yes(s.bundle(put(NEW + 1)), NEW + 1, signers={0: 2})


@DIRECTORY.case("bundles cannot take the room of deliveries", "A19", max_pending_items_per_rollup=4)
def _(s: Scenario) -> None:
    for _ in range(4):
        s.bundle(leg(DELTA, op("transfer", "usd", BOB, 1)), expect="PENDING")
    s.bundle(leg(ALPHA, *(op("send", DELTA, "usd", to, n) for n, to in enumerate((BOB, CAROL, BOB, CAROL), 1))))
    s.expected_credits = {1: [2]}


@DIRECTORY.case(
    "a slashed owner keeps control of an attested seat, and of a rollup without another owner", "A52.6", **SECURED
)
def _(s: Scenario) -> None:
    register(s, "new", "transfer", **OPTIMISTIC)
    register(s, "attested", "transfer", seats=(BOB, ALICE))
    set_executor(s, NEW, 0, "new-a")
    s.advance(3)
    _run(s, "bond", 1_000_000, payer=BOB)
    s.yes(s.bundle(fail(NEW)), NEW, is_false=True)
    s.advance(2)
    s.certify(make_true_assertion(s.state, NEW, 0), "assertion")
    s.advance(2)
    assert s.state.staking.stakes[BOB].is_slashed
    for rollup in (NEW, NEW + 1):
        _run(s, "transfer_seat", rollup, 0, CAROL, payer=BOB)


@DIRECTORY.case(
    "a secured send to a validity rollup or an unknown one counts until it is final", "A19 A28.7 W7", **SECURED
)
def _(s: Scenario) -> None:
    register(s, "new", "transfer", **OPTIMISTIC)
    register(s, "proven", "transfer", **VALIDITY)
    set_executor(s, NEW, 0, "new-a")
    set_executor(s, NEW + 1, 0, "proven-a")
    s.advance(3)
    _run(s, "bond", 1_000_000, payer=BOB)
    for destination in (ALPHA, NEW + 1, NEW + 2):
        s.bundle(leg(NEW, op("send", destination, "usd", ALICE, 5)), within=0)
    register(s, "later", "transfer", state_quota=1 << 20)
    s.advance(2)
    assert +s.state.transfers.in_flight == {(NEW, NEW + 1): 1, (NEW, NEW + 2): 1}
    s.certify(make_true_assertion(s.state, NEW, 0), "assertion")
    s.advance(4, restart=True)
    assert not +s.state.transfers.in_flight


@DIRECTORY.case(
    "transfers from a secured rollup wait while a validity rollup has many unproven steps",
    "Z8.3",
    has_l1=True,
    executes=None,
    **SECURED,
)
def _(s: Scenario) -> None:
    register(s, "new", "transfer", **OPTIMISTIC)
    register(s, "proven", "transfer", **VALIDITY)
    set_executor(s, NEW, 0, "new-a")
    set_executor(s, NEW + 1, 0, "proven-a")
    s.advance(3)
    _run(s, "bond", 1_000_000, payer=BOB)
    for _ in range(8):
        with s.inbox_range():
            for _ in range(64):
                s.entry(deposit(NEW + 1, BOB, 1), "deposit")
        s.advance()
    with s.inbox_range():
        s.entry(deposit(NEW, ALICE, 5), "deposit")
    for amount in (2, 3):
        s.bundle(leg(NEW, op("send", NEW + 1, "eth", ALICE, amount)), within=0)
    s.advance(2)
    s.certify(make_true_assertion(s.state, NEW, 0), "assertion")
    s.advance(5)
    assert len(s.state.transfers.queues[NEW + 1].values) == 2


@DIRECTORY.case("a send to a data rollup fails for its destination, and not for a quota", "A28")
def _(s: Scenario) -> None:
    register(s, "news", "data")
    s.advance(3)
    s.bundle(leg(ALPHA, op("send", NEW, "usd", ALICE, 5)), expect="NO:alpha:BAD_DESTINATION@*")


@DIRECTORY.case(
    "the registration fee may take the whole fee balance", "A51.2", fee_balances={ALICE: 1_001_000}, **FLAT_FEES
)
def _(s: Scenario) -> None:
    register(s, "news", "data")


def _make_rich_network() -> Genesis:
    return change_rollup(make_network(), ALPHA, {balance(BOB, "gold"): 2**62})


@DIRECTORY.case("a supply of 2^62 excludes only validity rollups", "A51.2", make=_make_rich_network)
def _(s: Scenario) -> None:
    register(s, "new", "transfer", REFUSED, **VALIDITY)
    register(s, "new", "transfer", **OPTIMISTIC)


@DIRECTORY.case("verdicts and the roots of a closing block outlast a change of the directory", "A50.1 A8.9 A11.6")
def _(s: Scenario) -> None:
    register(s, "news", "data")
    s.bundle(put(ALPHA), put(EPSILON), within=6, expect="TIMEOUT:epsilon")
    s.advance(2)
    s.roots(2)
    s.advance(4)
