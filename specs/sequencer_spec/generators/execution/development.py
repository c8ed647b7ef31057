"""Cases for development networks and their test controls (A43, A44)."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from eth_hash.auto import keccak

from sequencer_spec.encoding import encode
from sequencer_spec.ethereum import MIN_BASE_FEE, PAYER_MARKER_ADDRESS, EvmCondition, EvmTerms, Transaction
from sequencer_spec.execution.evm.rollup import Account
from sequencer_spec.execution.evm.snapshots import get_log
from sequencer_spec.execution.evm.transactions import CodeResult, compute_contract_address
from sequencer_spec.execution.vm import State
from sequencer_spec.generators.evm_programs import MARKER_CONTRACT
from sequencer_spec.generators.execution.devnet import THREE, bind, make_devnet_genesis, mark, transact
from sequencer_spec.generators.execution.network import ALICE, ALPHA, BOB, change_rollup
from sequencer_spec.generators.execution.scenario import Scenario, Suite, leg, op, put
from sequencer_spec.generators.execution.wrappers import ONE, TWO, pay, wrap
from sequencer_spec.generators.inbox import deposit
from sequencer_spec.generators.samples import fill, sign_as_sender
from sequencer_spec.types.control import (
    MAX_BASE_FEE,
    MAX_SECONDS,
    AccountEdit,
    ChainSettings,
    EditAccounts,
    EditChain,
    IncreaseTime,
    Mine,
    MineItems,
    Part,
    Reset,
    RestoreSnapshot,
    SetMining,
    SetStep,
    SetTime,
    TakeSnapshot,
    Trigger,
)
from sequencer_spec.types.genesis import Genesis, Pin
from sequencer_spec.types.primitives import RollupId

DEVELOPMENT = Suite(make_devnet_genesis, is_development=True)
ADDRESS = b"\xee" * 20


def _control(s: Scenario, control: object, expect: str = "COMMIT") -> None:
    s.bundle(leg(0, op("control"), entries=[encode(control)]), expect=expect)


def _edit(rollup: RollupId, *fields: Any, **named: Any) -> EditAccounts:
    return EditAccounts(rollup, (AccountEdit(*fields, **named),))


def _encode_plain(transaction: Transaction) -> bytes:
    return encode((7, EvmTerms(0), [sign_as_sender(transaction).raw]))


def _name(*transactions: Transaction) -> MineItems:
    return MineItems(tuple(map(_encode_plain, transactions)), Trigger.AUTOMATIC)


def _split(control: object, size: int) -> list[Part]:
    data = encode(control)
    starts = range(0, len(data), size)
    return [Part(7, index, start == starts[-1], data[start : start + size]) for index, start in enumerate(starts)]


def _apply(s: Scenario, *controls: object) -> None:
    """Give each control a block."""
    for control in controls:
        _control(s, control)
        s.advance()


def _expect_heads(s: Scenario, *heads: tuple[int, int]) -> None:
    """Check the number and the timestamp of each rollup's latest block."""
    found = tuple((evm.head.number, evm.head.timestamp) for evm in s.state.evms.values())
    assert found == heads, found


def _require_time(rollup: RollupId, least: int) -> EvmCondition:
    return EvmCondition(900 + rollup, 3, least.to_bytes(32))


def _impersonate(sender: bytes, **changes: Any) -> Transaction:
    return replace(pay(ONE, r=int.from_bytes(sender)), **changes)


@DEVELOPMENT.case("an idle rollup seals blocks only with its call group or at a mining interval", "A43.1")
def _(s: Scenario) -> None:
    s.advance(4)
    _apply(s, SetMining(False, 3_000), IncreaseTime(0))
    _expect_heads(s, (0, 0), (0, 0))
    transact(s, pay(ONE))
    s.advance(restart=True)
    s.advance(4)
    _apply(s, SetMining(True, 0))
    s.advance(4)
    _expect_heads(s, (3, 11), (3, 11))


