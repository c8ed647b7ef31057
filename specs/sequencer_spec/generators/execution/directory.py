"""Cases for the registration of rollups and the replacement of executors' keys."""

from dataclasses import replace
from functools import partial
from typing import Any

from sequencer_spec.encoding import U32_MAX, encode
from sequencer_spec.execution.claims import WITHDRAWALS_ENABLED_KEY
from sequencer_spec.execution.executor import make_root_attestation
from sequencer_spec.execution.secured_rollups.execution import make_true_assertion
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
from sequencer_spec.generators.execution.staking import run
from sequencer_spec.generators.execution.wrappers import ALICE_ADDRESS, encode_plain, make_contract_state
from sequencer_spec.generators.inbox import deposit
from sequencer_spec.generators.samples import get_key, get_seed, make_transaction
from sequencer_spec.signatures import sign
from sequencer_spec.types.attestation import HeartbeatAttestation
from sequencer_spec.types.directory import ExecutorKey, RollupRequest, compute_possession_bytes
from sequencer_spec.types.genesis import Genesis, Plugin, RegistrationRules, Security
from sequencer_spec.types.steps import Applied
from sequencer_spec.types.transfer import Transfer

NEW = ZETA + 1
"""The id of the first rollup that a case registers."""
OPEN = RegistrationRules(accounts=None, call_groups=(1,), gas_per_second=20_000_000, state_bytes=16 << 30)
CLOSED = RegistrationRules()
"""Nobody can register, so a node needs none of the extensions that add a kind of rollup (N1)."""
OPTIMISTIC: dict[str, Any] = {"seats": (BOB,), "gas_per_second": 4_000_000, "security": Security.OPTIMISTIC}
VALIDITY: dict[str, Any] = OPTIMISTIC | {"security": Security.VALIDITY}
SECURED: dict[str, Any] = {"executor_bond": 1_000_000, "challenge_ms": 1_000}
REFUSED = "NO:system:NOT_ALLOWED@*"
CONTRACT = bytes(19) + b"\x01"
STANDARD_STATE = (*make_contract_state(CONTRACT, b"\x00").items(), (WITHDRAWALS_ENABLED_KEY, b"\x01"))
PLUGIN = Plugin(version="1", has_balances=False)


def make_network(last_id: int = 0, registration: RegistrationRules = OPEN, **options: Any) -> Genesis:
    """Return a genesis in which bob owns all seats, and every third block closes an epoch."""
    genesis = make_genesis(**{"has_executors": True, "epoch_ms": 3_000, "registration_fee": 1_000_000, **options})
    rollups = [
        replace(rollup, executors=tuple(replace(executor, account=BOB) for executor in rollup.executors))
        for rollup in genesis.rollups
    ]
    if last_id:
        rollups.append(make_rollup(last_id, "last", "data", {}))
    return replace(genesis, rollups=tuple(rollups), ethereum_state=STANDARD_STATE, registration=registration)


DIRECTORY = Suite(make_network)


def register(
    scenario: Scenario, name: str, vm: str, expect: str = "COMMIT", payer: bytes = ALICE, **fields: Any
) -> None:
    """Add an item that registers a rollup."""
    run(scenario, payer, "register", encode(RollupRequest(name, vm, **fields)), expect=expect)


def set_executor(
    scenario: Scenario, rollup: int, seat: int, key: str, expect: str = "COMMIT", payer: bytes = BOB, owner: bytes = b""
) -> None:
    """Add an item that sets a key, whose proof names `owner` or else the payer."""
    proof = sign(get_seed(key), compute_possession_bytes(scenario.genesis.network_id, owner or payer, get_key(key)))
    run(scenario, payer, "set_executor", encode(ExecutorKey(rollup, seat, get_key(key), proof)), expect=expect)


def certify_first_roots(scenario: Scenario, *rollups: int) -> None:
    """Certify the standard states of registered rollups at the previous height, so that they take items."""
    height = scenario.state.height - 1
    for rollup in rollups:
        roots = replace(make_root_attestation(scenario.state, rollup), height=height, resolved_height=height)
        scenario.certify(roots, "first roots")


def _assert_segment(scenario: Scenario, segment: int, expect: str = "COMMIT") -> None:
    """Certify the true assertion on a segment of the first registered rollup."""
    scenario.certify(make_true_assertion(scenario.state, NEW, segment), "assertion", expect=expect)


