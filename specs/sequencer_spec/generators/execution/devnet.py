"""Cases on a network with the shape of the default devnet: built-in rollups and EVM rollups that call each other."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from typing import Any

from eth_hash.auto import keccak

from sequencer_spec.encoding import encode
from sequencer_spec.ethereum import EvmCondition, EvmTerms, Transaction
from sequencer_spec.evm_calls import CALLS_ADDRESS, COLD_GAS, FIRST_WRITE_GAS, SWITCH_ADDRESS
from sequencer_spec.evm_mailbox import MAILBOX_ADDRESS, Log, Message
from sequencer_spec.execution.claims import WITHDRAWALS_ADDRESS
from sequencer_spec.execution.evm.rollup import Account
from sequencer_spec.execution.evm.transactions import CodeResult, compute_contract_address
from sequencer_spec.execution.vm import State, measure
from sequencer_spec.generators import samples
from sequencer_spec.generators.evm_programs import MARKER_CONTRACT, PROGRAMS, encode_crossing, encode_send, encode_take
from sequencer_spec.generators.execution.network import ALICE, ALPHA, BETA, BOB, GAMMA, change_rollup, make_genesis
from sequencer_spec.generators.execution.scenario import Scenario, Suite, leg, op, put
from sequencer_spec.generators.execution.wrappers import ONE, TWO, make_message, pay, wrap
from sequencer_spec.generators.inbox import deposit
from sequencer_spec.generators.samples import authorize, fill, make_delegation
from sequencer_spec.types.genesis import Genesis, Rollup, RollupKind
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
        state |= {f"a/{address.hex()}": Account(1, 0, keccak(code)).to_bytes(), f"c/{keccak(code).hex()}/0": code}
    if genesis.l1 is None:
        state[f"a/{pay(ONE).sender.hex()}"] = Account(0, 10**18).to_bytes()
    if settings is not None:
        state["settings"] = encode(settings)
    entries = tuple(sorted(state.items()))
    quota = measure(state) if is_full else 1 << 20
    rollups = [genesis.get_rollup(rollup_id) for rollup_id in (ALPHA, BETA, GAMMA)]
    for key, name in ((ONE, "evm-a"), (TWO, "evm-b"), (THREE, "evm-c"))[:evms]:
        rollups.append(Rollup(key, name, "evm", RollupKind.EMBEDDED, entries, (), 900 + key, None, b"", quota, 1))
    return replace(genesis, rollups=tuple(rollups), is_development=is_development)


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
    calls: list[Call] = field(default_factory=list)

    @property
    def parts(self) -> list[tuple[bytes, bytes]]:
        """The recipient and the calldata of each call on the transaction's own rollup."""
        return [
            (MAILBOX_ADDRESS, call.data)
            if call.rollup == self.rollup
            else (CALLS_ADDRESS, (900 + call.rollup).to_bytes(32) + bytes(20) + MAILBOX_ADDRESS + call.data)
            for call in self.calls
        ]

    @property
    def result(self) -> CodeResult:
        longest = max(_count_words(data) for _, data in self.parts)
        gas = 24 + _price_memory(longest)
        logs = dict[int, tuple[Log, ...]]()
        accessed: list[tuple[RollupId, bytes]] = []
        for call, (to, data) in zip(self.calls, self.parts, strict=True):
            gas += 93 + 3 * _count_words(data) + call.gas
            accessed.append((self.rollup, to))
            if to == CALLS_ADDRESS:
                gas += 43 + 3 * _count_words(data) + _price_memory(_count_words(data))
                accessed += [(self.rollup, SWITCH_ADDRESS), (call.rollup, MAILBOX_ADDRESS)]
            logs[900 + call.rollup] = (*logs.get(900 + call.rollup, ()), call.log)
        gas += WARM_GAS * len(accessed) + (COLD_GAS - WARM_GAS) * len(set(accessed))
        return CodeResult("", gas + FIRST_WRITE_GAS * len(logs.keys() - {900 + self.rollup}), logs=logs)


def _count_words(data: bytes) -> int:
    return (len(data) + 31) // 32


def _price_memory(words: int) -> int:
    return 3 * words + words**2 // 512


def _log(rollup: RollupId, data: bytes) -> Call:
    body = data[64:]
    gas = 1_178 + 3 * _count_words(body) + _price_memory(_count_words(body)) + 8 * len(body)
    return Call(rollup, data, gas, Log(MAILBOX_ADDRESS, (data[:32], data[32:64]), body))


def _send(rollup: RollupId, message: Message) -> Call:
    """Send a message. Its key always names evm-a as the source, so that several rollups can send the same one."""
    return _log(rollup, encode_send(900 + ONE, message))


def _take(rollup: RollupId, message: Message) -> Call:
    return _log(rollup, encode_take(900 + ONE, message))