def _make_group_and_outsider(**options: Any) -> Genesis:
    return change_rollup(make_devnet_genesis(evms=3, **options), THREE, call_group=0)


@DEVELOPMENT.case("a rollup outside a call group seals alone", "A43.1", make=_make_group_and_outsider)
def _(s: Scenario) -> None:
    transact(s, pay(ONE))
    s.advance()
    _expect_heads(s, (1, 1), (1, 1), (0, 0))
    transact(s, pay(THREE))
    s.advance()
    _expect_heads(s, (1, 1), (1, 1), (1, 2))


@DEVELOPMENT.case("blocks and conditions follow the clock, whereas valid_until does not", "A43.2")
def _(s: Scenario) -> None:
    _apply(s, IncreaseTime(5_000))
    transact(s, pay(ONE), _require_time(ONE, 5_003), expect="CONDITION_FAILED")
    transact(s, pay(ONE), _require_time(ONE, 5_002))
    bind(s, pay(ONE), until=2)
    s.advance()
    _apply(s, SetTime(100, False))
    transact(s, pay(ONE, 2), _require_time(ONE, 5_002), expect="CONDITION_FAILED")
    transact(s, pay(TWO))
    s.advance()
    _expect_heads(s, (2, 101), (2, 101))
    _apply(s, SetTime(50, False), SetStep(5), Mine(1, 0))
    _expect_heads(s, (3, 56), (3, 56))


@DEVELOPMENT.case("an exact time holds until a block is sealed, and the clock ends at 2^40 s", "A43.2")
def _(s: Scenario) -> None:
    _apply(s, SetTime(100, True), IncreaseTime(10))
    s.advance(3, restart=True)
    transact(s, pay(ONE))
    s.advance(2)
    transact(s, pay(TWO))
    s.advance()
    _expect_heads(s, (2, 112), (2, 112))
    _apply(s, IncreaseTime(MAX_SECONDS), Mine(2, 1))
    _expect_heads(s, (4, MAX_SECONDS), (4, MAX_SECONDS))


def _send_without_chain_id(s: Scenario, expect: str) -> None:
    unprotected = replace(pay(ONE), type=0, chain_id=None, priority_fee=pay(ONE).max_fee)
    transact(s, unprotected, expect="WRONG_CHAIN")
    transact(s, unprotected, _require_time(TWO, 0), _require_time(ONE, 0), expect=expect)
    transact(s, unprotected, _require_time(ONE, 0), expect=expect)


@DEVELOPMENT.case("a transaction without a chain id runs on the rollup of its first condition", "A43.3")
def _(s: Scenario) -> None:
    _send_without_chain_id(s, "COMMIT")


@DEVELOPMENT.case("r names the sender, even a contract, if the y parity and s are 0", "A43.4")
def _(s: Scenario) -> None:
    alice = pay(ONE).sender
    transact(s, _impersonate(alice, v=1), expect="MALFORMED")
    transact(s, _impersonate(alice, r=2**160 + int.from_bytes(alice)), expect="MALFORMED")
    transact(s, _impersonate(alice))
    s.advance()
    _apply(s, _edit(ONE, MARKER_CONTRACT, (10**18).to_bytes(30)))
    transact(s, _impersonate(MARKER_CONTRACT, nonce=1))


@DEVELOPMENT.case("any other network refuses all of this", "A44.1 A43", is_development=False)
def _(s: Scenario) -> None:
    _control(s, IncreaseTime(0), "UNKNOWN_KIND")
    s.bundle(leg(0, op("control")), expect="UNKNOWN_KIND")
    transact(s, _impersonate(pay(ONE).sender), expect="MALFORMED")
    _send_without_chain_id(s, "WRONG_CHAIN")