@DIRECTORY.case("an epoch without items adds no rollup", "A50", registration=CLOSED)
def _(scenario: Scenario) -> None:
    scenario.advance(2)


@DIRECTORY.case("an account registers one data rollup", "A51")
def _(scenario: Scenario) -> None:
    register(scenario, "news", vm="data")


@DIRECTORY.case("embedded rollups start with the next epoch", "A50.1 A50.2 A50.3 A51.3 A53.1")
def _(scenario: Scenario) -> None:
    register(scenario, "news", vm="data")
    # One place covers a quota of 512 MiB, so this rollup takes two.
    register(scenario, "notes", vm="key_value", state_quota=(512 << 20) + 1)
    scenario.advance(2)
    scenario.bundle(leg(NEW, entries=[b"early"]), expect="UNKNOWN_ROLLUP")
    scenario.advance(restart=True)
    scenario.bundle(leg(NEW, entries=[b"first"]), put(NEW + 1))
    scenario.advance(3, restart=True)


@DIRECTORY.case("a registered rollup has the state quota that it paid for", "A53.1")
def _(scenario: Scenario) -> None:
    # The quota holds one entry of 36 bytes, but not two.
    register(scenario, "notes", vm="key_value", state_quota=50)
    scenario.advance(3)
    scenario.bundle(put(NEW, "kv/a"))
    scenario.bundle(put(NEW, "kv/b"), expect="STATE_FULL")


@DIRECTORY.case("an external rollup starts once every seat has a key", "A50.2 A50.3 A52.3 A53.1")
def _(scenario: Scenario) -> None:
    register(scenario, "new", vm="transfer", seats=(BOB, ALICE, BOB))
    set_executor(scenario, NEW, seat=0, key="new-a")
    set_executor(scenario, NEW, seat=2, key="new-c")
    scenario.advance(3)
    scenario.bundle(put(NEW), expect="UNKNOWN_ROLLUP")
    set_executor(scenario, NEW, seat=1, key="new-b", payer=ALICE)
    register(scenario, "news", vm="data")
    scenario.advance(restart=True)
    scenario.advance(2)
    certify_first_roots(scenario, NEW)
    bundle = scenario.bundle(put(ALPHA), put(NEW))
    scenario.yes(bundle, NEW)


@DIRECTORY.case("a new rollup cannot export more than it has received", "A53.2")
def _(scenario: Scenario) -> None:
    register(scenario, "new", vm="transfer", seats=(BOB,))
    set_executor(scenario, NEW, seat=0, key="new-a")
    scenario.advance(3)
    certify_first_roots(scenario, NEW)
    funding = scenario.bundle(leg(ALPHA, op("burn", "usd", 5)), leg(NEW, op("mint", "usd", ALICE, 5)))
    scenario.yes(funding, NEW)
    theft = scenario.bundle(
        leg(NEW, op("burn", "usd", 6)), leg(ALPHA, op("mint", "usd", ALICE, 6)), expect="RESERVE:new"
    )
    scenario.yes(theft, NEW, is_false=True)
    export = scenario.bundle(leg(NEW, op("burn", "usd", 5)), leg(ALPHA, op("mint", "usd", ALICE, 5)))
    scenario.yes(export, NEW)
    scenario.advance(2)


@DIRECTORY.case("only bundles from its first height on can send to a new rollup", "A53.3")
def _(scenario: Scenario) -> None:
    register(scenario, "new", vm="transfer", state_quota=1_000)
    scenario.advance(2)
    send = leg(ALPHA, op("send", NEW, "usd", BOB, 5))
    blocker = scenario.bundle(leg(ALPHA, op("transfer", "usd", BOB, 1)), put(DELTA))
    scenario.bundle(send, expect="NO:alpha:BAD_DESTINATION@*", at=4)
    scenario.advance()
    scenario.yes(blocker)
    scenario.bundle(send)
    scenario.advance()
    scenario.expected_credits = {4: [5]}


@DIRECTORY.case("a false YES sends nothing to a rollup that started after the bundle", "A19.2", is_negative=True)
def _(scenario: Scenario) -> None:
    register(scenario, "new", vm="transfer", state_quota=1_000)
    scenario.advance(2)
    bundle = scenario.bundle(leg(DELTA, op("send", NEW, "usd", BOB, 5)))
    scenario.advance()
    scenario.yes(bundle, is_false=True)
    scenario.expected_credits = {}


