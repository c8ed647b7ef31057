"""Cases on a network with the shape of the default devnet: built-in rollups and EVM rollups that call each other."""

from dataclasses import dataclass, replace
from typing import Any

from eth_hash.auto import keccak

from sequencer_spec.encoding import encode
from sequencer_spec.ethereum import EvmCondition, EvmTerms, Transaction
from sequencer_spec.evm_calls import CALLS_ADDRESS, COLD_GAS, FIRST_WRITE_GAS, SWITCH_ADDRESS
from sequencer_spec.evm_mailbox import MAILBOX_ADDRESS, Log, Message
from sequencer_spec.execution.claims import WITHDRAWALS_ADDRESS
from sequencer_spec.execution.evm.items import ConditionKind
from sequencer_spec.execution.evm.rollup import Account
from sequencer_spec.execution.evm.transactions import CodeResult, compute_contract_address
from sequencer_spec.execution.vm import State, measure
from sequencer_spec.generators import samples
from sequencer_spec.generators.evm_programs import (
    COPY_WORD_GAS,
    MARKER_CONTRACT,
    PROGRAMS,
    RELAY_END_GAS,
    RELAY_START_GAS,
    count_words,
    encode_crossing,
    encode_send,
    encode_take,
    price_copy,
    price_log,
    price_mailbox,
    price_memory,
    price_opcodes,
)
from sequencer_spec.generators.execution.network import ALPHA, BETA, BOB, GAMMA, change_rollup, make_genesis
from sequencer_spec.generators.execution.scenario import Scenario, Suite, leg, op, put
from sequencer_spec.generators.execution.wrappers import (
    ALICE_ADDRESS,
    ONE,
    TWO,
    get_chain_id,
    make_contract_state,
    make_embedded_evm,
    make_message,
    pay,
    wrap,
)
from sequencer_spec.generators.inbox import deposit
from sequencer_spec.generators.samples import authorize, fill, make_delegation
from sequencer_spec.types.genesis import Genesis
from sequencer_spec.types.item import EvmBundle
from sequencer_spec.types.primitives import Digest, RollupId

THREE = 10
BATCH = b"\xba" * 20
WARM_GAS = 100
BATCH_PROGRAM = bytes.fromhex(
    "5f 5b 80 36 11 6009 57 00"  # for p = 0; p < calldatasize(); p += 64 + size:
    "5b 80 6020 01 35 80 82 6040 01 5f 37"  # size = calldataload(p + 32); calldatacopy(0, p + 64, size)
    "5f 5f 82 5f 5f 86 35 5a f1 50"  # call(gas(), calldataload(p), 0, 0, size, 0, 0)
    "01 6040 01 6001 56"
)
_LOOP_TEST_GAS = price_opcodes("JUMPDEST DUP CALLDATASIZE GT PUSH JUMPI")
_LOOP_BODY_GAS = price_opcodes(
    "JUMPDEST DUP PUSH ADD CALLDATALOAD DUP DUP PUSH ADD PUSH0 CALLDATACOPY "
    "PUSH0 PUSH0 DUP PUSH0 PUSH0 DUP CALLDATALOAD GAS POP "
    "ADD PUSH ADD PUSH JUMP"
)
"""The fixed gas of the last three lines of `BATCH_PROGRAM`, without the call."""
_MAILBOX_TEST_GAS = price_opcodes("PUSH0 CALLDATALOAD ISZERO PUSH JUMPI")
"""The gas of the first line of the mailbox below."""
_CODE = PROGRAMS | {
    BATCH: BATCH_PROGRAM,
    MAILBOX_ADDRESS: bytes.fromhex(
        "5f 35 15 6017 57"  # if calldataload(0) != 0:
        f"{PROGRAMS[MAILBOX_ADDRESS].hex()} 00"  # log the calldata, and stop
        "5b 6020 35 5c 5f 52"  # key = calldataload(32); mstore(0, tload(key))
        "6020 35 6001 01 5c 6020 52 6020 35 6002 01 5c 6040 52"  # the same for the next two slots
        "6060 5f a0"  # log0(0, 96)
    ),
}


