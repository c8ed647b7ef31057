"""Cases for development networks and their test controls (A43, A44).

A node sees a whole block before it applies the first item, but a scenario does not. A case therefore sets
`has_inbox_item` or `excludes_transactions` itself where a later item of the block implies it.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from eth_hash.auto import keccak

from sequencer_spec.encoding import encode
from sequencer_spec.ethereum import LEGACY_TYPE, MIN_BASE_FEE, PAYER_MARKER_ADDRESS, EvmCondition, Transaction
from sequencer_spec.execution.evm.items import ConditionKind
from sequencer_spec.execution.evm.rollup import Account
from sequencer_spec.execution.evm.snapshots import get_log
from sequencer_spec.execution.evm.transactions import CodeResult, compute_contract_address
from sequencer_spec.execution.vm import State
from sequencer_spec.generators.evm_programs import MARKER_CONTRACT, count_words
from sequencer_spec.generators.execution.devnet import THREE, bind, make_devnet_genesis, mark, transact
from sequencer_spec.generators.execution.network import ALPHA, BOB, DELTA, change_rollup
from sequencer_spec.generators.execution.scenario import Scenario, Suite, leg, make_early, op, put, system_leg
from sequencer_spec.generators.execution.wrappers import (
    ALICE_ADDRESS,
    ONE,
    TWO,
    encode_plain,
    get_chain_id,
    make_ethereum_genesis,
    pay,
    wrap,
)
from sequencer_spec.generators.inbox import deposit
from sequencer_spec.generators.samples import fill, sign_as_sender
from sequencer_spec.types.control import (
    MAX_BASE_FEE,
    MAX_SECONDS,
    AccountEdit,
    ChainSettings,
    EditAccounts,
    EditChain,
    Fragment,
    IncreaseTime,
    Mine,
    MineItems,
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


MINE_ONE = Mine(count=1, interval=0)
UNKNOWN_CONTROL = (0,)
"""A control is encoded as its kind and its fields, and no control has the kind 0."""


def _control(scenario: Scenario, control: object, expect: str = "COMMIT") -> None:
    """Add a control to the current block."""
    scenario.bundle(system_leg("control", entries=[encode(control)]), expect=expect)


def _apply(scenario: Scenario, control: object) -> None:
    """Add a control that commits, and end its block."""
    _control(scenario, control)
    scenario.advance()


def _edit(rollup: RollupId, address: bytes, **fields: Any) -> EditAccounts:
    return EditAccounts(rollup, (AccountEdit(address, **fields),))


def _mine_items(*transactions: Transaction) -> MineItems:
    return MineItems(tuple(map(encode_plain, transactions)), Trigger.AUTOMATIC)


def _split(control: object, size: int) -> list[Fragment]:
    """Return the control in fragments of at most `size` bytes."""
    data = encode(control)
    starts = range(0, len(data), size)
    return [
        Fragment(id=7, index=index, is_last=start == starts[-1], data=data[start : start + size])
        for index, start in enumerate(starts)
    ]


def _in_one_fragment(control: object) -> Fragment:
    return Fragment(id=1, index=0, is_last=True, data=encode(control))


def _expect_heads(scenario: Scenario, *, number: int, timestamp: int, rollups: Sequence[RollupId] = (ONE, TWO)) -> None:
    """Check the latest block of each of these rollups."""
    for rollup in rollups:
        head = scenario.state.evms[rollup].head
        assert (head.number, head.timestamp) == (number, timestamp), head


def _require_time(rollup: RollupId, least: int) -> EvmCondition:
    return EvmCondition(get_chain_id(rollup), ConditionKind.MIN_TIMESTAMP.value, least.to_bytes(32))


def _impersonate(sender: bytes, **changes: Any) -> Transaction:
    """Return a payment that has the sender's address in place of a signature."""
    return replace(pay(ONE, r=int.from_bytes(sender)), **changes)


@DEVELOPMENT.case("a transaction commits without any test control", "A43.1")
def _(scenario: Scenario) -> None:
    transact(scenario, pay(ONE))