@DIRECTORY.case("Ethereum rollups get a derived chain id and the standard state", "A51.3 A53.1")
def _(scenario: Scenario) -> None:
    register(scenario, "one", vm="evm", seats=(BOB,), gas_per_second=4_000_000, funded_address=b"\x11" * 20)
    register(scenario, "two", vm="evm", seats=(BOB,), gas_per_second=4_000_000, funded_address=CONTRACT)
    register(scenario, "three", vm="geth", seats=(BOB,), gas_per_second=4_000_000)
    register(scenario, "four", vm="counter", seats=(BOB,), plugin=PLUGIN, recovery_address=b"\x22" * 20)
    for index in range(4):
        set_executor(scenario, NEW + index, seat=0, key=f"key {index}")
    scenario.advance(2)
    scenario.advance(restart=True)


@DIRECTORY.case("a client rollup takes client legs once it has started", "A51.1 A53.1 A58")
def _(scenario: Scenario) -> None:
    register(scenario, "new", vm="client", seats=(BOB,), gas_per_second=50_000_000)
    set_executor(scenario, NEW, seat=0, key="new-a")
    plain = scenario.bundle(execute(rollup=NEW), no_verdict=True, expect="UNKNOWN_ROLLUP")
    while NEW not in scenario.state.base:
        scenario.advance()
    certify_first_roots(scenario, NEW)
    scenario.repeat(plain)
    scenario.advance(restart=True)


@DIRECTORY.case("a request that no node could serve is malformed", "A51.1", registration=CLOSED)
def _(scenario: Scenario) -> None:
    min_gas = 4_000_000
    refuse = partial(register, scenario, "new", expect="MALFORMED")

    # A rollup without seats is embedded, so it has no gas rate, no geth and no plug-in.
    refuse(vm="evm", gas_per_second=min_gas, state_quota=1)
    refuse(vm="geth", gas_per_second=min_gas, state_quota=1)
    refuse(vm="counter", plugin=PLUGIN, state_quota=1)

    # A field is missing, out of range, or meant for another kind of rollup.
    refuse(vm="counter", seats=(BOB,))
    refuse(vm="transfer", seats=(BOB,), plugin=PLUGIN)
    refuse(vm="transfer", seats=(BOB,) * 17)
    refuse(vm="transfer")
    refuse(vm="transfer", seats=(BOB,), state_quota=1)
    refuse(vm="transfer", seats=(BOB,), gas_per_second=min_gas)
    refuse(vm="transfer", seats=(BOB,), funded_address=CONTRACT)
    refuse(vm="evm", seats=(BOB,), gas_per_second=min_gas - 1)
    refuse(vm="evm", seats=(BOB,), gas_per_second=min_gas, funded_address=b"short")
    refuse(vm="transfer", state_quota=1, call_group=1)

    # An optimistic rollup needs seats, a gas rate and a VM that validators can run.
    refuse(vm="transfer", state_quota=1, gas_per_second=min_gas, security=Security.OPTIMISTIC)
    refuse(vm="transfer", seats=(BOB,), security=Security.OPTIMISTIC)
    refuse(vm="counter", plugin=PLUGIN, **OPTIMISTIC)
    refuse(vm="geth", **OPTIMISTIC)
    refuse(vm="client", **OPTIMISTIC)

    # A client rollup needs seats and a gas rate, and has neither ether nor a plug-in.
    refuse(vm="client", gas_per_second=min_gas, state_quota=1)
    refuse(vm="client", seats=(BOB,), gas_per_second=min_gas - 1)
    refuse(vm="client", seats=(BOB,), gas_per_second=min_gas, funded_address=CONTRACT)
    refuse(vm="client", seats=(BOB,), gas_per_second=min_gas, plugin=PLUGIN)

    refuse(vm="amm", **VALIDITY)
    refuse(vm="data", seats=(BOB,))
    refuse(vm="data", recovery_address=b"short")
    refuse(vm="data", fee_recipient=CONTRACT)
    refuse(vm="evm", state_quota=1, fee_recipient=b"short")
    register(scenario, "system", vm="data", expect="MALFORMED")