def make_devnet_genesis(
    evms: int = 2, is_full: bool = False, is_development: bool = False, settings: object = None, **options: Any
) -> Genesis:
    """Return three built-in rollups, and EVM rollups in one call group on which Alice is rich unless there is an L1."""
    genesis = make_genesis(**options)
    state = State()
    for address, code in _CODE.items():
        state |= make_contract_state(address, code)
    if genesis.l1 is None:
        state[f"a/{ALICE_ADDRESS.hex()}"] = Account(balance=10**18).to_bytes()
    if settings is not None:
        state["settings"] = encode(settings)
    quota = measure(state) if is_full else 1 << 20
    built_in = [genesis.get_rollup(rollup_id) for rollup_id in (ALPHA, BETA, GAMMA)]
    ethereum = [
        make_embedded_evm(ONE, "evm-a", state, quota),
        make_embedded_evm(TWO, "evm-b", state, quota),
        make_embedded_evm(THREE, "evm-c", state, quota),
    ]
    return replace(genesis, rollups=(*built_in, *ethereum[:evms]), is_development=is_development)


@dataclass(frozen=True)
class Call:
    """A successful call of the mailbox, with the gas of its code and its log."""

    rollup: RollupId
    data: bytes
    gas: int
    log: Log


@dataclass(frozen=True)
class Batch:
    """A transaction that makes calls in order. It reaches another rollup through the relay."""

    rollup: RollupId
    calls: tuple[Call, ...]

    def _route(self, call: Call) -> tuple[bytes, bytes]:
        """Return the recipient and the calldata of a call on the transaction's own rollup."""
        if call.rollup == self.rollup:
            return MAILBOX_ADDRESS, call.data
        return CALLS_ADDRESS, get_chain_id(call.rollup).to_bytes(32) + bytes(20) + MAILBOX_ADDRESS + call.data

    @property
    def transaction(self) -> Transaction:
        """The unsigned call of `BATCH_PROGRAM`."""
        calldata = b""
        for call in self.calls:
            recipient, data = self._route(call)
            calldata += recipient.rjust(32, b"\0") + len(data).to_bytes(32) + data
        return pay(self.rollup, to=BATCH, data=calldata, gas=400_000, value=0)

    @property
    def result(self) -> CodeResult:
        """The gas and the logs that an EVM gives the transaction."""
        gas = price_opcodes("PUSH0") + _LOOP_TEST_GAS
        memory_words = 0
        logs: dict[int, tuple[Log, ...]] = {}
        accessed: list[tuple[RollupId, bytes]] = []
        for call in self.calls:
            recipient, data = self._route(call)
            words = count_words(data)
            memory_words = max(memory_words, words)
            gas += _LOOP_BODY_GAS + COPY_WORD_GAS * words + call.gas + _LOOP_TEST_GAS
            accessed.append((self.rollup, recipient))
            if recipient == CALLS_ADDRESS:
                gas += RELAY_START_GAS + price_copy(data) + RELAY_END_GAS
                accessed += [(self.rollup, SWITCH_ADDRESS), (call.rollup, MAILBOX_ADDRESS)]
            chain_id = get_chain_id(call.rollup)
            logs[chain_id] = (*logs.get(chain_id, ()), call.log)
        gas += price_memory(memory_words)
        gas += WARM_GAS * len(accessed) + (COLD_GAS - WARM_GAS) * len(set(accessed))
        other_chains = logs.keys() - {get_chain_id(self.rollup)}
        gas += FIRST_WRITE_GAS * len(other_chains)
        return CodeResult(gas=gas, logs=logs)


def _log(rollup: RollupId, data: bytes) -> Call:
    """Log the data, whose first two words are the topics."""
    log = Log(MAILBOX_ADDRESS, (data[:32], data[32:64]), data[64:])
    return Call(rollup, data, _MAILBOX_TEST_GAS + price_mailbox(log), log)


def _send(rollup: RollupId, message: Message) -> Call:
    """Send a message. Its key always names evm-a as the source, so that several rollups can send the same one."""
    return _log(rollup, encode_send(get_chain_id(ONE), message))


def _take(rollup: RollupId, message: Message) -> Call:
    return _log(rollup, encode_take(get_chain_id(ONE), message))