@DEVELOPMENT.case("an idle rollup seals blocks only with its call group or at a mining interval", "A43.1")
def _(scenario: Scenario) -> None:
    scenario.advance(4)
    _apply(scenario, SetMining(is_automatic=False, interval_ms=3_000))
    _apply(scenario, IncreaseTime(0))
    _expect_heads(scenario, number=0, timestamp=0)
    transact(scenario, pay(ONE))
    scenario.advance(restart=True)
    scenario.advance(4)
    _apply(scenario, SetMining(is_automatic=True, interval_ms=0))
    scenario.advance(4)
    _expect_heads(scenario, number=3, timestamp=11)


def _make_group_and_outsider(**options: Any) -> Genesis:
    return change_rollup(make_devnet_genesis(evms=3, **options), THREE, call_group=0)


@DEVELOPMENT.case("a rollup outside a call group seals alone", "A43.1", make=_make_group_and_outsider)
def _(scenario: Scenario) -> None:
    transact(scenario, pay(ONE))
    scenario.advance()
    _expect_heads(scenario, rollups=[ONE, TWO], number=1, timestamp=1)
    _expect_heads(scenario, rollups=[THREE], number=0, timestamp=0)
    transact(scenario, pay(THREE))
    scenario.advance()
    _expect_heads(scenario, rollups=[ONE, TWO], number=1, timestamp=1)
    _expect_heads(scenario, rollups=[THREE], number=1, timestamp=2)


@DEVELOPMENT.case("blocks and conditions follow the clock, whereas valid_until does not", "A43.2")
def _(scenario: Scenario) -> None:
    _apply(scenario, IncreaseTime(5_000))
    transact(scenario, pay(ONE), _require_time(ONE, 5_003), expect="CONDITION_FAILED")
    transact(scenario, pay(ONE), _require_time(ONE, 5_002))
    bind(scenario, pay(ONE), until=2)
    scenario.advance()

    _apply(scenario, SetTime(100, is_exact=False))
    transact(scenario, pay(ONE, nonce=2), _require_time(ONE, 5_002), expect="CONDITION_FAILED")
    transact(scenario, pay(TWO))
    scenario.advance()
    _expect_heads(scenario, number=2, timestamp=101)

    _apply(scenario, SetTime(50, is_exact=False))
    _apply(scenario, SetStep(5))
    _apply(scenario, MINE_ONE)
    _expect_heads(scenario, number=3, timestamp=56)


@DEVELOPMENT.case("an exact time holds until a block is sealed, and the clock ends at 2^40 s", "A43.2")
def _(scenario: Scenario) -> None:
    _apply(scenario, SetTime(100, is_exact=True))
    _apply(scenario, IncreaseTime(10))
    scenario.advance(3, restart=True)
    transact(scenario, pay(ONE))
    scenario.advance(2)
    transact(scenario, pay(TWO))
    scenario.advance()
    _expect_heads(scenario, number=2, timestamp=112)

    _apply(scenario, IncreaseTime(MAX_SECONDS))
    _apply(scenario, Mine(count=2, interval=1))
    _expect_heads(scenario, number=4, timestamp=MAX_SECONDS)


def _send_without_chain_id(scenario: Scenario, expect: str) -> None:
    """Add such a transaction without conditions, which always fails, and then once for each rollup."""
    unprotected = replace(pay(ONE), type=LEGACY_TYPE, chain_id=None, priority_fee=pay(ONE).max_fee)
    transact(scenario, unprotected, expect="WRONG_CHAIN")
    transact(scenario, unprotected, _require_time(TWO, 0), _require_time(ONE, 0), expect=expect)
    transact(scenario, unprotected, _require_time(ONE, 0), expect=expect)


@DEVELOPMENT.case("a transaction without a chain id runs on the rollup of its first condition", "A43.3")
def _(scenario: Scenario) -> None:
    _send_without_chain_id(scenario, expect="COMMIT")


@DEVELOPMENT.case("r names the sender, even a contract, if the y parity and s are 0", "A43.4")
def _(scenario: Scenario) -> None:
    transact(scenario, _impersonate(ALICE_ADDRESS, v=1), expect="MALFORMED")
    transact(scenario, _impersonate(b"\1" + ALICE_ADDRESS), expect="MALFORMED")
    transact(scenario, _impersonate(ALICE_ADDRESS))
    scenario.advance()
    _apply(scenario, _edit(ONE, MARKER_CONTRACT, balance=(10**18).to_bytes(30)))
    transact(scenario, _impersonate(MARKER_CONTRACT, nonce=1))