def _peek(rollup: RollupId, message: Message, is_open: bool = True) -> Call:
    """Log the first three transient slots of a message."""
    slots = (len(message.payload) + 1).to_bytes(32) + message.payload if is_open else b""
    data = bytes(32) + message.compute_key(900 + ONE)
    return Call(rollup, data, 1_526, Log(MAILBOX_ADDRESS, (), slots.ljust(96, b"\0")))


def _on(rollup: RollupId, *calls: Call) -> Batch:
    return Batch(rollup, list(calls))


def transact(s: Scenario, signed: Transaction, *conditions: EvmCondition, **options: Any) -> Digest:
    """Add a plain transaction, which is signed unless it has an r."""
    signed = signed if signed.r else samples.sign_as_sender(signed)
    return s.add(encode((7, EvmTerms(0, conditions), [signed.raw])), _describe(signed), **options)


def bind(s: Scenario, *parts: Transaction | Batch, until: int = 1_000, **options: Any) -> Digest:
    """Add a bundle of Alice's transactions, which get her next nonces."""
    legs: list[Transaction] = []
    for part in parts:
        if isinstance(part, Batch):
            data = b"".join(to.rjust(32, b"\0") + len(data).to_bytes(32) + data for to, data in part.parts)
            part = pay(part.rollup, to=BATCH, data=data, gas=400_000, value=0)
        nonce = s.state.get_evm(part.chain_id or 0).get_account(part.sender).nonce
        legs.append(replace(part, nonce=nonce + [transaction.chain_id for transaction in legs].count(part.chain_id)))
    legs = samples.bind(EvmTerms(until), *legs, network_id=s.genesis.network_id)
    for part, signed in zip(parts, legs, strict=True):
        if isinstance(part, Batch):
            s.code_results[signed.hash] = part.result
    item = encode((7, EvmTerms(until), [transaction.raw for transaction in legs]))
    return s.add(item, "; ".join(map(_describe, legs)), **options)


def _describe(leg: Transaction) -> str:
    return f"transaction with nonce {leg.nonce} on chain {leg.chain_id} to 0x{leg.to.hex()}"


def mark(rollup: RollupId, number: int, suffix: bytes = b"", **changes: Any) -> Transaction:
    """Return a call that writes a storage slot, and then reverts if it has a suffix."""
    return pay(rollup, **{"to": MARKER_CONTRACT, "data": fill(number) + suffix, "gas": 60_000, **changes})


def _cross(rollup: RollupId, to: RollupId, number: int) -> Transaction:
    return pay(rollup, to=CALLS_ADDRESS, data=encode_crossing(900 + to, fill(number)), gas=90_000, value=0)


DEVNET = Suite(make_devnet_genesis)


def _use_every_rollup(s: Scenario) -> None:
    message = make_message(TWO)
    s.bundle(leg(ALPHA, op("burn", "usd", 5)), leg(BETA, op("mint", "usd", BOB, 5)), put(GAMMA))
    transact(s, pay(ONE))
    s.advance()
    bind(s, _on(ONE, _send(ONE, message)), _on(TWO, _take(TWO, message)), _cross(TWO, ONE, 1))
    bind(s, mark(ONE, 2), mark(TWO, 2, b"!"), expect="NO:evm-b:REVERT@legs[1]")
    s.advance(restart=True)
    wrap(s, mark(ONE, 3, nonce=3), leg(BETA, op("swap", "usd", "eth", 100, 1), signer=ALICE))
    s.advance(3)


_ALL = "A11.5 A32.4 A33.2 A46.1 A48.4"
DEVNET.case("built-in and EVM rollups share one commitment", _ALL, epoch_ms=4_000)(_use_every_rollup)
DEVNET.case("they also do on a development network", "A43.1 A33.2", is_development=True)(_use_every_rollup)


@DEVNET.case("a leg that reverts or halts aborts its bundle, whether it is first, in the middle or last", "A32.1 A32.2")
def _(s: Scenario) -> None:
    for code, failing in (("REVERT", mark(TWO, 9, b"!")), ("HALT", mark(TWO, 9, gas=40_000))):
        for index in range(3):
            legs = [mark(ONE, 1), _cross(ONE, TWO, 2)]
            bind(s, *legs[:index], failing, *legs[index:], expect=f"NO:evm-b:{code}@legs[{index}]")
        s.advance()


def _fail_with_authorization(s: Scenario) -> None:
    for code, data, gas in (("REVERT", fill(1) + b"!", 200_000), ("HALT", fill(1), 55_000)):
        authorization = authorize("alice", nonce=s.state.evms[ONE].get_account(pay(ONE).sender).nonce + 1, chain_id=0)
        fields: dict[str, Any] = {"chain_id": 900 + ONE, "to": MARKER_CONTRACT, "data": data, "gas": gas}
        transaction = make_delegation(authorization, nonce=authorization.nonce - 1, **fields)
        transact(s, transaction, expect=f"NO:evm-a:{code}@legs[0]")
        s.advance()