@DEVELOPMENT.case("a network with an L1 refuses snapshots, edits and impersonation", "A44.2 A43.4", has_l1=True)
def _(s: Scenario) -> None:
    for control in (TakeSnapshot(1), RestoreSnapshot(1), Reset(), _edit(ONE, ADDRESS), _edit(ALPHA, ADDRESS)):
        _control(s, control, "UNKNOWN_KIND")
    transact(s, _impersonate(pay(ONE).sender), expect="MALFORMED")
    _control(s, Part(1, 0, True, encode(Reset())), "BAD_CONTROL")
    _apply(s, Mine(1, 0))
    s.state.has_inbox_item = True
    _control(s, IncreaseTime(0), "BUSY")
    with s.inbox_range():
        s.entry(deposit(ONE, pay(ONE).sender, 10**9), "deposit to alice")
        transact(s, pay(ONE))


@DEVELOPMENT.case("the stateless checks of a control", "A44.3")
def _(s: Scenario) -> None:
    valid = leg(0, op("control"), entries=[encode(IncreaseTime(0))])
    s.bundle(valid, put(ALPHA), expect="MALFORMED")
    for changes in ({"entries": ()}, {"entries": valid.entries * 2}, {"operations": (op("control", 1),)}):
        s.bundle(replace(valid, **changes), expect="MALFORMED")
    for control in (
        (0,),
        (9,),
        (8, 0),
        (6, 1),
        (5, 1, 1),
        Mine(0, 0),
        Mine(257, 0),
        Mine(1, MAX_SECONDS + 1),
        IncreaseTime(MAX_SECONDS + 1),
        SetTime(MAX_SECONDS + 1, False),
        SetMining(True, 1_000 * MAX_SECONDS + 1),
        _edit(ONE, ADDRESS[1:]),
        _edit(ONE, ADDRESS, bytes(32)),
        _edit(ONE, ADDRESS, storage=((fill(1), b"\1"),)),
        (8, (), 3),
        (13,),
        SetStep(MAX_SECONDS + 1),
        EditChain(ONE, ADDRESS[1:]),
        EditChain(ONE, gas_limit=4_999),
        EditChain(ONE, base_fee=MAX_BASE_FEE + 1),
        Part(1, 512, False, b""),
    ):
        _control(s, control, "MALFORMED")
    for rollup in (0, ALPHA, 99):
        _control(s, _edit(rollup, ADDRESS), "UNKNOWN_ROLLUP")
        _control(s, EditChain(rollup, gas_limit=2**40), "UNKNOWN_ROLLUP")
    _control(s, EditChain(ONE, gas_limit=s.genesis.parameters.evm_max_item_gas + 1), "OVERSIZE")
    transact(s, pay(ONE))


@DEVELOPMENT.case("an exclusive control admits no other control and no Ethereum transaction", "A44.4")
def _(s: Scenario) -> None:
    s.state.excludes_transactions = True
    transact(s, pay(ONE), expect="GAS_FULL")
    _control(s, Mine(1, 0))
    bind(s, pay(ONE), pay(TWO), expect="GAS_FULL")
    wrap(s, pay(TWO), put(ALPHA), expect="NO:evm-b:BUSY@legs[0]")
    _control(s, IncreaseTime(0), "BUSY")
    s.bundle(put(ALPHA))
    s.advance()
    s.state.excludes_transactions = True
    _control(s, TakeSnapshot(2), "BUSY")
    transact(s, pay(ONE, 1), expect="SEQUENCE_GAP")
    transact(s, pay(ONE), expect="GAS_FULL")


@DEVELOPMENT.case("mining seals blocks on every rollup, and the last one is the receipt root", "A44.6")
def _(s: Scenario) -> None:
    _apply(s, Mine(3, 10), Mine(2, 0))
    _expect_heads(s, (5, 32), (5, 32))


@DEVELOPMENT.case("an edit changes the state and its size but seals no block, even without room", "A44", is_full=True)
def _(s: Scenario) -> None:
    _apply(
        s, _edit(ONE, ADDRESS, (5).to_bytes(30), 7, b"\0" * 1_025, ((fill(1), (9).to_bytes(32)), (fill(2), fill(3))))
    )
    _apply(s, _edit(ONE, ADDRESS, bytes(30), 0, b"", ((fill(1), bytes(32)),)))
    _apply(s, EditAccounts(TWO, (AccountEdit(ADDRESS, nonce=1, code=b"a"), AccountEdit(ADDRESS, nonce=2))))
    _expect_heads(s, (0, 0), (0, 0))