@DEVELOPMENT.case("any other network refuses all of this", "A44b.1 A43", is_development=False)
def _(scenario: Scenario) -> None:
    _control(scenario, IncreaseTime(0), expect="UNKNOWN_KIND")
    scenario.bundle(system_leg("control"), expect="UNKNOWN_KIND")
    transact(scenario, _impersonate(ALICE_ADDRESS), expect="MALFORMED")
    _send_without_chain_id(scenario, expect="WRONG_CHAIN")


@DEVELOPMENT.case("a network with an L1 refuses snapshots, edits and impersonation", "A44b.2 A43.4", has_l1=True)
def _(scenario: Scenario) -> None:
    for control in (TakeSnapshot(1), RestoreSnapshot(1), Reset(), _edit(ONE, ADDRESS), _edit(ALPHA, ADDRESS)):
        _control(scenario, control, expect="UNKNOWN_KIND")
    transact(scenario, _impersonate(ALICE_ADDRESS), expect="MALFORMED")
    _control(scenario, _in_one_fragment(Reset()), expect="BAD_CONTROL")
    _apply(scenario, MINE_ONE)
    scenario.state.has_inbox_item = True
    _control(scenario, IncreaseTime(0), expect="BUSY")
    with scenario.inbox_range():
        scenario.entry(deposit(ONE, ALICE_ADDRESS, 10**9), "deposit to alice")
        transact(scenario, pay(ONE))


@DEVELOPMENT.case("the stateless checks of a control", "A44b.3")
def _(scenario: Scenario) -> None:
    valid = system_leg("control", entries=[encode(IncreaseTime(0))])
    scenario.bundle(valid, put(ALPHA), expect="MALFORMED")
    scenario.bundle(replace(valid, entries=()), expect="MALFORMED")
    scenario.bundle(replace(valid, entries=valid.entries * 2), expect="MALFORMED")
    scenario.bundle(replace(valid, operations=(op("control", 1),)), expect="MALFORMED")
    for control in (
        UNKNOWN_CONTROL,
        (SetStep.KIND,),  # It lacks its step.
        (MineItems.KIND, 0),  # It has neither a list nor a trigger.
        (Mine.KIND, 1),  # It lacks its interval.
        (SetTime.KIND, 1, 1),  # Its is_exact is an integer.
        Mine(count=0, interval=0),
        Mine(count=257, interval=0),  # At most 256 blocks can be mined.
        Mine(count=1, interval=MAX_SECONDS + 1),
        IncreaseTime(MAX_SECONDS + 1),
        SetTime(MAX_SECONDS + 1, is_exact=False),
        SetMining(is_automatic=True, interval_ms=1_000 * MAX_SECONDS + 1),
        _edit(ONE, ADDRESS[1:]),
        _edit(ONE, ADDRESS, balance=bytes(32)),  # A balance has 30 bytes.
        _edit(ONE, ADDRESS, storage=((fill(1), b"\1"),)),
        (MineItems.KIND, (), 3),  # Its trigger is unknown.
        (Fragment.KIND + 1,),  # Its kind is unknown.
        SetStep(MAX_SECONDS + 1),
        EditChain(ONE, coinbase=ADDRESS[1:]),
        EditChain(ONE, gas_limit=4_999),  # The lowest limit is 5,000.
        EditChain(ONE, base_fee=MAX_BASE_FEE + 1),
        Fragment(id=1, index=512, is_last=False, data=b""),  # The highest index is 511.
    ):
        _control(scenario, control, expect="MALFORMED")
    for rollup in (0, ALPHA, 99):
        _control(scenario, _edit(rollup, ADDRESS), expect="UNKNOWN_ROLLUP")
        _control(scenario, EditChain(rollup, gas_limit=2**40), expect="UNKNOWN_ROLLUP")
    _control(scenario, EditChain(ONE, gas_limit=scenario.genesis.parameters.evm_max_item_gas + 1), expect="OVERSIZE")
    transact(scenario, pay(ONE))