@DIRECTORY.case("names and state quotas are handed out once", "A51.2", registration_fee=1_000)
def _(scenario: Scenario) -> None:
    register(scenario, "alpha", vm="data", expect="NO:system:NAME_TAKEN@*")
    register(scenario, "new", vm="transfer", seats=(BOB,))
    register(scenario, "new", vm="data", payer=BOB, expect="NO:system:NAME_TAKEN@*")
    register(scenario, "large", vm="amm", state_quota=OPEN.state_bytes + 1, expect="NO:system:QUOTA_FULL@*")
    register(scenario, "large", vm="amm", state_quota=OPEN.state_bytes)
    register(scenario, "small", vm="amm", state_quota=1, expect="NO:system:QUOTA_FULL@*")


@DIRECTORY.case(
    "only the accounts that the genesis allows can register", "A51.2", registration=RegistrationRules(accounts=(BOB,))
)
def _(scenario: Scenario) -> None:
    register(scenario, "news", vm="data", expect=REFUSED)
    register(scenario, "news", vm="data", payer=BOB)


@DIRECTORY.case("the registration fee is due for each seat", "A51.2 A51.3", fee_balances={ALICE: 2_500_000})
def _(scenario: Scenario) -> None:
    register(scenario, "new", vm="transfer", seats=(BOB,) * 3, expect="NO:system:INSUFFICIENT@*")
    register(scenario, "new", vm="transfer", seats=(BOB,))


@DIRECTORY.case("a rollup cannot register with an even number of seats", "A51.2")
def _(scenario: Scenario) -> None:
    for count in (2, 4, 16):
        register(scenario, "new", vm="transfer", seats=(BOB,) * count, expect=REFUSED)
    register(scenario, "new", vm="transfer", seats=(BOB,) * 15)


@DIRECTORY.case("the last rollup id can be taken once", "A51.2", last_id=U32_MAX - 1)
def _(scenario: Scenario) -> None:
    register(scenario, "one", vm="data")
    register(scenario, "two", vm="data", expect="NO:system:DIRECTORY_FULL@*")


@DIRECTORY.case(
    "a certificate under a replaced key fails from the next epoch on", "A50.1 A50.3 A52.3", registration=CLOSED
)
def _(scenario: Scenario) -> None:
    with_key_b = {0: 1}
    with_key_c = {0: 2}
    set_executor(scenario, EPSILON, seat=0, key="epsilon-b")
    set_executor(scenario, EPSILON, seat=0, key="epsilon-c")
    scenario.advance(2, restart=True)
    first = scenario.bundle(put(EPSILON, "kv/a"))
    second = scenario.bundle(put(EPSILON, "kv/b"))
    scenario.yes(first, EPSILON, signers=with_key_c, expect="BAD_SIGNATURE")
    scenario.yes(first, EPSILON)
    scenario.advance()
    scenario.yes(second, EPSILON, expect="BAD_SIGNATURE")
    scenario.yes(second, EPSILON, signers=with_key_b, expect="BAD_SIGNATURE")
    scenario.advance(restart=True)
    scenario.yes(second, EPSILON, signers=with_key_c)


@DIRECTORY.case("a verdict that the log has stored outlives its key", "A52.4")
def _(scenario: Scenario) -> None:
    set_executor(scenario, EPSILON, seat=0, key="epsilon-b")
    register(scenario, "news", vm="data")
    bundle = scenario.bundle(put(DELTA), put(EPSILON), at=4)
    scenario.yes(bundle, EPSILON)
    scenario.advance(3)
    scenario.yes(bundle, DELTA)


@DIRECTORY.case("only a seat's account sets its key, and no key serves twice", "A52.1 A52.2", registration=CLOSED)
def _(scenario: Scenario) -> None:
    set_executor(scenario, DELTA, seat=0, key="fresh", owner=ALICE, expect="BAD_SIGNATURE")
    zero_key = ExecutorKey(DELTA, 0, bytes(32), bytes(64))
    run(scenario, ALICE, "set_executor", encode(zero_key), expect="MALFORMED")
    set_executor(scenario, DELTA, seat=3, key="fresh", expect="NO:system:UNKNOWN_SEAT@*")
    set_executor(scenario, ALPHA, seat=0, key="fresh", expect="NO:system:UNKNOWN_SEAT@*")
    set_executor(scenario, NEW, seat=0, key="fresh", expect="NO:system:UNKNOWN_SEAT@*")
    set_executor(scenario, DELTA, seat=0, key="fresh", payer=ALICE, expect=REFUSED)
    set_executor(scenario, DELTA, seat=0, key="fresh")
    for key in ("fresh", "delta-a", "zeta-a", "v0"):
        set_executor(scenario, DELTA, seat=1, key=key, expect="NO:system:KEY_TAKEN@*")