DEVNET.case("a plain transaction that fails keeps its authorization and its refund", "A32.7")(_fail_with_authorization)
DEVNET.case("it keeps neither on a full rollup", "A32.7 A32.5", is_full=True)(_fail_with_authorization)


@DEVNET.case("code gets a refund if its item commits, but not if it aborts", "A32.3 A32.5 A34.1")
def _(s: Scenario) -> None:
    initcode = bytes.fromhex("6001 5f 55 5f 5f 55 6001 5f f3")  # sstore(0, 1); sstore(0, 0); return(0, 1)
    creation = pay(ONE, to=b"", data=initcode, gas=100_000)
    for nonce, (value, expect) in enumerate(((10**18, "NO:evm-b:INSUFFICIENT@legs[1]"), (1, "COMMIT"))):
        legs = replace(creation, nonce=nonce), pay(TWO, nonce, value=value)
        signed = samples.bind(EvmTerms(1_000), *legs, network_id=s.genesis.network_id)[0]
        code_hash = keccak(b"\0")
        writes: State = {f"c/{code_hash.hex()}/0": b"\0"}
        writes[f"a/{compute_contract_address(signed).hex()}"] = Account(1, 0, code_hash).to_bytes()
        s.code_results[signed.hash] = CodeResult("", 22_417, 19_900, writes={900 + ONE: writes})
        bind(s, *legs, expect=expect)


@DEVNET.case("a deposit to an EVM rollup enters its reserve and the claims", "B5.2 S2.1", has_l1=True, epoch_ms=2_000)
def _(s: Scenario) -> None:
    with s.inbox_range():
        s.entry(deposit(ONE, pay(ONE).sender, 10**9), "deposit to alice")
        s.entry(deposit(TWO, BOB, 5), "deposit to an address of 32 bytes", "BAD_DESTINATION")
        s.entry(deposit(ONE, BATCH, 0), "deposit of nothing", "BAD_DESTINATION")
        s.entry(deposit(GAMMA, BATCH, 5), "deposit to an Ethereum address on gamma", "BAD_DESTINATION")
    transact(s, pay(ONE, value=10**15))
    s.advance()


# The mailbox


@DEVNET.case("slot 0 of the mailbox is set in every leg but the last", "A35.2")
def _(s: Scenario) -> None:
    def peek(rollup: RollupId, value: int) -> Call:
        return Call(rollup, bytes(64), 1_526, Log(MAILBOX_ADDRESS, (), value.to_bytes(32) + bytes(64)))

    bind(s, _on(ONE, peek(ONE, 1), peek(TWO, 1)), _on(TWO, peek(TWO, 0)))


@DEVNET.case("every message must be taken after it is sent, and the oldest one gives the path", "A35.1 A32.2")
def _(s: Scenario) -> None:
    first = make_message(TWO, 1)
    second = make_message(TWO, 2)
    senders = _on(ONE, _send(ONE, first)), _on(TWO, _send(TWO, second))
    bind(s, *senders, pay(ONE), expect="NO:evm-a:UNTAKEN_MESSAGE@legs[0]")
    bind(s, *senders, _on(TWO, _take(TWO, first)), expect="NO:evm-b:UNTAKEN_MESSAGE@legs[1]")
    bind(s, _on(ONE, _take(ONE, first), _send(ONE, first)), expect="NO:evm-a:UNTAKEN_MESSAGE@legs[0]")
    bind(s, _on(ONE, _send(ONE, first), _take(ONE, first), _log(ONE, fill(7) + first.compute_key(900 + ONE))))


@DEVNET.case("a key can be sent again only after it is taken", "A35.1 A32.1")
def _(s: Scenario) -> None:
    message = make_message(TWO)
    send = _on(ONE, _send(ONE, message))
    take = _on(TWO, _take(TWO, message))
    bind(s, send, send, take, expect="NO:evm-a:DUPLICATE_MESSAGE@legs[1]")
    bind(s, send, take, send, take)


@DEVNET.case("a bundle sends at most 16 messages, even if they are taken", "A35.1 A32.1")
def _(s: Scenario) -> None:
    messages = [make_message(TWO, topic, b"") for topic in range(16)]
    send = _on(ONE, *(_send(ONE, message) for message in messages))
    take = _on(TWO, *(_take(TWO, message) for message in messages))
    bind(s, send, take)
    bind(s, send, take, _on(ONE, _send(ONE, messages[0])), expect="NO:evm-a:MESSAGE_LIMIT@legs[2]")