@DEVELOPMENT.case("an exclusive control admits no other control and no Ethereum transaction", "A44c.1")
def _(scenario: Scenario) -> None:
    scenario.state.excludes_transactions = True
    transact(scenario, pay(ONE), expect="GAS_FULL")
    _control(scenario, MINE_ONE)
    bind(scenario, pay(ONE), pay(TWO), expect="GAS_FULL")
    wrap(scenario, pay(TWO), put(ALPHA), expect="NO:evm-b:BUSY@legs[0]")
    _control(scenario, IncreaseTime(0), expect="BUSY")
    scenario.bundle(put(ALPHA))
    scenario.advance()

    scenario.state.excludes_transactions = True
    _control(scenario, TakeSnapshot(2), expect="BUSY")
    transact(scenario, pay(ONE, nonce=1), expect="SEQUENCE_GAP")
    transact(scenario, pay(ONE), expect="GAS_FULL")


@DEVELOPMENT.case("mining seals blocks on every rollup, and the last one is the receipt root", "A44e.1")
def _(scenario: Scenario) -> None:
    _apply(scenario, Mine(count=3, interval=10))
    _apply(scenario, Mine(count=2, interval=0))
    _expect_heads(scenario, number=5, timestamp=32)


@DEVELOPMENT.case("an edit changes the state and its size but seals no block, even without room", "A44", is_full=True)
def _(scenario: Scenario) -> None:
    two_slots = ((fill(1), (9).to_bytes(32)), (fill(2), fill(3)))
    _apply(scenario, _edit(ONE, ADDRESS, balance=(5).to_bytes(30), nonce=7, code=bytes(1_025), storage=two_slots))
    _apply(scenario, _edit(ONE, ADDRESS, balance=bytes(30), nonce=0, code=b"", storage=((fill(1), bytes(32)),)))
    _apply(scenario, EditAccounts(TWO, (AccountEdit(ADDRESS, nonce=1, code=b"a"), AccountEdit(ADDRESS, nonce=2))))
    _expect_heads(scenario, number=0, timestamp=0)


@DEVELOPMENT.case("restoring a snapshot discards it and the later ones", "A44d.1")
def _(scenario: Scenario) -> None:
    _control(scenario, RestoreSnapshot(1), expect="NO_SNAPSHOT")
    _apply(scenario, TakeSnapshot(1))
    for snapshot_id in (2, 3):
        bind(scenario, mark(ONE, snapshot_id), pay(TWO))
        scenario.bundle(put(ALPHA, value=snapshot_id))
        scenario.advance()
        _apply(scenario, TakeSnapshot(snapshot_id))
        _apply(scenario, IncreaseTime(100))
    scenario.advance(restart=True)
    _apply(scenario, RestoreSnapshot(2))
    _expect_heads(scenario, number=1, timestamp=2)

    for snapshot_id in (0, 2, 3):
        _control(scenario, RestoreSnapshot(snapshot_id), expect="NO_SNAPSHOT")
    _apply(scenario, Mine(count=2, interval=0))
    _apply(scenario, RestoreSnapshot(1))
    _apply(scenario, TakeSnapshot(4))
    _expect_heads(scenario, number=0, timestamp=0)


@DEVELOPMENT.case("snapshots are discarded once they take half of the system's quota", "A44d.2", room=5_000)
def _(scenario: Scenario) -> None:
    _apply(scenario, TakeSnapshot(1))
    _apply(scenario, MINE_ONE)
    _apply(scenario, TakeSnapshot(2))
    assert "development/snapshot/1" in scenario.state.development
    _apply(scenario, MINE_ONE)
    _control(scenario, RestoreSnapshot(2), expect="NO_SNAPSHOT")
    scenario.bundle(system_leg("pay", BOB, 1))


@DEVELOPMENT.case("mined items run last and in their order, and invalid ones are left out", "A44e.2 A44e.3")
def _(scenario: Scenario) -> None:
    other_kind = encode((1, (), ()))
    other_chain = encode_plain(pay(ONE, chain_id=1))
    marked = encode_plain(pay(ONE, nonce=2, access_list=((PAYER_MARKER_ADDRESS, (fill(1),)),)))
    invalid = [b"", b"junk", other_kind, other_chain, marked]
    valid = [encode_plain(pay(ONE, nonce)) for nonce in (3, 2, 2, 3)]
    transact(scenario, pay(ONE))
    _control(scenario, MineItems((*invalid, *valid), Trigger.AUTOMATIC))
    _control(scenario, _mine_items(pay(TWO)), expect="BUSY")
    transact(scenario, pay(ONE, nonce=1))
    scenario.expect_mined("SEQUENCE_GAP", "COMMIT", "SEQUENCE_USED", "COMMIT")
    scenario.advance(restart=True)
    _expect_heads(scenario, number=1, timestamp=1)