def _read_slots(rollup: RollupId, key: bytes, expected: bytes) -> Call:
    """Log three transient slots from `key` on, which hold `expected` and then zeros."""
    log = Log(MAILBOX_ADDRESS, (), expected.ljust(96, b"\0"))
    gas = _MAILBOX_TEST_GAS + price_opcodes("JUMPDEST PUSH CALLDATALOAD TLOAD PUSH0 MSTORE")
    gas += 2 * price_opcodes("PUSH CALLDATALOAD PUSH ADD TLOAD PUSH MSTORE")
    gas += price_opcodes("PUSH PUSH0") + price_memory(words=3) + price_log(log)
    return Call(rollup, data=bytes(32) + key, gas=gas, log=log)


def _peek(rollup: RollupId, message: Message, is_open: bool = True) -> Call:
    """Log the first three transient slots of a message."""
    expected = (len(message.payload) + 1).to_bytes(32) + message.payload if is_open else b""
    return _read_slots(rollup, message.compute_key(get_chain_id(ONE)), expected)


def _batch(rollup: RollupId, *calls: Call) -> Batch:
    return Batch(rollup, calls)


def transact(scenario: Scenario, transaction: Transaction, *conditions: EvmCondition, **options: Any) -> Digest:
    """Add a plain transaction, and sign it first unless it already has a signature."""
    signed = transaction if transaction.r else samples.sign_as_sender(transaction)
    item = encode((EvmBundle.KIND, EvmTerms(conditions=conditions), [signed.raw]))
    return scenario.add(item, _describe(signed), **options)


def bind(scenario: Scenario, *parts: Transaction | Batch, until: int = 1_000, **options: Any) -> Digest:
    """Add a bundle of Alice's transactions, which get her next nonces."""
    unsigned: list[Transaction] = []
    for part in parts:
        transaction = part.transaction if isinstance(part, Batch) else part
        account = scenario.state.get_evm(transaction.chain_id or 0).get_account(transaction.sender)
        earlier_legs = sum(earlier.chain_id == transaction.chain_id for earlier in unsigned)
        unsigned.append(replace(transaction, nonce=account.nonce + earlier_legs))
    terms = EvmTerms(valid_until=until)
    legs = samples.bind(terms, *unsigned, network_id=scenario.genesis.network_id)
    for part, signed in zip(parts, legs, strict=True):
        if isinstance(part, Batch):
            scenario.code_results[signed.hash] = part.result
    item = encode((EvmBundle.KIND, terms, [signed.raw for signed in legs]))
    return scenario.add(item, "; ".join(map(_describe, legs)), **options)


def _describe(transaction: Transaction) -> str:
    return f"transaction with nonce {transaction.nonce} on chain {transaction.chain_id} to 0x{transaction.to.hex()}"


def mark(rollup: RollupId, number: int, suffix: bytes = b"", **changes: Any) -> Transaction:
    """Return a call that writes a storage slot, and then reverts if it has a suffix."""
    return pay(rollup, **{"to": MARKER_CONTRACT, "data": fill(number) + suffix, "gas": 60_000, **changes})


def _mark_across(rollup: RollupId, to: RollupId, number: int) -> Transaction:
    """Return a transaction that writes a storage slot on another rollup."""
    return pay(rollup, to=CALLS_ADDRESS, data=encode_crossing(get_chain_id(to), fill(number)), gas=90_000, value=0)


DEVNET = Suite(make_devnet_genesis)


def _use_every_rollup(scenario: Scenario) -> None:
    """Add a built-in bundle, a plain transaction, two Ethereum bundles and a mixed bundle."""
    message = make_message(TWO)
    scenario.bundle(leg(ALPHA, op("burn", "usd", 5)), leg(BETA, op("mint", "usd", BOB, 5)), put(GAMMA))
    transact(scenario, pay(ONE))
    scenario.advance()
    bind(scenario, _batch(ONE, _send(ONE, message)), _batch(TWO, _take(TWO, message)), _mark_across(TWO, ONE, 1))
    bind(scenario, mark(ONE, 2), mark(TWO, 2, suffix=b"!"), expect="NO:evm-b:REVERT@legs[1]")
    scenario.advance(restart=True)
    wrap(scenario, mark(ONE, 3, nonce=3), leg(BETA, op("swap", "usd", "eth", 100, 1)))
    scenario.advance(3)


@DEVNET.case("empty blocks have a commitment for built-in and EVM rollups", "A11b.1")
def _(scenario: Scenario) -> None:
    scenario.advance()