@DIRECTORY.case("a full system state still lets each seat get one key per epoch", "A52.5", room=0)
def _(scenario: Scenario) -> None:
    set_executor(scenario, DELTA, seat=0, key="first")
    set_executor(scenario, DELTA, seat=0, key="second", expect="STATE_FULL")
    register(scenario, "news", vm="data", payer=BOB, expect="STATE_FULL")
    scenario.advance(3)
    set_executor(scenario, DELTA, seat=0, key="second")


@DIRECTORY.case(
    "without registration, a key changes in a full state and its verdicts stay",
    "A52.4 A52.5",
    registration=CLOSED,
    room=0,
)
def _(scenario: Scenario) -> None:
    set_executor(scenario, EPSILON, seat=0, key="epsilon-b")
    set_executor(scenario, EPSILON, seat=0, key="epsilon-c", expect="STATE_FULL")
    bundle = scenario.bundle(leg(DELTA), leg(EPSILON), payer=BOB, at=4)
    scenario.yes(bundle, EPSILON)
    scenario.advance(3)
    scenario.yes(bundle, DELTA)


@DIRECTORY.case("nobody can register if the allowed registrants are empty", "A51.2", registration=CLOSED)
def _(scenario: Scenario) -> None:
    register(scenario, "news", vm="data", expect=REFUSED)


def _pay_ether(scenario: Scenario, nonce: int) -> None:
    chain_id = scenario.state.amended_genesis.get_rollup(NEW).chain_id
    scenario.add(encode_plain(make_transaction(chain_id=chain_id, nonce=nonce)), "a payment on the new chain")


@DIRECTORY.case("an embedded EVM rollup keeps its gas budget for good", "A51.2 A51.3 A53.4", unbonding_ms=5_000)
def _(scenario: Scenario) -> None:
    register(scenario, "one", vm="evm", state_quota=1, call_group=2, expect=REFUSED)
    register(scenario, "one", vm="evm", state_quota=1 << 30, call_group=1, funded_address=ALICE_ADDRESS)
    register(scenario, "two", vm="evm", state_quota=1, call_group=1, fee_recipient=CONTRACT)
    register(scenario, "three", vm="evm", state_quota=1, expect="NO:system:QUOTA_FULL@*")
    scenario.advance(3)
    _pay_ether(scenario, nonce=0)
    scenario.advance(3, restart=True)
    _pay_ether(scenario, nonce=1)
    register(scenario, "three", vm="evm", state_quota=1, expect="NO:system:QUOTA_FULL@*")


@DIRECTORY.case("with an L1, the ether of a new chain comes from deposits", "A51.2 A53.4", has_l1=True)
def _(scenario: Scenario) -> None:
    register(scenario, "one", vm="evm", state_quota=1 << 20, funded_address=CONTRACT, expect=REFUSED)
    register(scenario, "one", vm="evm", funded_address=CONTRACT, **OPTIMISTIC, expect=REFUSED)
    register(scenario, "one", vm="evm", state_quota=1 << 20)
    register(scenario, "attested", vm="evm", seats=(BOB,), gas_per_second=4_000_000, funded_address=CONTRACT)
    scenario.advance(3)
    with scenario.inbox_range():
        scenario.entry(deposit(NEW, bytes(12) + ALICE_ADDRESS, 10**9), "a deposit")
    _pay_ether(scenario, nonce=0)
    scenario.advance(3, restart=True)


@DIRECTORY.case(
    "a genesis without gas admits no secured rollup",
    "A51.2",
    registration=RegistrationRules(accounts=None, gas_per_second=0),
)
def _(scenario: Scenario) -> None:
    register(scenario, "new", vm="transfer", **OPTIMISTIC, expect=REFUSED)
    register(scenario, "new", vm="transfer", seats=(BOB,))