@DEVELOPMENT.case("a control that mines items ends the exclusion, unless it comes second", "A44c.1 A44e.2")
def _(scenario: Scenario) -> None:
    scenario.state.excludes_transactions = True
    transact(scenario, pay(ONE), expect="GAS_FULL")
    _control(scenario, _mine_items(pay(ONE)))
    _control(scenario, MINE_ONE, expect="BUSY")
    transact(scenario, pay(TWO))
    scenario.expect_mined("COMMIT")
    scenario.advance()
    _control(scenario, MINE_ONE)
    _control(scenario, _mine_items(pay(ONE, nonce=1)), expect="BUSY")


@DEVELOPMENT.case("mined items follow the inbox entries of their block", "A44e.2", has_l1=True)
def _(scenario: Scenario) -> None:
    scenario.state.has_inbox_item = True
    _control(scenario, _mine_items(pay(ONE)))
    with scenario.inbox_range():
        scenario.entry(deposit(ONE, ALICE_ADDRESS, 10**9), "deposit to alice")
    scenario.expect_mined("COMMIT")


def _make_genesis_with_executors(is_development: bool) -> Genesis:
    return replace(make_ethereum_genesis(), is_development=is_development)


@DEVELOPMENT.case("mined items follow early certificates", "A9f.1 A44e.2", make=_make_genesis_with_executors)
def _(scenario: Scenario) -> None:
    mixed = wrap(scenario, pay(ONE), put(DELTA), at=1)
    _control(scenario, _mine_items(pay(ONE)))
    scenario.early(make_early(mixed, 0))
    scenario.expect_mined("SEQUENCE_USED")


@DEVELOPMENT.case("the trigger selects the rollups that seal a block, and can end one interval early", "A44e.4")
def _(scenario: Scenario) -> None:
    for trigger in Trigger:
        _apply(scenario, MineItems((), trigger))
    _expect_heads(scenario, number=2, timestamp=3)
    _apply(scenario, SetMining(is_automatic=False, interval_ms=4_000))
    _apply(scenario, MineItems((), Trigger.INTERVAL))
    _apply(scenario, MineItems((), Trigger.INTERVAL))
    scenario.advance(5)
    _expect_heads(scenario, number=4, timestamp=6)
    _apply(scenario, MineItems((), Trigger.AUTOMATIC))
    _expect_heads(scenario, number=5, timestamp=12)


@DEVELOPMENT.case("with a step, the clock advances only when a block is sealed", "A43.2 A44g")
def _(scenario: Scenario) -> None:
    _apply(scenario, MINE_ONE)
    _apply(scenario, SetStep(10))
    scenario.advance(3, restart=True)
    transact(scenario, pay(ONE), _require_time(ONE, 12), expect="CONDITION_FAILED")
    transact(scenario, pay(ONE), _require_time(ONE, 11))
    scenario.advance()
    _apply(scenario, Mine(count=2, interval=0))
    _apply(scenario, Mine(count=1, interval=3))
    _expect_heads(scenario, number=5, timestamp=34)

    _apply(scenario, SetTime(100, is_exact=True))
    _apply(scenario, SetStep(5))
    _apply(scenario, Mine(count=2, interval=0))
    _apply(scenario, SetStep(None))
    _apply(scenario, MINE_ONE)
    _expect_heads(scenario, number=8, timestamp=106)


@DEVELOPMENT.case("a reset returns to block 0, discards the snapshots and keeps the step", "A44d.3")
def _(scenario: Scenario) -> None:
    _apply(scenario, Reset())
    bind(scenario, mark(ONE, 1), pay(TWO))
    scenario.advance()
    _apply(scenario, TakeSnapshot(1))
    _apply(scenario, EditChain(ONE, coinbase=ADDRESS))
    _apply(scenario, SetTime(500, is_exact=True))
    _apply(scenario, Reset())
    _control(scenario, RestoreSnapshot(1), expect="NO_SNAPSHOT")
    _apply(scenario, MINE_ONE)
    _expect_heads(scenario, number=1, timestamp=7)

    _apply(scenario, SetStep(2))
    _apply(scenario, Reset())
    _apply(scenario, MINE_ONE)
    _expect_heads(scenario, number=1, timestamp=2)