@DEVNET.case("one built-in write commits beside idle EVM rollups", "A11b.1")
def _(scenario: Scenario) -> None:
    scenario.bundle(put(ALPHA))


@DEVNET.case("built-in and EVM rollups share one commitment", "A11b.1 A32.4 A33.2 A46.1 A48.3", epoch_ms=4_000)
def _(scenario: Scenario) -> None:
    _use_every_rollup(scenario)


@DEVNET.case("they also do on a development network", "A43.1 A33.2", is_development=True)
def _(scenario: Scenario) -> None:
    _use_every_rollup(scenario)


@DEVNET.case("a leg that reverts or halts aborts its bundle, whether it is first, in the middle or last", "A32.1 A32.2")
def _(scenario: Scenario) -> None:
    failing_by_code = {"REVERT": mark(TWO, 9, suffix=b"!"), "HALT": mark(TWO, 9, gas=40_000)}
    for code, failing in failing_by_code.items():
        for index in range(3):
            legs = [mark(ONE, 1), _mark_across(ONE, TWO, 2)]
            legs.insert(index, failing)
            bind(scenario, *legs, expect=f"NO:evm-b:{code}@legs[{index}]")
        scenario.advance()


def _fail_with_authorization(scenario: Scenario, code: str, data: bytes, gas: int) -> None:
    """Add a block with a transaction that delegates Alice's account and then fails with `code`."""
    nonce = scenario.state.evms[ONE].get_account(ALICE_ADDRESS).nonce
    authorization = authorize("alice", nonce=nonce + 1, chain_id=0)
    transaction = make_delegation(
        authorization, nonce=nonce, chain_id=get_chain_id(ONE), to=MARKER_CONTRACT, data=data, gas=gas
    )
    transact(scenario, transaction, expect=f"NO:evm-a:{code}@legs[0]")
    scenario.advance()


@DEVNET.case("a plain transaction that fails keeps its authorization and its refund", "A32.7")
def _(scenario: Scenario) -> None:
    _fail_with_authorization(scenario, "REVERT", data=fill(1) + b"!", gas=200_000)
    _fail_with_authorization(scenario, "HALT", data=fill(1), gas=55_000)


@DEVNET.case("it keeps neither on a full rollup", "A32.7 A32.5", is_full=True)
def _(scenario: Scenario) -> None:
    _fail_with_authorization(scenario, "REVERT", data=fill(1) + b"!", gas=200_000)
    _fail_with_authorization(scenario, "HALT", data=fill(1), gas=55_000)


@DEVNET.case("code gets a refund if its item commits, but not if it aborts", "A32.3 A32.5 A34.1")
def _(scenario: Scenario) -> None:
    initcode = bytes.fromhex("6001 5f 55 5f 5f 55 6001 5f f3")  # sstore(0, 1); sstore(0, 0); return(0, 1)

    def create_and_pay(nonce: int, wei: int, expect: str) -> None:
        legs = pay(ONE, nonce, to=b"", data=initcode, gas=100_000), pay(TWO, nonce, value=wei)
        creation, _ = samples.bind(EvmTerms(valid_until=1_000), *legs, network_id=scenario.genesis.network_id)
        code_hash = keccak(b"\0")
        writes: State = {
            f"c/{code_hash.hex()}/0": b"\0",
            f"a/{compute_contract_address(creation).hex()}": Account(nonce=1, code_hash=code_hash).to_bytes(),
        }
        # The two stores cost 22,100 and 100, the byte of code 200, and the pushes and memory 17. Clearing the new slot
        # refunds 19,900 (EIP-3529).
        scenario.code_results[creation.hash] = CodeResult(gas=22_417, refund=19_900, writes={get_chain_id(ONE): writes})
        bind(scenario, *legs, expect=expect)

    create_and_pay(nonce=0, wei=10**18, expect="NO:evm-b:INSUFFICIENT@legs[1]")
    create_and_pay(nonce=1, wei=1, expect="COMMIT")