@DIRECTORY.case(
    "the registration rules limit the places, which stay taken",
    "A51.2 A51.3",
    unbonding_ms=2_000,
    registration=RegistrationRules(accounts=None, state_bytes=1 << 40, places=300),
)
def _(scenario: Scenario) -> None:
    bytes_per_place = 512 << 20
    register(scenario, "large", vm="amm", state_quota=299 * bytes_per_place)
    register(scenario, "news", vm="data")
    register(scenario, "late", vm="data", expect="NO:system:DIRECTORY_FULL@*")
    scenario.advance(6)
    scenario.bundle(put(NEW))
    register(scenario, "late", vm="data", expect="NO:system:DIRECTORY_FULL@*")


@DIRECTORY.case("secured rollups register, and users escape from them", "A53.4", **SECURED)
def _(scenario: Scenario) -> None:
    register(scenario, "new", vm="transfer", **OPTIMISTIC)
    register(scenario, "chain", vm="evm", **OPTIMISTIC)
    register(scenario, "proven", vm="transfer", **VALIDITY)
    for rollup, name in enumerate(("new", "chain", "proven"), start=NEW):
        set_executor(scenario, rollup, seat=0, key=f"{name}-a")
    scenario.advance(3)
    scenario.certify(
        replace(make_root_attestation(scenario.state, NEW), height=3, resolved_height=3),
        "first roots",
        expect="UNBONDED",
    )
    run(scenario, BOB, "bond", 1_000_000)
    certify_first_roots(scenario, NEW, NEW + 2)
    scenario.bundle(leg(ALPHA, op("send", NEW, "usd", ALICE, 5), op("send", NEW + 2, "usd", ALICE, 6)))
    scenario.advance(3, restart=True)
    _assert_segment(scenario, 0)
    scenario.bundle(leg(NEW, op("send", ALPHA, "usd", ALICE, 5)), no_verdict=True)
    scenario.advance(2)
    _assert_segment(scenario, 1)
    scenario.advance(3)
    scenario.expected_credits = {4: [5, 6], 11: [5]}


@DIRECTORY.case("a seat passes to the account that has accepted it", "A52.6 A52.7", registration=CLOSED)
def _(scenario: Scenario) -> None:
    run(scenario, ALICE, "transfer_seat", EPSILON, 0, ALICE, fails="NOT_ALLOWED")
    run(scenario, BOB, "transfer_seat", EPSILON, 1, ALICE, fails="UNKNOWN_SEAT")
    run(scenario, BOB, "transfer_seat", EPSILON, 0, ALICE, 0, fails="BAD_ARGUMENT")
    run(scenario, BOB, "transfer_seat", EPSILON, 0, b"short", fails="BAD_ARGUMENT")
    run(scenario, BOB, "transfer_seat", EPSILON, 0, ALICE)
    scenario.advance(3)
    set_executor(scenario, EPSILON, seat=0, key="epsilon-b", payer=ALICE)
    set_executor(scenario, EPSILON, seat=0, key="epsilon-c", payer=BOB)
    scenario.advance(3, restart=True)
    bundle = scenario.bundle(put(EPSILON))
    scenario.yes(bundle, EPSILON, signers={0: 1})
    set_executor(scenario, EPSILON, seat=0, key="epsilon-d", payer=BOB, expect=REFUSED)


def _assert_false_yes(scenario: Scenario) -> None:
    """Let Bob's seat certify a false YES, and assert its segment. He is slashed once that is final."""
    certify_first_roots(scenario, NEW)
    failing = scenario.bundle(fail(NEW))
    scenario.yes(failing, NEW, is_false=True)
    scenario.advance(2)
    _assert_segment(scenario, 0)