@DEVELOPMENT.case("the last fragment applies a control, and a first fragment replaces the stored ones", "A44f.1 A44f.2")
def _(scenario: Scenario) -> None:
    first, second, last = _split(_edit(ONE, ADDRESS, code=bytes(2_300)), size=1_100)
    _control(scenario, second, expect="BUSY")
    _control(scenario, Fragment(id=1, index=0, is_last=False, data=b"abandoned"))
    _control(scenario, second, expect="BUSY")
    _control(scenario, first)
    transact(scenario, pay(ONE))
    scenario.advance(restart=True)
    _control(scenario, last, expect="BUSY")
    _apply(scenario, second)
    _apply(scenario, last)
    assert scenario.state.evms[ONE].read(f"a/{ADDRESS.hex()}")

    scenario.state.excludes_transactions = True
    transact(scenario, pay(TWO), expect="GAS_FULL")
    for fragment in _split(_mine_items(pay(TWO)), size=100):
        _control(scenario, fragment)
    scenario.expect_mined("COMMIT")


@DEVELOPMENT.case("a last fragment that aborts still deletes the stored fragments", "A44f.2")
def _(scenario: Scenario) -> None:
    for control in (UNKNOWN_CONTROL, _in_one_fragment(Reset()), EditChain(ALPHA), EditChain(ONE, gas_limit=2**40)):
        _control(scenario, _in_one_fragment(control), expect="BAD_CONTROL")
    first, last = _split(RestoreSnapshot(1), size=2)
    _control(scenario, first)
    _control(scenario, last, expect="NO_SNAPSHOT")
    _control(scenario, last, expect="BUSY")


@DEVELOPMENT.case("the coinbase gets the tips of commits and aborts, and a snapshot covers it", "A43.5")
def _(scenario: Scenario) -> None:
    _apply(scenario, TakeSnapshot(1))
    _apply(scenario, EditChain(ONE, coinbase=ADDRESS))
    _apply(scenario, EditChain(ONE, gas_limit=10**6))
    tipping = pay(ONE, max_fee=2 * MIN_BASE_FEE, priority_fee=1)
    transact(scenario, tipping)
    bind(scenario, tipping, pay(TWO, value=10**18), expect="NO:evm-b:INSUFFICIENT@legs[1]")
    scenario.advance()
    evm = scenario.state.evms[ONE]
    assert evm.get_account(ADDRESS).balance == evm.head.gas_used
    _apply(scenario, RestoreSnapshot(1))
    _apply(scenario, MINE_ONE)
    assert evm.head.coinbase == bytes(20)


@DEVELOPMENT.case("a base fee that was set follows EIP-1559, and may be zero", "A43.6")
def _(scenario: Scenario) -> None:
    transact(scenario, pay(ONE, max_fee=0), expect="UNDERPRICED")
    scenario.advance()
    _apply(scenario, EditChain(ONE, gas_limit=60_000, base_fee=0))
    _apply(scenario, EditChain(TWO, base_fee=MAX_BASE_FEE))
    transact(scenario, pay(ONE, max_fee=0))
    wrap(scenario, pay(ONE, nonce=1, max_fee=0), put(ALPHA))
    transact(scenario, pay(TWO), expect="UNDERPRICED")
    scenario.advance()
    assert scenario.state.evms[ONE].base_fee == 1

    # A full block raises the fee by an eighth, and an empty one then lowers it by an eighth.
    _apply(scenario, EditChain(ONE, gas_limit=21_000, base_fee=800))
    transact(scenario, pay(ONE, nonce=2, gas=21_000))
    scenario.advance()
    _apply(scenario, Mine(count=2, interval=0))
    assert scenario.state.evms[ONE].head.base_fee == 788