@DEVELOPMENT.case("restoring a snapshot discards it and the later ones", "A44.5")
def _(s: Scenario) -> None:
    _control(s, RestoreSnapshot(1), "NO_SNAPSHOT")
    _apply(s, TakeSnapshot(1))
    for number in (2, 3):
        bind(s, mark(ONE, number), pay(TWO))
        s.bundle(put(ALPHA, value=number))
        s.advance()
        _apply(s, TakeSnapshot(number), IncreaseTime(100))
    s.advance(restart=True)
    _apply(s, RestoreSnapshot(2))
    _expect_heads(s, (1, 2), (1, 2))
    for number in (0, 2, 3):
        _control(s, RestoreSnapshot(number), "NO_SNAPSHOT")
    _apply(s, Mine(2, 0), RestoreSnapshot(1), TakeSnapshot(4))
    _expect_heads(s, (0, 0), (0, 0))


@DEVELOPMENT.case("snapshots are discarded once they take half of the system's quota", "A44.7", room=5_000)
def _(s: Scenario) -> None:
    _apply(s, TakeSnapshot(1), Mine(1, 0), TakeSnapshot(2))
    assert "development/snapshot/1" in s.state.development
    _apply(s, Mine(1, 0))
    _control(s, RestoreSnapshot(2), "NO_SNAPSHOT")
    s.bundle(leg(0, op("pay", BOB, 1), signer=ALICE))


@DEVELOPMENT.case("mined items run last and in their order, and invalid ones are left out", "A44.8 A44.9")
def _(s: Scenario) -> None:
    marked = pay(ONE, 2, access_list=((PAYER_MARKER_ADDRESS, (fill(1),)),))
    invalid = b"", b"junk", encode((1, (), ())), *_name(pay(ONE, chain_id=1), marked).items
    valid = _name(pay(ONE, 3), pay(ONE, 2), pay(ONE, 2), pay(ONE, 3)).items
    transact(s, pay(ONE))
    _control(s, MineItems((*invalid, *valid), Trigger.AUTOMATIC))
    _control(s, _name(pay(TWO)), "BUSY")
    transact(s, pay(ONE, 1))
    s.apply_mined("SEQUENCE_GAP", "COMMIT", "SEQUENCE_USED", "COMMIT")
    s.advance(restart=True)
    _expect_heads(s, (1, 1), (1, 1))


@DEVELOPMENT.case("a control that mines items ends the exclusion, unless it comes second", "A44.4 A44.8")
def _(s: Scenario) -> None:
    s.state.excludes_transactions = True
    transact(s, pay(ONE), expect="GAS_FULL")
    _control(s, _name(pay(ONE)))
    _control(s, Mine(1, 0), "BUSY")
    transact(s, pay(TWO))
    s.apply_mined("COMMIT")
    s.advance()
    _control(s, Mine(1, 0))
    _control(s, _name(pay(ONE, 1)), "BUSY")


@DEVELOPMENT.case("mined items follow the inbox entries of their block", "A44.8", has_l1=True)
def _(s: Scenario) -> None:
    s.state.has_inbox_item = True
    _control(s, _name(pay(ONE)))
    with s.inbox_range():
        s.entry(deposit(ONE, pay(ONE).sender, 10**9), "deposit to alice")
    s.apply_mined("COMMIT")


@DEVELOPMENT.case("the trigger selects the rollups that seal a block, and can end one interval early", "A44.10")
def _(s: Scenario) -> None:
    _apply(s, *(MineItems((), trigger) for trigger in Trigger))
    _expect_heads(s, (2, 3), (2, 3))
    _apply(s, SetMining(False, 4_000), MineItems((), Trigger.INTERVAL), MineItems((), Trigger.INTERVAL))
    s.advance(5)
    _expect_heads(s, (4, 6), (4, 6))
    _apply(s, _name())
    _expect_heads(s, (5, 12), (5, 12))