@DEVNET.case("a payload has at most 4,096 bytes, but a duplicate is reported first", "A35.1 A32.1")
def _(s: Scenario) -> None:
    largest = make_message(TWO, payload=bytes(4_096))
    too_large = make_message(TWO, payload=bytes(4_097))
    bind(s, _on(ONE, _send(ONE, largest), _take(ONE, largest)))
    bind(s, _on(ONE, _send(ONE, too_large)), expect="NO:evm-a:MESSAGE_LIMIT@legs[0]")
    bind(s, _on(ONE, _send(ONE, make_message(TWO)), _send(ONE, too_large)), expect="*:DUPLICATE_MESSAGE@legs[0]")


@DEVNET.case("logs count on the leg's own chain first, and then by ascending chain id", "A35.1 A46.1", evms=3)
def _(s: Scenario) -> None:
    message = make_message(TWO)
    untaken = "NO:*:UNTAKEN_MESSAGE@legs[0]"
    bind(s, _on(TWO, _take(ONE, message), _send(TWO, message)))
    bind(s, _on(TWO, _send(ONE, message), _take(TWO, message)), expect=untaken)
    bind(s, _on(ONE, _take(THREE, message), _send(TWO, message)))
    bind(s, _on(ONE, _send(THREE, message), _take(TWO, message)), expect=untaken)


@DEVNET.case("an open message is in transient storage on every chain until it is taken", "A35.2")
def _(s: Scenario) -> None:
    message = make_message(TWO, 1, bytes(range(1, 34)))
    empty = make_message(TWO, 2, b"")
    bind(
        s,
        _on(ONE, _send(ONE, message), _send(ONE, empty), _peek(ONE, message, is_open=False)),
        _on(ONE, _peek(ONE, message), _peek(TWO, message)),
        _on(TWO, _peek(TWO, empty), _take(TWO, message)),
        _on(TWO, _peek(TWO, message, is_open=False), _take(TWO, empty)),
    )


@DEVNET.case("a plain transaction that leaves a message untaken keeps no write", "A35.1 A32.7")
def _(s: Scenario) -> None:
    call = _send(ONE, make_message(TWO))
    transaction = samples.sign_as_sender(pay(ONE, to=MAILBOX_ADDRESS, data=call.data))
    s.code_results[transaction.hash] = CodeResult("", call.gas, logs={900 + ONE: (call.log,)})
    transact(s, transaction, expect="NO:evm-a:UNTAKEN_MESSAGE@legs[0]")


# Conditions, prices and quotas


@DEVNET.case("upper bounds on the number and the timestamp hold below their values", "A31")
def _(s: Scenario) -> None:
    transact(s, pay(ONE), *(EvmCondition(900 + ONE, kind, (9).to_bytes(32)) for kind in (2, 4)))


def _make_small_genesis() -> Genesis:
    return change_rollup(change_rollup(make_devnet_genesis(evms=3), ONE, state_quota=4_400), THREE, call_group=2)


@DEVNET.case(
    "state growth raises the price of gas in its call group and nowhere else", "A54.2 A54.4", make=_make_small_genesis
)
def _(s: Scenario) -> None:
    bind(s, *(pay(ONE, to=bytes([number]) * 20) for number in range(1, 17)))
    for rollup, expect in ((ONE, "UNDERPRICED"), (TWO, "UNDERPRICED"), (THREE, "COMMIT")):
        wrap(s, pay(rollup), put(ALPHA), max_price=1, expect=expect)


def _make_withdrawal_genesis() -> Genesis:
    code = bytes.fromhex("34 5f 35 55")  # sstore(calldataload(0), callvalue())
    account = Account(1, 0, keccak(code)).to_bytes()
    contract = {f"a/{WITHDRAWALS_ADDRESS.hex()}": account, f"c/{keccak(code).hex()}/0": code}
    return change_rollup(make_devnet_genesis(is_full=True), ONE, contract)


@DEVNET.case(
    "a full EVM rollup admits a withdrawal of 0.001 ether to a new payee", "A28.5", make=_make_withdrawal_genesis
)
def _(s: Scenario) -> None:
    slot = BATCH.rjust(32, b"\0")
    for nonce, (wei, expect) in enumerate(((10**15 - 1, "STATE_FULL"), (10**15, "COMMIT"))):
        signed = samples.sign_as_sender(pay(ONE, nonce, to=WITHDRAWALS_ADDRESS, data=slot, value=wei))
        writes: State = {f"s/{WITHDRAWALS_ADDRESS.hex()}/{slot.hex()}": wei.to_bytes(7)}
        s.code_results[signed.hash] = CodeResult("", 22_107, writes={900 + ONE: writes})
        transact(s, signed, expect=expect)