@DEVELOPMENT.case("an item must fit in its block, unless it is a mixed bundle", "A43.7 A43.8")
def _(scenario: Scenario) -> None:
    _apply(scenario, EditChain(ONE, gas_limit=71_000))
    transact(scenario, pay(ONE, nonce=9, gas=71_001), expect="OVERSIZE")
    bind(scenario, pay(ONE), pay(ONE), expect="OVERSIZE")
    transact(scenario, pay(ONE, gas=71_000))
    # The first payment has used 21,000 gas, which leaves 50,000 in the block.
    transact(scenario, pay(ONE, nonce=1, gas=50_001), expect="GAS_FULL")
    bind(scenario, pay(ONE), pay(TWO))
    wrap(scenario, pay(ONE, nonce=2, gas=100_000), put(ALPHA))
    scenario.advance()
    assert scenario.state.evms[ONE].head.gas_used > 71_000


@DEVELOPMENT.case("neither the gas limit nor the base fee stops a forced transaction", "A43.6 A43.7 A43.8", has_l1=True)
def _(scenario: Scenario) -> None:
    _apply(scenario, EditChain(ONE, gas_limit=5_000, base_fee=MAX_BASE_FEE))
    with scenario.inbox_range():
        scenario.entry(deposit(ONE, ALICE_ADDRESS, 10**9), "deposit to alice")
        transact(scenario, pay(ONE))
    scenario.advance()
    _apply(scenario, MINE_ONE)
    assert scenario.state.evms[ONE].head.base_fee == MAX_BASE_FEE


# These allow one byte more code than Ethereum's 24,576.
_SETTINGS = ChainSettings(coinbase=ADDRESS, gas_limit=10**6, base_fee=(0, 800), max_code_bytes=24_577)


@DEVELOPMENT.case("a genesis can hold chain settings, which limit the initcode", "A43.5 A43.7", settings=_SETTINGS)
def _(scenario: Scenario) -> None:
    longest = bytes(2 * _SETTINGS.max_code_bytes)
    transact(scenario, pay(ONE, nonce=1, to=b"", data=longest, gas=10**6), expect="SEQUENCE_GAP")
    transact(scenario, pay(ONE, nonce=1, to=b"", data=longest + b"\0", gas=10**6), expect="OVERSIZE")
    # Block 0 is empty, so its base fee of 800 has fallen by an eighth.
    transact(scenario, pay(ONE, max_fee=700))


def _expect_default_settings(scenario: Scenario) -> None:
    """Show that neither the gas limit nor the base fee of `_SETTINGS` applies."""
    transact(scenario, pay(ONE, gas=2 * 10**6))
    scenario.advance()
    assert scenario.state.evms[ONE].head.base_fee == MIN_BASE_FEE


@DEVELOPMENT.case("malformed chain settings are ignored", "A43.5", settings=_SETTINGS[:3])
def _(scenario: Scenario) -> None:
    _expect_default_settings(scenario)


@DEVELOPMENT.case("other networks ignore chain settings", "A43.5", settings=_SETTINGS, is_development=False)
def _(scenario: Scenario) -> None:
    _expect_default_settings(scenario)


@DEVELOPMENT.case("several mining intervals that end together seal one block", "A43.1")
def _(scenario: Scenario) -> None:
    _control(scenario, SetMining(is_automatic=False, interval_ms=2_000))
    scenario.advance(interval_ms=6_000)
    scenario.advance(2)
    _expect_heads(scenario, number=1, timestamp=7)


@DEVELOPMENT.case("ending the step keeps the clock, and an edit keeps the settings that it omits", "A43.2 A43.5")
def _(scenario: Scenario) -> None:
    _apply(scenario, SetStep(1))
    _apply(scenario, IncreaseTime(50))
    _apply(scenario, SetStep(None))
    _apply(scenario, EditChain(ONE, gas_limit=10**6))
    _apply(scenario, EditChain(ONE, coinbase=ADDRESS))


@DEVELOPMENT.case("snapshots may take exactly half of the system's quota", "A44d.2", system_state_quota=126)
def _(scenario: Scenario) -> None:
    # A withdrawal opens the nonce key although the system state is full (A28).
    scenario.bundle(leg(ALPHA, op("withdraw", ADDRESS, 1)), expect="NO:alpha:NO_BRIDGE@*")
    _apply(scenario, TakeSnapshot(1))
    assert get_log(scenario.state).size == 63