@DIRECTORY.case(
    "the other owners refill a slashed seat where it is not liable",
    "A52.6 A52.7",
    is_negative=True,
    fee_balances=dict.fromkeys((ALICE, BOB, CAROL), 10**9),
    **SECURED,
)
def _(scenario: Scenario) -> None:
    other = NEW + 1
    names = {NEW: "new", other: "other"}
    options: dict[str, Any] = OPTIMISTIC | {"seats": (BOB, BOB, ALICE)}
    for rollup, name in names.items():
        register(scenario, name, vm="transfer", **options)
        set_executor(scenario, rollup, seat=0, key=f"{name}-a")
        set_executor(scenario, rollup, seat=1, key=f"{name}-b")
        set_executor(scenario, rollup, seat=2, key=f"{name}-d", payer=ALICE)
    scenario.advance(3)
    for account in (ALICE, BOB, CAROL):
        run(scenario, account, "bond", 2_000_000)
    certify_first_roots(scenario, other)
    _assert_false_yes(scenario)
    run(scenario, ALICE, "transfer_seat", NEW, 0, CAROL, fails="NOT_ALLOWED")
    scenario.advance(2)

    # Bob is now slashed, so Alice controls his seats.
    run(scenario, BOB, "transfer_seat", NEW, 0, CAROL, fails="NOT_ALLOWED")
    for rollup, name in names.items():
        run(scenario, ALICE, "transfer_seat", rollup, 0, CAROL)
        set_executor(scenario, rollup, seat=0, key=f"{name}-c", payer=CAROL)
    scenario.advance(3)
    scenario.certify(HeartbeatAttestation(NEW, 1), "heartbeat", signers={0: 2, 2: 3}, expect="BAD_SIGNATURE")
    bundle = scenario.bundle(put(other))
    scenario.yes(bundle, other, signers={0: 2, 2: 3})


@DIRECTORY.case(
    "a slashed owner keeps control of an attested seat, and of a rollup without another owner", "A52.6", **SECURED
)
def _(scenario: Scenario) -> None:
    register(scenario, "new", vm="transfer", **OPTIMISTIC)
    register(scenario, "attested", vm="transfer", seats=(BOB, ALICE, ALICE))
    set_executor(scenario, NEW, seat=0, key="new-a")
    scenario.advance(3)
    run(scenario, BOB, "bond", 1_000_000)
    _assert_false_yes(scenario)
    scenario.advance(2)
    assert scenario.state.staking.stakes[BOB].is_slashed
    for rollup in (NEW, NEW + 1):
        run(scenario, BOB, "transfer_seat", rollup, 0, CAROL)


def _start_secured_rollups(scenario: Scenario) -> int:
    """Start `NEW` as an optimistic rollup beside a validity rollup, and return the id of the latter."""
    proven = NEW + 1
    register(scenario, "new", vm="transfer", **OPTIMISTIC)
    register(scenario, "proven", vm="transfer", **VALIDITY)
    set_executor(scenario, NEW, seat=0, key="new-a")
    set_executor(scenario, proven, seat=0, key="proven-a")
    scenario.advance(3)
    run(scenario, BOB, "bond", 1_000_000)
    certify_first_roots(scenario, NEW, proven)
    return proven


@DIRECTORY.case(
    "a secured send to a validity rollup or an unknown one counts until it is final", "A19c A28e.1 W7", **SECURED
)
def _(scenario: Scenario) -> None:
    proven = _start_secured_rollups(scenario)
    unknown = proven + 1
    for destination in (ALPHA, proven, unknown):
        scenario.bundle(leg(NEW, op("send", destination, "usd", ALICE, 5)), no_verdict=True)
    register(scenario, "later", vm="transfer", state_quota=1 << 20)
    scenario.advance(2)
    assert sorted(scenario.state.transfers.in_flight.elements()) == [(NEW, proven), (NEW, unknown)]
    _assert_segment(scenario, 0)
    scenario.advance(4, restart=True)
    assert not any(scenario.state.transfers.in_flight.values())


@DIRECTORY.case(
    "transfers from a secured rollup wait while a validity rollup has many unproven steps",
    "Z8.3",
    has_l1=True,
    **SECURED,
)
def _(scenario: Scenario) -> None:
    proven = _start_secured_rollups(scenario)
    # Transfers wait once 512 steps are not final, and a range holds 64 deposits.
    for _ in range(8):
        with scenario.inbox_range():
            for _ in range(64):
                scenario.entry(deposit(proven, BOB, 1), "deposit")
        scenario.advance()
    with scenario.inbox_range():
        scenario.entry(deposit(NEW, ALICE, 5), "deposit")
    for amount in (2, 3):
        scenario.bundle(leg(NEW, op("send", proven, "eth", ALICE, amount)), no_verdict=True)
    scenario.advance(2)
    _assert_segment(scenario, 0)
    scenario.advance(5)
    assert len(scenario.state.transfers.queues[proven].values) == 2