@DEVELOPMENT.case("with a step, the clock advances only when a block is sealed", "A43.2 A44")
def _(s: Scenario) -> None:
    _apply(s, Mine(1, 0), SetStep(10))
    s.advance(3, restart=True)
    transact(s, pay(ONE), _require_time(ONE, 12), expect="CONDITION_FAILED")
    transact(s, pay(ONE), _require_time(ONE, 11))
    s.advance()
    _apply(s, Mine(2, 0), Mine(1, 3))
    _expect_heads(s, (5, 34), (5, 34))
    _apply(s, SetTime(100, True), SetStep(5), Mine(2, 0), SetStep(None), Mine(1, 0))
    _expect_heads(s, (8, 106), (8, 106))


@DEVELOPMENT.case("a reset returns to block 0, discards the snapshots and keeps the step", "A44.11")
def _(s: Scenario) -> None:
    _apply(s, Reset())
    bind(s, mark(ONE, 1), pay(TWO))
    s.advance()
    _apply(s, TakeSnapshot(1), EditChain(ONE, ADDRESS), SetTime(500, True), Reset())
    _control(s, RestoreSnapshot(1), "NO_SNAPSHOT")
    _apply(s, Mine(1, 0))
    _expect_heads(s, (1, 7), (1, 7))
    _apply(s, SetStep(2), Reset(), Mine(1, 0))
    _expect_heads(s, (1, 2), (1, 2))


@DEVELOPMENT.case("the last part applies a control, and a first part replaces the stored ones", "A44.12 A44.13")
def _(s: Scenario) -> None:
    first, second, last = _split(_edit(ONE, ADDRESS, code=bytes(2_300)), 1_100)
    _control(s, second, "BUSY")
    _control(s, Part(1, 0, False, b"abandoned"))
    _control(s, second, "BUSY")
    _control(s, first)
    transact(s, pay(ONE))
    s.advance(restart=True)
    _control(s, last, "BUSY")
    _apply(s, second, last)
    assert s.state.evms[ONE].read(f"a/{ADDRESS.hex()}")
    s.state.excludes_transactions = True
    transact(s, pay(TWO), expect="GAS_FULL")
    for part in _split(_name(pay(TWO)), 100):
        _control(s, part)
    s.apply_mined("COMMIT")


@DEVELOPMENT.case("a last part that aborts still deletes the stored parts", "A44.13")
def _(s: Scenario) -> None:
    for control in ((0,), Part(1, 0, True, encode(Reset())), EditChain(ALPHA), EditChain(ONE, gas_limit=2**40)):
        _control(s, Part(1, 0, True, encode(control)), "BAD_CONTROL")
    first, last = _split(RestoreSnapshot(1), 2)
    _control(s, first)
    _control(s, last, "NO_SNAPSHOT")
    _control(s, last, "BUSY")


@DEVELOPMENT.case("the coinbase gets the tips of commits and aborts, and a snapshot covers it", "A43.5")
def _(s: Scenario) -> None:
    _apply(s, TakeSnapshot(1), EditChain(ONE, ADDRESS), EditChain(ONE, gas_limit=10**6))
    tipping = pay(ONE, max_fee=2 * MIN_BASE_FEE, priority_fee=1)
    transact(s, tipping)
    bind(s, tipping, pay(TWO, value=10**18), expect="NO:evm-b:INSUFFICIENT@legs[1]")
    s.advance()
    evm = s.state.evms[ONE]
    assert evm.get_account(ADDRESS).balance == evm.head.gas_used
    _apply(s, RestoreSnapshot(1), Mine(1, 0))
    assert evm.head.coinbase == bytes(20)


