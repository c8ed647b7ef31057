"""Cases for how VMs read the arguments, references and outputs of legs."""

from dataclasses import replace
from typing import Any

from sequencer_spec.evm_calls import CALLS_ADDRESS
from sequencer_spec.generators.case import Handler
from sequencer_spec.generators.code_results import CODE_DESCRIPTION
from sequencer_spec.generators.evm_programs import EMPTY_ACCOUNT, MARKER_CONTRACT, encode_crossing
from sequencer_spec.generators.execution.network import (
    ALPHA,
    BETA,
    BOB,
    DELTA,
    GAMMA,
    balance,
    make_genesis,
    make_rollup,
)
from sequencer_spec.generators.execution.plugins import make_plugin_genesis
from sequencer_spec.generators.execution.run import DESCRIPTION, EXECUTOR_DESCRIPTION, run_blocks
from sequencer_spec.generators.execution.scenario import Scenario, Suite, fail, leg, op, put, ref
from sequencer_spec.generators.execution.wrappers import (
    GETH,
    ONE,
    REMOTE,
    TWO,
    get_chain_id,
    make_ethereum_genesis,
    make_plain_leg,
    pay,
    publish,
    wrap,
)
from sequencer_spec.generators.plugins import PLUGIN_DESCRIPTION
from sequencer_spec.generators.samples import authorize, make_delegation
from sequencer_spec.types.genesis import Genesis

LEGS = Suite()
_WITHDRAW = op("withdraw", b"\1" * 20, 1)


def _make_unusual_genesis(**options: Any) -> Genesis:
    """Give beta a pool with only one reserve, and an asset with the longest name."""
    genesis = make_genesis(**options)
    state = {"pool/eth-usd/eth": 5, balance(BOB, "a" * 16): 1}
    return replace(genesis, rollups=(genesis.get_rollup(ALPHA), make_rollup(BETA, "beta", "amm", state)))


@LEGS.case("a leg without operations commits", "A4")
def _(scenario: Scenario) -> None:
    scenario.bundle(leg(BETA))


@LEGS.case("every operation refuses a surplus argument", "A4")
def _(scenario: Scenario) -> None:
    for operation in (
        op("swap", "usd", "eth", 100, 1),
        op("add_liquidity", "usd", "eth", 1, 1),
        op("delete", "kv/a"),
        op("add", "kv/a", 1),
        op("read", "kv/a"),
        op("require_equal", 1, 1),
        op("transfer", "usd", BOB, 1),
        op("read_balance", "usd", BOB),
    ):
        scenario.bundle(leg(BETA, op(operation.name, *operation.arguments, 1)), expect="NO:beta:BAD_ARGUMENT*")


@LEGS.case("an asset has up to 16 letters and digits, and a pool needs both reserves", "A4", make=_make_unusual_genesis)
def _(scenario: Scenario) -> None:
    scenario.bundle(leg(BETA, op("read_balance", "a" * 16, BOB)))
    scenario.bundle(leg(BETA, op("read_balance", "a-b", BOB)), expect="NO:beta:BAD_ARGUMENT*")
    scenario.bundle(leg(BETA, op("swap", "usd", "eth", 1, 0)), expect="NO:beta:NO_POOL*")
    scenario.bundle(leg(BETA, op("swap", "eth", "usd", 1, 0)), expect="NO:beta:NO_POOL*")


@LEGS.case("a text is no value, and a sum may have one term", "A4")
def _(scenario: Scenario) -> None:
    scenario.bundle(put(ALPHA, value="text"), expect="NO:alpha:BAD_ARGUMENT*")
    scenario.bundle(leg(ALPHA, op("require_at_least", 1, 1)))


@LEGS.case("a send needs another rollup with balances, and a withdrawal a VM that has it", "A19")
def _(scenario: Scenario) -> None:
    for destination in (ALPHA, GAMMA):
        scenario.bundle(leg(ALPHA, op("send", destination, "usd", BOB, 1)), expect="NO:alpha:*")
    scenario.bundle(leg(GAMMA, _WITHDRAW), expect="NO:gamma:UNKNOWN*")


@LEGS.case("a failure does not stop a leg that refers to another rollup", "A15")
def _(scenario: Scenario) -> None:
    reader = leg(BETA, op("read", "kv/a"))
    comparison = leg(ALPHA, op("require_equal", ref(1, "value"), 1))
    scenario.bundle(fail(GAMMA), reader, comparison, expect="NO:alpha:*")


@LEGS.case("a verdict has only the outputs that exist and leave the rollup", "A15", has_executors=True, executes=DELTA)
def _(scenario: Scenario) -> None:
    reader = leg(DELTA, op("read", "kv/n"))
    with_local_output = scenario.bundle(reader, put(DELTA, value=ref(0, "value")))
    scenario.yes(with_local_output)
    with_missing_output = scenario.bundle(reader, put(ALPHA, value=ref(0, "other")), expect="NO:alpha:NO_OUTPUT*")
    scenario.yes(with_missing_output)