@DEVNET.case("a deposit to an EVM rollup enters its reserve and the claims", "B5.2 S2.1", has_l1=True, epoch_ms=2_000)
def _(scenario: Scenario) -> None:
    with scenario.inbox_range():
        scenario.entry(deposit(ONE, ALICE_ADDRESS, 10**9), "deposit to alice")
        scenario.entry(deposit(TWO, BOB, 5), "deposit to an address of 32 bytes", expect="BAD_DESTINATION")
        scenario.entry(deposit(ONE, BATCH, 0), "deposit of nothing", expect="BAD_DESTINATION")
        scenario.entry(deposit(GAMMA, BATCH, 5), "deposit to an Ethereum address on gamma", expect="BAD_DESTINATION")
    transact(scenario, pay(ONE, value=10**15))
    scenario.advance()


# The mailbox


@DEVNET.case("slot 0 of the mailbox is set in every leg but the last", "A35.2")
def _(scenario: Scenario) -> None:
    def read_slot_zero(rollup: RollupId, expected: int) -> Call:
        return _read_slots(rollup, bytes(32), expected.to_bytes(32))

    first_leg = _batch(ONE, read_slot_zero(ONE, expected=1), read_slot_zero(TWO, expected=1))
    last_leg = _batch(TWO, read_slot_zero(TWO, expected=0))
    bind(scenario, first_leg, last_leg)


@DEVNET.case("every message must be taken after it is sent, and the oldest one gives the path", "A35.1 A32.2")
def _(scenario: Scenario) -> None:
    first = make_message(TWO, topic=1)
    second = make_message(TWO, topic=2)
    senders = _batch(ONE, _send(ONE, first)), _batch(TWO, _send(TWO, second))
    bind(scenario, *senders, pay(ONE), expect="NO:evm-a:UNTAKEN_MESSAGE@legs[0]")
    bind(scenario, *senders, _batch(TWO, _take(TWO, first)), expect="NO:evm-b:UNTAKEN_MESSAGE@legs[1]")
    bind(scenario, _batch(ONE, _take(ONE, first), _send(ONE, first)), expect="NO:evm-a:UNTAKEN_MESSAGE@legs[0]")
    unknown_event = _log(ONE, fill(7) + first.compute_key(get_chain_id(ONE)))
    bind(scenario, _batch(ONE, _send(ONE, first), _take(ONE, first), unknown_event))


@DEVNET.case("a key can be sent again only after it is taken", "A35.1 A32.1")
def _(scenario: Scenario) -> None:
    message = make_message(TWO)
    send = _batch(ONE, _send(ONE, message))
    take = _batch(TWO, _take(TWO, message))
    bind(scenario, send, send, take, expect="NO:evm-a:DUPLICATE_MESSAGE@legs[1]")
    bind(scenario, send, take, send, take)


@DEVNET.case("a bundle sends at most 16 messages, even if they are taken", "A35.1 A32.1")
def _(scenario: Scenario) -> None:
    messages = [make_message(TWO, topic, payload=b"") for topic in range(16)]
    send_all = _batch(ONE, *(_send(ONE, message) for message in messages))
    take_all = _batch(TWO, *(_take(TWO, message) for message in messages))
    bind(scenario, send_all, take_all)
    bind(scenario, send_all, take_all, _batch(ONE, _send(ONE, messages[0])), expect="NO:evm-a:MESSAGE_LIMIT@legs[2]")


@DEVNET.case("a payload has at most 4,096 bytes, but a duplicate is reported first", "A35.1 A32.1")
def _(scenario: Scenario) -> None:
    small = make_message(TWO)
    largest = make_message(TWO, payload=bytes(4_096))
    too_large = make_message(TWO, payload=bytes(4_097))
    bind(scenario, _batch(ONE, _send(ONE, largest), _take(ONE, largest)))
    bind(scenario, _batch(ONE, _send(ONE, too_large)), expect="NO:evm-a:MESSAGE_LIMIT@legs[0]")
    bind(scenario, _batch(ONE, _send(ONE, small), _send(ONE, too_large)), expect="*:DUPLICATE_MESSAGE@legs[0]")


@DEVNET.case("logs count on the leg's own chain first, and then by ascending chain id", "A35.1 A46.1", evms=3)
def _(scenario: Scenario) -> None:
    message = make_message(TWO)
    untaken = "NO:*:UNTAKEN_MESSAGE@legs[0]"
    bind(scenario, _batch(TWO, _take(ONE, message), _send(TWO, message)))
    bind(scenario, _batch(TWO, _send(ONE, message), _take(TWO, message)), expect=untaken)
    bind(scenario, _batch(ONE, _take(THREE, message), _send(TWO, message)))
    bind(scenario, _batch(ONE, _send(THREE, message), _take(TWO, message)), expect=untaken)