@DEVELOPMENT.case("a base fee that was set follows EIP-1559, and may be zero", "A43.6")
def _(s: Scenario) -> None:
    transact(s, pay(ONE, max_fee=0), expect="UNDERPRICED")
    s.advance()
    _apply(s, EditChain(ONE, gas_limit=60_000, base_fee=0), EditChain(TWO, base_fee=MAX_BASE_FEE))
    transact(s, pay(ONE, max_fee=0))
    wrap(s, pay(ONE, 1, max_fee=0), put(ALPHA))
    transact(s, pay(TWO), expect="UNDERPRICED")
    s.advance()
    assert s.state.evms[ONE].base_fee == 1
    _apply(s, EditChain(ONE, gas_limit=21_000, base_fee=800))
    transact(s, pay(ONE, 2, gas=21_000))
    s.advance()
    _apply(s, Mine(2, 0))
    assert s.state.evms[ONE].head.base_fee == 788


@DEVELOPMENT.case("an item must fit in its block, unless it is a mixed bundle", "A43.7 A43.8")
def _(s: Scenario) -> None:
    _apply(s, EditChain(ONE, gas_limit=71_000))
    transact(s, pay(ONE, 9, gas=71_001), expect="OVERSIZE")
    bind(s, pay(ONE), pay(ONE), expect="OVERSIZE")
    transact(s, pay(ONE, gas=71_000))
    transact(s, pay(ONE, 1, gas=50_001), expect="GAS_FULL")
    bind(s, pay(ONE), pay(TWO))
    wrap(s, pay(ONE, 2, gas=100_000), put(ALPHA))
    s.advance()
    assert s.state.evms[ONE].head.gas_used > 71_000


@DEVELOPMENT.case("neither the gas limit nor the base fee stops a forced transaction", "A43.6 A43.7 A43.8", has_l1=True)
def _(s: Scenario) -> None:
    _apply(s, EditChain(ONE, gas_limit=5_000, base_fee=MAX_BASE_FEE))
    with s.inbox_range():
        s.entry(deposit(ONE, pay(ONE).sender, 10**9), "deposit to alice")
        transact(s, pay(ONE))
    s.advance()
    _apply(s, Mine(1, 0))
    assert s.state.evms[ONE].head.base_fee == MAX_BASE_FEE


_SETTINGS = ChainSettings(ADDRESS, 10**6, (0, 800), 24_577)


@DEVELOPMENT.case("a genesis can hold chain settings, which limit the initcode", "A43.5 A43.7", settings=_SETTINGS)
def _(s: Scenario) -> None:
    for size, expect in ((49_154, "SEQUENCE_GAP"), (49_155, "OVERSIZE")):
        transact(s, pay(ONE, 1, to=b"", data=bytes(size), gas=10**6), expect=expect)
    transact(s, pay(ONE, max_fee=700))


def _expect_default_settings(s: Scenario) -> None:
    transact(s, pay(ONE, gas=2 * 10**6))
    s.advance()
    assert s.state.evms[ONE].head.base_fee == MIN_BASE_FEE


DEVELOPMENT.case("malformed chain settings are ignored", "A43.5", settings=_SETTINGS[:3])(_expect_default_settings)
DEVELOPMENT.case("other networks ignore chain settings", "A43.5", settings=_SETTINGS, is_development=False)(
    _expect_default_settings
)


@DEVELOPMENT.case("several mining intervals that end together seal one block", "A43.1")
def _(s: Scenario) -> None:
    _control(s, SetMining(False, 2_000))
    s.advance(interval_ms=6_000)
    s.advance(2)
    _expect_heads(s, (1, 7), (1, 7))


@DEVELOPMENT.case("ending the step keeps the clock, and an edit keeps the settings that it omits", "A43.2 A43.5")
def _(s: Scenario) -> None:
    _apply(s, SetStep(1), IncreaseTime(50), SetStep(None), EditChain(ONE, gas_limit=10**6), EditChain(ONE, ADDRESS))