@DEVELOPMENT.case("an account with code cannot send with its own signature", "A43.4 A31")
def _(scenario: Scenario) -> None:
    _apply(scenario, _edit(ONE, ALICE_ADDRESS, code=b"\0"))
    transact(scenario, pay(ONE), expect="BAD_SIGNATURE")


@DEVELOPMENT.case("the expiry of a mixed bundle precedes BUSY", "A44c.1 A48.1")
def _(scenario: Scenario) -> None:
    scenario.advance()
    _control(scenario, IncreaseTime(0))
    wrap(scenario, pay(ONE), put(ALPHA), until=1, expect="NO:evm-a:OUTSIDE_TIMES@*")


@DEVELOPMENT.case("chain settings can allow longer code", "A43.7", settings=ChainSettings(max_code_bytes=24_577))
def _(scenario: Scenario) -> None:
    code = bytes(24_577)
    code_hash = keccak(code)
    initcode = bytes.fromhex("616001 5f f3")  # return(0, 24_577)
    creation = sign_as_sender(pay(ONE, to=b"", data=initcode, gas=5_100_000, value=0))
    chunks = [code[start : start + 1_024] for start in range(0, len(code), 1_024)]
    writes: State = {f"c/{code_hash.hex()}/{index}": chunk for index, chunk in enumerate(chunks)}
    writes[f"a/{compute_contract_address(creation).hex()}"] = Account(nonce=1, code_hash=code_hash).to_bytes()
    words = count_words(code)
    memory_gas = 3 * words + words**2 // 512
    gas = 5 + memory_gas + 200 * len(code)
    scenario.code_results[creation.hash] = CodeResult(gas=gas, writes={get_chain_id(ONE): writes})
    transact(scenario, creation)


def _make_fork(**options: Any) -> Genesis:
    """Make evm-b a fork of block 500 of another chain."""
    pin = Pin(
        chain_id=1,
        number=500,
        hash=fill(1),
        timestamp=9_000,
        gas_limit=40_000,
        gas_used=30_000,
        base_fee=1_600,
        coinbase=ADDRESS,
        prev_randao=fill(2),
    )
    settings = ChainSettings(base_fee=(pin.number, pin.base_fee))
    return change_rollup(make_devnet_genesis(**options), TWO, {"pin": encode(pin), "settings": encode(settings)})


@DEVELOPMENT.case("the clock starts at the time of the pin, and a reset returns it there", "A56.5", make=_make_fork)
def _(scenario: Scenario) -> None:
    scenario.advance(2)
    transact(scenario, pay(ONE))
    scenario.advance()
    _expect_heads(scenario, rollups=[ONE], number=1, timestamp=9_002)
    _expect_heads(scenario, rollups=[TWO], number=501, timestamp=9_002)
    _apply(scenario, Reset())
    transact(scenario, pay(ONE))
    scenario.advance()
    _expect_heads(scenario, rollups=[ONE], number=1, timestamp=9_001)
    _expect_heads(scenario, rollups=[TWO], number=501, timestamp=9_001)


@DEVELOPMENT.case("the first block of a fork is a child of the pin, also after a reset", "A56.4", make=_make_fork)
def _(scenario: Scenario) -> None:
    for _ in range(2):
        _apply(scenario, MINE_ONE)
        head = scenario.state.evms[TWO].head
        # The pin used half as much again as its target of 20,000 gas, which raises its base fee by a sixteenth.
        assert (head.number, head.parent_hash, head.base_fee) == (501, fill(1), 1_700)
        _apply(scenario, Reset())


@DEVELOPMENT.case("a transaction waits for an account of the upstream", "A56.6", make=_make_fork)
def _(scenario: Scenario) -> None:
    transact(scenario, pay(TWO, to=ADDRESS))


@DEVELOPMENT.case("a mixed bundle waits for an account of the upstream", "A56.6", make=_make_fork)
def _(scenario: Scenario) -> None:
    wrap(scenario, pay(TWO, to=ADDRESS), put(ALPHA))


@DEVELOPMENT.case("an edit waits for an account of the upstream, also after a restart", "A56.6", make=_make_fork)
def _(scenario: Scenario) -> None:
    scenario.advance(restart=True)
    _control(scenario, _edit(TWO, ADDRESS, nonce=1))