@DEVNET.case("an open message is in transient storage on every chain until it is taken", "A35.2")
def _(scenario: Scenario) -> None:
    message = make_message(TWO, topic=1, payload=bytes(range(1, 34)))
    empty = make_message(TWO, topic=2, payload=b"")
    bind(
        scenario,
        _batch(ONE, _send(ONE, message), _send(ONE, empty), _peek(ONE, message, is_open=False)),
        _batch(ONE, _peek(ONE, message), _peek(TWO, message)),
        _batch(TWO, _peek(TWO, empty), _take(TWO, message)),
        _batch(TWO, _peek(TWO, message, is_open=False), _take(TWO, empty)),
    )


@DEVNET.case("a plain transaction that leaves a message untaken keeps no write", "A35.1 A32.7")
def _(scenario: Scenario) -> None:
    call = _send(ONE, make_message(TWO))
    transaction = samples.sign_as_sender(pay(ONE, to=MAILBOX_ADDRESS, data=call.data))
    scenario.code_results[transaction.hash] = CodeResult(gas=call.gas, logs={get_chain_id(ONE): (call.log,)})
    transact(scenario, transaction, expect="NO:evm-a:UNTAKEN_MESSAGE@legs[0]")


# Conditions, prices and quotas


@DEVNET.case("upper bounds on the number and the timestamp hold below their values", "A31")
def _(scenario: Scenario) -> None:
    bound = (9).to_bytes(32)
    max_number = EvmCondition(get_chain_id(ONE), ConditionKind.MAX_NUMBER.value, bound)
    max_timestamp = EvmCondition(get_chain_id(ONE), ConditionKind.MAX_TIMESTAMP.value, bound)
    transact(scenario, pay(ONE), max_number, max_timestamp)


def _make_small_genesis() -> Genesis:
    """Give evm-a a small quota, and evm-c a call group of its own."""
    genesis = change_rollup(make_devnet_genesis(evms=3), ONE, state_quota=4_400)
    return change_rollup(genesis, THREE, call_group=2)


@DEVNET.case(
    "state growth raises the price of gas in its call group and nowhere else", "A54.2 A54c.1", make=_make_small_genesis
)
def _(scenario: Scenario) -> None:
    # The price rises once growth exceeds half of the quota, which is 2,200 bytes. That takes 16 accounts of 146 bytes.
    payments_to_new_accounts = [pay(ONE, to=bytes([number]) * 20) for number in range(1, 17)]
    bind(scenario, *payments_to_new_accounts)
    wrap(scenario, pay(ONE), put(ALPHA), max_price=1, expect="UNDERPRICED")
    wrap(scenario, pay(TWO), put(ALPHA), max_price=1, expect="UNDERPRICED")
    wrap(scenario, pay(THREE), put(ALPHA), max_price=1)


def _make_withdrawal_genesis() -> Genesis:
    code = bytes.fromhex("34 5f 35 55")  # sstore(calldataload(0), callvalue())
    return change_rollup(make_devnet_genesis(is_full=True), ONE, make_contract_state(WITHDRAWALS_ADDRESS, code))


@DEVNET.case(
    "a full EVM rollup admits a withdrawal of 0.001 ether to a new payee", "A28d.1", make=_make_withdrawal_genesis
)
def _(scenario: Scenario) -> None:
    payee_slot = BATCH.rjust(32, b"\0")

    def withdraw(nonce: int, wei: int, expect: str) -> None:
        signed = samples.sign_as_sender(pay(ONE, nonce, to=WITHDRAWALS_ADDRESS, data=payee_slot, value=wei))
        writes: State = {f"s/{WITHDRAWALS_ADDRESS.hex()}/{payee_slot.hex()}": wei.to_bytes(7)}
        # The store to a new slot costs 22,100, and the other three opcodes 7.
        scenario.code_results[signed.hash] = CodeResult(gas=22_107, writes={get_chain_id(ONE): writes})
        transact(scenario, signed, expect=expect)

    withdraw(nonce=0, wei=10**15 - 1, expect="STATE_FULL")
    withdraw(nonce=1, wei=10**15, expect="COMMIT")