@DEVELOPMENT.case("snapshots may take exactly half of the system's quota", "A44.7", system_state_quota=126)
def _(s: Scenario) -> None:
    s.bundle(leg(0, op("set_exit", ADDRESS)))
    _apply(s, TakeSnapshot(1))
    assert get_log(s.state).size == 63


@DEVELOPMENT.case("an account with code cannot send with its own signature", "A43.4 A31")
def _(s: Scenario) -> None:
    _apply(s, _edit(ONE, pay(ONE).sender, code=b"\0"))
    transact(s, pay(ONE), expect="BAD_SIGNATURE")


@DEVELOPMENT.case("the expiry of a mixed bundle precedes BUSY", "A44.4 A48.2")
def _(s: Scenario) -> None:
    s.advance()
    _control(s, IncreaseTime(0))
    wrap(s, pay(ONE), put(ALPHA), until=1, expect="NO:evm-a:OUTSIDE_TIMES@*")


@DEVELOPMENT.case("chain settings can allow longer code", "A43.7", settings=ChainSettings(max_code_bytes=24_577))
def _(s: Scenario) -> None:
    code = bytes(24_577)
    initcode = bytes.fromhex("616001 5f f3")  # return(0, 24_577)
    creation = sign_as_sender(pay(ONE, to=b"", data=initcode, gas=5_100_000, value=0))
    writes: State = {f"c/{keccak(code).hex()}/{index}": code[1_024 * index :][:1_024] for index in range(25)}
    writes[f"a/{compute_contract_address(creation).hex()}"] = Account(1, 0, keccak(code)).to_bytes()
    words = (len(code) + 31) // 32
    gas = 5 + 3 * words + words**2 // 512 + 200 * len(code)
    s.code_results[creation.hash] = CodeResult("", gas, writes={900 + ONE: writes})
    transact(s, creation)


def _make_fork(**options: Any) -> Genesis:
    genesis = make_devnet_genesis(**options)
    pin = Pin(
        1, 500, fill(1), 9_000, gas_limit=40_000, gas_used=30_000, base_fee=1_600, coinbase=ADDRESS, prev_randao=fill(2)
    )
    settings = ChainSettings(base_fee=(pin.number, pin.base_fee))
    state = dict(genesis.get_rollup(TWO).state) | {"pin": encode(pin), "settings": encode(settings)}
    fork = replace(genesis.get_rollup(TWO), state=tuple(sorted(state.items())))
    return replace(genesis, rollups=tuple(fork if rollup.id == TWO else rollup for rollup in genesis.rollups))


@DEVELOPMENT.case("the clock starts at the time of the pin, and a reset returns it there", "A56.5", make=_make_fork)
def _(s: Scenario) -> None:
    s.advance(2)
    transact(s, pay(ONE))
    s.advance()
    _expect_heads(s, (1, 9_002), (501, 9_002))
    _apply(s, Reset())
    transact(s, pay(ONE))
    s.advance()
    _expect_heads(s, (1, 9_001), (501, 9_001))


@DEVELOPMENT.case("the first block of a fork is a child of the pin, also after a reset", "A56.4", make=_make_fork)
def _(s: Scenario) -> None:
    for _ in range(2):
        _apply(s, Mine(1, 0))
        head = s.state.evms[TWO].head
        assert (head.number, head.parent_hash, head.base_fee) == (501, fill(1), 1_700)
        _apply(s, Reset())


@DEVELOPMENT.case("a transaction waits for an account of the upstream", "A56.6", make=_make_fork)
def _(s: Scenario) -> None:
    transact(s, pay(TWO, to=ADDRESS))


@DEVELOPMENT.case("a mixed bundle waits for an account of the upstream", "A56.6", make=_make_fork)
def _(s: Scenario) -> None:
    wrap(s, pay(TWO, to=ADDRESS), put(ALPHA))


@DEVELOPMENT.case("an edit waits for an account of the upstream, also after a restart", "A56.6", make=_make_fork)
def _(s: Scenario) -> None:
    s.advance(restart=True)
    _control(s, _edit(TWO, ADDRESS, nonce=1))