@DIRECTORY.case("an external rollup takes nothing before its first roots", "A53.5 A53.6 A53.7 A53.8", has_l1=True)
def _(scenario: Scenario) -> None:
    register(scenario, "new", vm="transfer", seats=(BOB,))
    register(scenario, "book", vm="client", seats=(BOB,), gas_per_second=50_000_000)
    set_executor(scenario, NEW, seat=0, key="new-a")
    set_executor(scenario, NEW + 1, seat=0, key="book-a")
    scenario.advance(3)
    send = leg(ALPHA, op("send", NEW, "usd", BOB, 5))
    scenario.bundle(send, expect="SUSPENDED:new")
    scenario.bundle(put(ALPHA), put(NEW), expect="SUSPENDED:new")
    scenario.bundle(execute(rollup=NEW + 1), no_verdict=True, undeclared=[NEW + 1], expect="SUSPENDED:book")
    with scenario.inbox_range():
        scenario.entry(deposit(NEW, BOB, 1), "deposit", expect="BAD_DESTINATION")
        scenario.bundle(send, payer=BOB, expect="SUSPENDED:new")
    scenario.advance(restart=True)
    scenario.certify(HeartbeatAttestation(NEW, 4), "heartbeat", expect="STALE")
    certify_first_roots(scenario, NEW)
    scenario.bundle(send)
    scenario.expected_credits = {5: [5]}


@DIRECTORY.case(
    "a transfer from a false assertion stays queued until the first roots of its destination",
    "A53.9",
    is_negative=True,
    **SECURED,
)
def _(scenario: Scenario) -> None:
    later = _start_secured_rollups(scenario) + 1
    scenario.bundle(leg(ALPHA, op("send", NEW, "usd", ALICE, 5)))
    register(scenario, "later", vm="transfer", seats=(BOB,))
    set_executor(scenario, later, seat=0, key="later-a")
    # This step is void, because its destination has not started.
    early = scenario.bundle(leg(NEW, op("send", later, "usd", ALICE, 5)), no_verdict=True)
    scenario.advance(4)
    assertion = make_true_assertion(scenario.state, NEW, 0)
    transfer = Transfer(
        source=NEW,
        destination=later,
        asset="usd",
        sender=ALICE,
        to=ALICE,
        amount=5,
        bundle_id=early,
        leg=0,
        operation=0,
    )
    results = (Applied(bytes(32), transfer), *assertion.results[1:])
    scenario.certify(replace(assertion, results=results), "false assertion")
    scenario.advance(4, restart=True)
    assert len(scenario.state.transfers.queues[later].values) == 1
    certify_first_roots(scenario, later)
    scenario.expected_credits = {4: [5], 12: [5]}


@DIRECTORY.case("a send to a data rollup fails for its destination, and not for a quota", "A28")
def _(scenario: Scenario) -> None:
    register(scenario, "news", vm="data")
    scenario.advance(3)
    scenario.bundle(leg(ALPHA, op("send", NEW, "usd", ALICE, 5)), expect="NO:alpha:BAD_DESTINATION@*")


@DIRECTORY.case(
    "the registration fee may take the whole fee balance", "A51.2", fee_balances={ALICE: 1_001_000}, **FLAT_FEES
)
def _(scenario: Scenario) -> None:
    # The registration costs 1,000,000, and its bundle 1,000.
    register(scenario, "news", vm="data")


def _make_rich_network() -> Genesis:
    return change_rollup(make_network(), ALPHA, {balance(BOB, "gold"): 2**62})


@DIRECTORY.case("a supply of 2^62 excludes only validity rollups", "A51.2", make=_make_rich_network)
def _(scenario: Scenario) -> None:
    register(scenario, "new", vm="transfer", **VALIDITY, expect=REFUSED)
    register(scenario, "new", vm="transfer", **OPTIMISTIC)


@DIRECTORY.case("verdicts and the roots of a closing block outlast a change of the directory", "A50.1 A8f.1 A11b.2")
def _(scenario: Scenario) -> None:
    register(scenario, "news", vm="data")
    bundle = scenario.bundle(put(ALPHA), put(EPSILON), expect="TIMEOUT:epsilon", at=30)
    scenario.bundle(put(ALPHA))
    scenario.advance(2)
    scenario.roots(of_height=2)
    scenario.advance_to_timeout(bundle)