@LEGS.case("an operation with a reference implies its keys", "A7c", has_executors=True)
def _(scenario: Scenario) -> None:
    holder = scenario.hold("kv/a")
    scenario.bundle(leg(BETA, op("read", "kv/n")), leg(ALPHA, op("add", "kv/a", ref(0, "value"))), at=2)
    scenario.advance()
    scenario.yes(holder)


@LEGS.case("an attested rollup cannot withdraw", "S10", has_executors=True, has_l1=True, executes=DELTA)
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(leg(DELTA, _WITHDRAW), expect="NO:delta:NO_BRIDGE*")
    scenario.no(bundle, reason="NO_BRIDGE@legs[0].operations[0]")


@LEGS.case("a withdrawal implies its keys even without an L1", "A7c", has_executors=True)
def _(scenario: Scenario) -> None:
    holder = scenario.bundle(leg(ALPHA, op("read_balance", "eth", BOB)), put(DELTA))
    scenario.bundle(leg(ALPHA, _WITHDRAW, signer=BOB), expect="NO:alpha:NO_BRIDGE*", at=2)
    scenario.advance()
    scenario.yes(holder)


@LEGS.case("a plug-in takes deliveries, and may output zero", "A40", make=make_plugin_genesis)
def _(scenario: Scenario) -> None:
    scenario.bundle(leg(BETA, op("send", ALPHA, "usd", BOB, 5)), leg(ALPHA, op("read", "kv/absent")))
    scenario.expected_credits = {1: [5]}


@LEGS.case(
    "a plug-in cannot output a non-u64, store a text or invent a withdrawal", "A40.1 A40.2", make=make_plugin_genesis
)
def _(scenario: Scenario) -> None:
    withdrawal_key = f"withdrawn/{'11' * 20}"
    for operation in (
        op("total"),
        op("total", 2**64 - 1, 2),
        op("write", "kv/a", "text"),
        op("write", withdrawal_key, 1),
    ):
        scenario.bundle(leg(ALPHA, operation), expect="NO:alpha:VM_ERROR*")
    scenario.bundle(leg(ALPHA, op("write", withdrawal_key, b"1")))


@LEGS.case("bytes that replace an amount count with their own size", "A28")
def _(scenario: Scenario) -> None:
    scenario.bundle(put(ALPHA, "kv/n", bytes(100)))


@LEGS.case("an external EVM rollup cannot call another chain", "A45", make=make_ethereum_genesis, executes=REMOTE)
def _(scenario: Scenario) -> None:
    calldata = encode_crossing(get_chain_id(ONE), bytes(32))
    publish(scenario, pay(REMOTE, to=CALLS_ADDRESS, data=calldata, gas=100_000, value=0))


@LEGS.case(
    "a block of geth stays open for its whole second", "A38.1", make=make_ethereum_genesis, executes=GETH, has_geth=True
)
def _(scenario: Scenario) -> None:
    for nonce in range(4):
        scenario.bundle(make_plain_leg(pay(GETH, nonce), rollup=GETH), no_verdict=True)
        scenario.advance(interval_ms=400)
    bundle = wrap(scenario, pay(GETH, nonce=4), pay(GETH, nonce=5))
    scenario.yes(bundle, GETH)
    scenario.advance()


@LEGS.case("a plug-in implies at most 256 keys, and only valid ones", "A7c A40.3", make=make_plugin_genesis)
def _(scenario: Scenario) -> None:
    scenario.bundle(leg(ALPHA, op("scan", "no key", 1)), expect="NO:alpha:ACCESS*")
    holder = scenario.hold("kv/a")
    scenario.bundle(leg(ALPHA, op("scan", "kv/", 256)), at=1)
    scenario.bundle(leg(ALPHA, op("scan", "kv/", 257)), expect="CONTENDED")
    scenario.yes(holder)


@LEGS.case(
    "a plain transaction that reverts keeps its authorization", "A47.3", make=make_ethereum_genesis, executes=REMOTE
)
def _(scenario: Scenario) -> None:
    chain_id = get_chain_id(REMOTE)
    reverting = make_delegation(authorize(chain_id=chain_id), chain_id=chain_id, to=MARKER_CONTRACT, data=bytes(33))
    publish(scenario, reverting)


@LEGS.case("a call that changes nothing leaves no trace on the other chain", "A46", make=make_ethereum_genesis)
def _(scenario: Scenario) -> None:
    calldata = encode_crossing(get_chain_id(TWO), b"", EMPTY_ACCOUNT)
    wrap(scenario, pay(ONE, to=CALLS_ADDRESS, data=calldata, gas=100_000, value=0), put(ALPHA))


HANDLERS = [
    Handler(
        "execution_legs",
        f"Arguments, references and outputs.{DESCRIPTION}{EXECUTOR_DESCRIPTION}{PLUGIN_DESCRIPTION}{CODE_DESCRIPTION}",
        run_blocks,
        LEGS.list_cases,
    )
]
