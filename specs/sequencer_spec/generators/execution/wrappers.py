"""Cases for wrappers on external Ethereum rollups and for mixed bundles (A36, A47, A48)."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from eth_hash.auto import keccak

from sequencer_spec.encoding import encode
from sequencer_spec.ethereum import (
    CURVE_ORDER,
    MARKER_ADDRESS,
    MIN_BASE_FEE,
    PAYER_MARKER_ADDRESS,
    EvmTerms,
    Transaction,
    compute_binding,
    sign_transaction,
)
from sequencer_spec.evm_calls import CALLS_ADDRESS
from sequencer_spec.evm_mailbox import MAILBOX_ADDRESS, Message
from sequencer_spec.execution.evm.rollup import Account
from sequencer_spec.execution.evm.vault import RELEASE_SELECTOR, VAULT_ADDRESS
from sequencer_spec.execution.vm import measure
from sequencer_spec.generators.evm_programs import MARKER_CONTRACT, PROGRAMS, encode_crossing, encode_send, encode_take
from sequencer_spec.generators.execution.network import ALICE, ALPHA, BOB, DELTA, FEED, make_genesis
from sequencer_spec.generators.execution.scenario import WRITE, Scenario, Suite, fail, leg, op, put, ref
from sequencer_spec.generators.samples import (
    authorize,
    fill,
    list_executors,
    make_delegation,
    make_transaction,
    sign_as_sender,
)
from sequencer_spec.types.bundle import Leg, Operation, TimeWindow
from sequencer_spec.types.genesis import GETH_VM, Genesis, Rollup, RollupKind
from sequencer_spec.types.inbox import FORCED_ONLY_ADDRESS
from sequencer_spec.types.primitives import Digest, RollupId
from sequencer_spec.wrappers import COURIER_KEY, PERMIT_GAS, compute_delivery_gas, compute_extra

# Two embedded EVM rollups in a call group, an external one, and a geth rollup. Their chain ids are 900 more.
ONE = 8
TWO = 9
REMOTE = 10
GETH = 11
RELEASE_GAS = 50_000
RELEASE_COST = RELEASE_GAS * MIN_BASE_FEE
DECLARED_PUT = leg(ALPHA, op("set", "kv/a", 1), access={"kv/a": WRITE})


def make_ethereum_genesis(
    is_full: bool = False, has_l1: bool = False, has_vault: bool = False, **parameters: Any
) -> Genesis:
    """Add the Ethereum rollups, on which Alice is rich and Carol has code. With `is_full`, they have no room."""
    alice, carol = (make_transaction(name).sender for name in ("alice", "carol"))
    state = {f"a/{alice.hex()}": Account(0, 10**18).to_bytes()}
    for address, code in {**PROGRAMS, carol: b"\0"}.items():
        state |= {f"a/{address.hex()}": Account(1, 0, keccak(code)).to_bytes(), f"c/{keccak(code).hex()}/0": code}
    if has_vault:  # Nodes do not interpret its code, so any program that succeeds can stand for it.
        state[f"a/{VAULT_ADDRESS.hex()}"] = Account(1, RELEASE_COST, keccak(PROGRAMS[MAILBOX_ADDRESS])).to_bytes()
    entries = tuple(sorted(state.items()))
    quota = measure(dict(state)) + (0 if is_full else 10**6)
    rollups = [
        Rollup(key, name, "evm", RollupKind.EMBEDDED, () if has_l1 else entries, (), 900 + key, None, b"", quota, 1)
        for key, name in ((ONE, "one"), (TWO, "two"))
    ]
    for key, name, vm in ((REMOTE, "remote", "evm"), (GETH, "geth", "geth")):
        executors = list_executors(f"{name}-", 1)
        rollups.append(Rollup(key, name, vm, RollupKind.EXTERNAL, entries, executors, 900 + key, gas_per_second=2**22))
    genesis = make_genesis(has_executors=True, has_l1=has_l1, **parameters)
    return replace(genesis, rollups=(*genesis.rollups, *rollups))


def pay(rollup: RollupId, nonce: int = 0, **changes: Any) -> Transaction:
    """Return an unsigned ether transfer of Alice."""
    return make_transaction(**{"chain_id": 900 + rollup, "nonce": nonce, **changes})


def release(rollup: RollupId, advance: int) -> Transaction:
    """Return a call with which Bob, who has no ether, asks the vault for an advance. It needs `RELEASE_COST`."""
    data = RELEASE_SELECTOR + advance.to_bytes(32) + bytes(96)
    return pay(
        rollup,
        sender="bob",
        to=VAULT_ADDRESS,
        data=data,
        value=0,
        gas=RELEASE_GAS,
        max_fee=MIN_BASE_FEE,
        priority_fee=0,
    )


def _revert(rollup: RollupId, nonce: int = 0) -> Transaction:
    return pay(rollup, nonce, to=MARKER_CONTRACT, data=fill(1) + b"!", gas=60_000)


def make_message(destination: RollupId, topic: int = 0, payload: bytes = b"x") -> Message:
    """Return a mailbox message."""
    return Message(bytes(20), 900 + destination, bytes(20), fill(topic), payload)


def send_message(rollup: RollupId, message: Message, nonce: int = 0) -> Transaction:
    """Return a call with which the mailbox sends the message."""
    return pay(rollup, nonce, to=MAILBOX_ADDRESS, data=encode_send(900 + rollup, message))


def take_message(source: RollupId, message: Message, nonce: int = 0) -> Transaction:
    """Return a call with which the mailbox takes the message."""
    return pay(message.chain_id - 900, nonce, to=MAILBOX_ADDRESS, data=encode_take(900 + source, message))


def make_plain_leg(*transactions: Transaction, rollup: RollupId = REMOTE) -> Leg:
    """Return the leg of a plain wrapper."""
    signed = [transaction if transaction.r else sign_as_sender(transaction) for transaction in transactions]
    return leg(
        rollup,
        op("transact", sum(transaction.gas for transaction in signed)),
        entries=[transaction.raw for transaction in signed],
    )


def publish(s: Scenario, *transactions: Transaction, **options: Any) -> Digest:
    """Add a plain wrapper on the external EVM rollup."""
    return s.bundle(make_plain_leg(*transactions), **options)


def bind_legs(
    genesis: Genesis, *parts: Leg | Transaction, messages: Mapping[int, Sequence[Message]] = {}, until: int = 1_000
) -> list[Leg]:
    """Return the legs of a wrapper. Their gas leaves out deliveries to the geth rollup."""
    extra = compute_extra([(index, part) for index, part in enumerate(parts) if isinstance(part, Leg)])
    transactions = [part for part in parts if isinstance(part, Transaction)]
    marker = MARKER_ADDRESS, (compute_binding(genesis.network_id, EvmTerms(until), transactions, extra),)
    legs = []
    for index, part in enumerate(parts):
        if isinstance(part, Transaction):
            raw = sign_as_sender(replace(part, access_list=(marker,))).raw
            (rollup,) = (definition.id for definition in genesis.rollups if definition.chain_id == part.chain_id)
            steps = TimeWindow(0, 1_000 * until + 999), op("transact", part.gas)
            entries = [raw, *map(encode, messages.get(index, ()))]
            part = leg(rollup, *steps, access=None if genesis.get_rollup(rollup).executors else {}, entries=entries)
        legs.append(part)
    return legs


def add_courier_gas(genesis: Genesis, legs: list[Leg], declared: dict[int, list[Message]]) -> None:
    """Raise the gas of each leg on a geth rollup by what its messages cost (A36)."""
    waiting: list[Message] = []
    for index, bound in enumerate(legs):
        rollup = genesis.get_rollup(bound.rollup)
        sent = declared.get(index, [])
        arriving = [message for message in waiting if message.chain_id == rollup.chain_id]
        waiting = [message for message in waiting if message not in arriving] + sent
        if rollup.vm == GETH_VM:
            gas = bound.gas + sum(map(compute_delivery_gas, arriving)) + PERMIT_GAS * bool(sent)
            legs[index] = replace(bound, operations=(Operation("transact", (gas,)),))


def _add(s: Scenario, legs: Sequence[Leg], **options: Any) -> Digest:
    is_external = any(s.state.amended_genesis.get_rollup(part.rollup).executors for part in legs)
    return s.bundle(*legs, **{"within": 20 * is_external, "undeclared": range(12), **options})


def wrap(s: Scenario, *parts: Leg | Transaction, **options: Any) -> Digest:
    """Add a wrapper that is not plain."""
    binding = {name: options.pop(name) for name in ("messages", "until") if name in options}
    return _add(s, bind_legs(s.state.amended_genesis, *parts, **binding), **options)


def _refuse(s: Scenario, legs: Sequence[Leg], reason: str = "INVALID_WRAPPER@legs[0]") -> None:
    """Add a wrapper, and the NO that the external EVM rollup gives on it."""
    bundle = _add(s, legs, expect=f"NO:remote:{reason}")
    s.no(bundle, REMOTE, reason)


WRAPPERS = Suite(make_ethereum_genesis, executes=REMOTE)


@WRAPPERS.case("a leg must have the format of its rollup, and kind 7 is the only form of embedded legs", "A36.1")
def _(s: Scenario) -> None:
    _add(s, [put(REMOTE)], expect="UNKNOWN_ROLLUP")
    _add(s, [make_plain_leg(pay(REMOTE), rollup=FEED)], expect="UNKNOWN_ROLLUP")
    _add(s, [make_plain_leg(pay(ONE), rollup=ONE)], expect="UNKNOWN_ROLLUP")
    wrap(s, pay(ONE), pay(TWO), expect="UNKNOWN_ROLLUP")


def list_bad_entries(rollup: RollupId) -> list[tuple[str, str, bytes]]:
    """Return entries that no plain wrapper can run, each after a description and the reason of its failure."""
    valid = sign_as_sender(pay(rollup))
    creation = pay(rollup, to=b"", data=bytes(49_153), gas=2_000_000)
    entries = [
        ("a truncated transaction", "MALFORMED", valid.raw[:-1]),
        ("a signature with a high s", "MALFORMED", replace(valid, s=CURVE_ORDER - valid.s, v=1 - valid.v).raw),
        ("too little intrinsic gas", "MALFORMED", sign_as_sender(pay(rollup, gas=20_999)).raw),
        ("an initcode of 49,153 bytes", "MALFORMED", sign_as_sender(creation).raw),
        ("another chain id", "WRONG_CHAIN", sign_as_sender(pay(ONE)).raw),
        ("no chain id", "WRONG_CHAIN", sign_as_sender(pay(rollup, type=0, chain_id=None)).raw),
        ("the courier as the sender", "BAD_SIGNATURE", sign_transaction(pay(rollup, 128), COURIER_KEY).raw),
    ]
    for name, address in (("bundle", MARKER_ADDRESS), ("payer", PAYER_MARKER_ADDRESS), ("forced", FORCED_ONLY_ADDRESS)):
        marked = sign_as_sender(pay(rollup, access_list=((address, (fill(1),)),)))
        entries.append((f"a {name} marker", "BAD_BINDING", marked.raw))
    return entries


def make_opaque_leg(rollup: RollupId, gas: int, *entries: Transaction | bytes) -> Leg:
    """Return the leg of a plain wrapper with any declared gas and any entries."""
    raws = [entry if isinstance(entry, bytes) else sign_as_sender(entry).raw for entry in entries]
    return leg(rollup, op("transact", gas), entries=raws)


@WRAPPERS.case("an opaque wrapper commits, and executors skip the entries that fail the checks", "A36.9")
def _(s: Scenario) -> None:
    junk = [entry for _, _, entry in list_bad_entries(REMOTE)]
    s.bundle(make_opaque_leg(REMOTE, 3_000_000, *junk, pay(REMOTE, value=5)))
    s.bundle(make_opaque_leg(REMOTE, 21_000, b"\2"))


@WRAPPERS.case("the leg of a bundle does not run in an opaque wrapper, and its bundle still commits", "A36.9")
def _(s: Scenario) -> None:
    legs = bind_legs(s.state.amended_genesis, pay(REMOTE), pay(GETH))
    s.bundle(replace(legs[0], conditions=()))
    s.advance()
    bundle = _add(s, legs)
    s.yes(bundle, GETH)
    s.yes(bundle, REMOTE)


@WRAPPERS.case("an opaque wrapper declares the entry gas of all its entries", "A36.2")
def _(s: Scenario) -> None:
    publish(s, pay(REMOTE), pay(REMOTE, gas=7_950_001), expect="OVERSIZE")
    s.bundle(make_opaque_leg(REMOTE, 42_003, b"\2", bytes(5_251)), expect="MALFORMED")
    s.bundle(make_opaque_leg(REMOTE, 42_004, b"\2", bytes(5_251)))


@WRAPPERS.case("a transaction is skipped if junk and earlier transactions leave too little declared gas", "A36.10")
def _(s: Scenario) -> None:
    for nonce, gas in enumerate((141_999, 142_000)):
        entries = pay(REMOTE, 9), pay(REMOTE, nonce), pay(REMOTE, nonce, gas=21_000), b"\2"
        s.bundle(make_opaque_leg(REMOTE, gas, *entries))


@WRAPPERS.case("the form of a plain wrapper", "A36.2")
def _(s: Scenario) -> None:
    plain = make_plain_leg(pay(REMOTE))
    for changes in ({"signer": BOB}, {"access": ()}, {"operations": (op("transact", 20_999),)}):
        s.bundle(replace(plain, **changes), expect="MALFORMED")
    s.bundle(plain, DECLARED_PUT, expect="MALFORMED")
    s.bundle(plain, deps=[fill(1)], expect="MALFORMED")
    s.bundle(plain, within=20, expect="BAD_DECIDE_WITHIN")


@WRAPPERS.case("the form and the binding of a wrapper that needs verdicts", "A36.2")
def _(s: Scenario) -> None:
    first, second, third = bind_legs(s.state.amended_genesis, pay(REMOTE), pay(ONE), DECLARED_PUT)
    for changes in ({"signer": BOB}, {"access": ()}, {"conditions": (TimeWindow(0, 1_000_000),)}):
        _add(s, [replace(first, **changes), second, third], expect="MALFORMED")
    _add(s, [first, replace(second, access=None), third], expect="MALFORMED")
    _add(s, [first, replace(second, operations=(op("transact", 50_001),)), third], expect="MALFORMED")
    for legs in ([first, second], [second, first, third], [third, first, second], [first, second, third, third]):
        _add(s, legs, expect="BAD_BINDING")
    _add(s, [first, second, replace(third, signer=BOB)], expect="BAD_BINDING")
    wrap(s, pay(REMOTE), pay(REMOTE, 2), pay(ONE), expect="BAD_BINDING")
    _add(s, [first, second, third], within=0, expect="BAD_DECIDE_WITHIN")
    wrap(s, pay(ONE), leg(ALPHA, op("set", "kv/a", ref(0, "value"))), expect="BAD_REFERENCE")


@WRAPPERS.case("declared messages are distinct, few, takeable, and paid for on a geth rollup", "A36.2")
def _(s: Scenario) -> None:
    message = make_message(GETH, payload=bytes(33))
    parts = (pay(REMOTE), pay(GETH))
    many = [make_message(REMOTE, topic) for topic in range(17)]
    wrap(s, *reversed(parts), messages={0: many}, expect="MALFORMED")
    for messages in ({1: [message]}, {0: [make_message(ONE)]}, {0: [message]}):
        _refuse(s, bind_legs(s.state.amended_genesis, *parts, messages=messages))
    repeated = [many[0], many[0]._replace(payload=b"y")]
    _refuse(s, bind_legs(s.state.amended_genesis, pay(REMOTE), pay(REMOTE, 1), messages={0: repeated}))
    first, second = bind_legs(s.state.amended_genesis, *parts, messages={0: [message]})
    _refuse(s, [first, replace(second, operations=(op("transact", 170_000),))], "MESSAGE_MISMATCH@legs[0]")
    first, second = bind_legs(s.state.amended_genesis, *reversed(parts), messages={0: many[:16]})
    _refuse(s, [first, second])
    _refuse(s, [replace(first, operations=(op("transact", 100_000),)), second], "UNTAKEN_MESSAGE@legs[0]")


@WRAPPERS.case("every node checks the form of an opaque wrapper that needs verdicts", "A36.2")
def _(s: Scenario) -> None:
    first, second = bind_legs(s.state.amended_genesis, pay(REMOTE), pay(GETH))
    for changes in ({"signer": BOB}, {"access": ()}, {"conditions": ()}, {"entries": (bytes(12_501),)}):
        _add(s, [first, replace(second, **changes)], expect="MALFORMED")
    _refuse(s, [first, replace(second, entries=(bytes(12_500),))])


@WRAPPERS.case("an invalid wrapper gets NO, and the bundle whose leg it has still commits", "A36.11")
def _(s: Scenario) -> None:
    first, second = bind_legs(s.state.amended_genesis, pay(REMOTE), pay(GETH))
    _refuse(s, [first])
    _refuse(s, [second, first])
    _refuse(s, [first, replace(second, entries=(*second.entries, b"junk"))])
    _refuse(s, [DECLARED_PUT, first, second], "INVALID_WRAPPER@legs[1]")
    _refuse(s, bind_legs(s.state.amended_genesis, pay(REMOTE, max_fee=1, priority_fee=1)))
    bundle = _add(s, [first, second])
    s.yes(bundle, GETH)
    s.yes(bundle, REMOTE)


@WRAPPERS.case("a timeout suspends a geth rollup that has had its assumption for the grace period", "A13.1")
def _(s: Scenario) -> None:
    wrap(s, pay(GETH), within=6, expect="TIMEOUT:geth")
    s.advance(7)
    wrap(s, pay(GETH), expect="SUSPENDED:geth")


@WRAPPERS.case("declared gas is paid for and limited, even if the wrapper aborts", "A36.3 A36.4 A36.5")
def _(s: Scenario) -> None:
    wrap(s, pay(REMOTE, gas=7_000_000), deps=[fill(1)], expect="DEP:*")
    publish(s, pay(REMOTE, gas=340_033), expect="GAS_FULL")
    publish(s, pay(REMOTE, gas=340_032))
    publish(s, pay(REMOTE, 1), expect="GAS_FULL")
    wrap(s, pay(GETH), pay(REMOTE, 1), expect="GAS_FULL")
    s.advance()
    publish(s, pay(REMOTE, 1))


@WRAPPERS.case("a plain wrapper waits for its ancestors, needs no verdict and ignores a suspension", "A36.6 A47.3")
def _(s: Scenario) -> None:
    wrap(s, pay(REMOTE), within=6, expect="TIMEOUT:remote", at=7)
    plain = publish(s, pay(REMOTE, value=1), at=7)
    s.yes(plain, REMOTE, expect="STALE")
    s.advance(3, restart=True)
    s.advance(4)
    wrap(s, pay(REMOTE, 1), expect="SUSPENDED:remote")
    publish(s, pay(REMOTE, 1), at=8)


@WRAPPERS.case("each valid plain transaction is a block, and the others are skipped", "A47.3")
def _(s: Scenario) -> None:
    invalid = pay(REMOTE, 1), pay(REMOTE, value=10**18), pay(REMOTE, 1, sender="carol")
    delegation = make_delegation(authorize(chain_id=910), chain_id=910, nonce=3)
    valid = pay(REMOTE), _revert(REMOTE, 1), send_message(REMOTE, make_message(ONE), 2), delegation
    publish(s, *invalid, valid[0], *valid)


@WRAPPERS.case("a committed wrapper is one block, and its transactions cannot commit again", "A47.1 A47.2")
def _(s: Scenario) -> None:
    legs = bind_legs(s.state.amended_genesis, pay(REMOTE), pay(GETH), pay(REMOTE, 1))
    first = _add(s, legs)
    second = _add(s, legs, expect="NO:remote:NONCE@legs[0]")
    s.advance(restart=True)
    s.yes(first, GETH)
    s.yes(first, REMOTE)
    s.no(second, REMOTE, "NONCE@legs[0]")


@WRAPPERS.case("the failures of a leg on an external EVM rollup", "A47.1")
def _(s: Scenario) -> None:
    for transaction, code in (
        (pay(REMOTE, 5, sender="carol"), "NOT_EOA"),
        (pay(REMOTE, 5, value=10**18), "NONCE"),
        (pay(REMOTE, value=10**18), "INSUFFICIENT"),
        (_revert(REMOTE), "REVERT"),
        (replace(_revert(REMOTE), gas=30_000), "HALT"),
    ):
        s.no(wrap(s, pay(GETH), transaction, expect=f"NO:remote:{code}@legs[1]"), REMOTE, f"{code}@legs[1]")
    s.advance(2)
    reason = "OUTSIDE_TIMES@legs[0].conditions[0]"
    s.no(wrap(s, pay(REMOTE), until=2, expect=f"NO:remote:{reason}"), REMOTE, reason)


@WRAPPERS.case("a message makes a round trip in one round of verdicts", "A36.7 A36.8 A48.2")
def _(s: Scenario) -> None:
    there = make_message(REMOTE)
    back = make_message(ONE)
    parts = (
        send_message(ONE, there),
        take_message(ONE, there),
        send_message(REMOTE, back, 1),
        take_message(REMOTE, back, 1),
    )
    s.yes(wrap(s, *parts, messages={0: [there], 2: [back]}), REMOTE)


@WRAPPERS.case("a message that is forged, changed, omitted or left untaken aborts", "A36.7 A36.8")
def _(s: Scenario) -> None:
    message = make_message(ONE)
    incoming = make_message(REMOTE)
    for sender, declared in (
        (pay(REMOTE), [message]),
        (send_message(REMOTE, message), [message._replace(payload=b"y")]),
        (send_message(REMOTE, message), []),
        (replace(send_message(TWO, message), chain_id=910), [message]),  # It names another source chain.
    ):
        bundle = wrap(
            s, sender, take_message(REMOTE, message), messages={0: declared}, expect="NO:remote:MESSAGE_MISMATCH*"
        )
        s.no(bundle, REMOTE, "MESSAGE_MISMATCH@legs[0]")
    bundle = wrap(s, send_message(ONE, incoming), pay(REMOTE), messages={0: [incoming]}, expect="NO:remote:UNTAKEN*")
    s.no(bundle, REMOTE, "UNTAKEN_MESSAGE@legs[0]")
    parts = send_message(REMOTE, message), take_message(TWO, message)
    s.yes(wrap(s, *parts, messages={0: [message]}, expect="NO:one:UNTAKEN_MESSAGE@legs[0]"), REMOTE)


@WRAPPERS.case("a mixed bundle on embedded rollups commits before the next item, and can make calls", "A48.2 A48.4")
def _(s: Scenario) -> None:
    call = pay(ONE, to=CALLS_ADDRESS, data=encode_crossing(900 + TWO, fill(1)), gas=90_000, value=0)
    wrap(s, call, put(ALPHA), leg(FEED, entries=[b"data"]), at=1)


@WRAPPERS.case("any failing leg of a mixed bundle undoes all, and uses no nonce", "A48.2 A48.5")
def _(s: Scenario) -> None:
    wrap(s, pay(ONE), fail(ALPHA), expect="NO:alpha:*")
    wrap(s, pay(ONE), _revert(TWO), put(ALPHA), expect="NO:two:REVERT@legs[1]")
    s.no(wrap(s, pay(ONE), _revert(REMOTE), DECLARED_PUT, expect="NO:remote:*"), REMOTE, "REVERT@legs[1]")
    s.yes(wrap(s, _revert(ONE), pay(REMOTE), DECLARED_PUT, expect="NO:one:REVERT@legs[0]"), REMOTE)
    burn = leg(DELTA, op("burn", "usd", 5_000))
    mint = leg(ALPHA, op("mint", "usd", ALICE, 5_000), access={})
    mint = replace(mint, access=((f"balance/usd/{ALICE.hex()}", WRITE),))
    s.yes(wrap(s, pay(ONE), burn, mint, expect="RESERVE:delta"), is_false=True)
    s.yes(wrap(s, pay(ONE), pay(REMOTE), DECLARED_PUT), REMOTE)


@WRAPPERS.case("the EVM legs of a mixed bundle see the state and the time of its decision", "A48.2 A48.4")
def _(s: Scenario) -> None:
    overtaken = wrap(s, pay(ONE), pay(REMOTE), expect="NO:one:NONCE@legs[0]")
    late = wrap(s, pay(TWO), pay(REMOTE), until=2, expect="NO:two:OUTSIDE_TIMES@legs[0].conditions[0]")
    s.add(encode((7, EvmTerms(), [sign_as_sender(pay(ONE)).raw])), "a plain transaction with the same nonce")
    s.advance(2, restart=True)
    s.yes(overtaken, REMOTE)
    s.yes(late, REMOTE)


@WRAPPERS.case("a mixed bundle waits at most for the blocking limit, and a timeout can release one", "A48.1 A48.4")
def _(s: Scenario) -> None:
    dep = s.bundle(put(DELTA), within=100, expect="PENDING")
    wrap(s, pay(TWO), put(ALPHA, "kv/b"), deps=[dep], expect="DEP:*", at=11)
    wrap(s, pay(ONE), pay(REMOTE), DECLARED_PUT, within=100, expect="TIMEOUT:remote", at=11)
    wrap(s, pay(ONE), put(ALPHA), at=11)
    s.advance(10)


@WRAPPERS.case("a mixed bundle aborts if an EVM rollup has no room", "A48.3 A48.5", is_full=True)
def _(s: Scenario) -> None:
    wrap(s, pay(ONE), put(ALPHA), expect="STATE_FULL")


@WRAPPERS.case("the gas of waiting mixed bundles is limited", "A48", evm_gas_burst=112_000)
def _(s: Scenario) -> None:
    wrap(s, pay(ONE), pay(REMOTE), expect="PENDING")
    s.advance()
    wrap(s, pay(ONE), put(ALPHA), expect="PENDING_FULL")
    wrap(s, pay(TWO), put(ALPHA))


@WRAPPERS.case("a wrapper can be forced unless it is mixed or declares too much gas", "A36", has_l1=True)
def _(s: Scenario) -> None:
    with s.inbox_range():
        publish(s, pay(REMOTE))
        publish(s, pay(REMOTE, 1, gas=500_001), expect="OVERSIZE")
        wrap(s, pay(ONE), put(ALPHA), expect="UNKNOWN_ROLLUP")


@WRAPPERS.case("the NO of an EVM leg precedes STATE_FULL", "A48.3 A41.1", is_full=True)
def _(s: Scenario) -> None:
    wrap(s, pay(ONE), _revert(TWO), put(ALPHA), expect="NO:two:REVERT@legs[1]")


@WRAPPERS.case("a mixed bundle keeps a deadline below the blocking limit", "A48.1")
def _(s: Scenario) -> None:
    wrap(s, pay(ONE), pay(REMOTE), within=6, expect="TIMEOUT:remote", at=7)
    s.advance(6)


@WRAPPERS.case("a leg gets an advance that the vault covers, and an abort undoes it", "A57.1 A57.2", has_vault=True)
def _(s: Scenario) -> None:
    for advance in (RELEASE_COST - 1, RELEASE_COST + 1):
        wrap(s, release(ONE, advance), put(ALPHA), expect="NO:one:INSUFFICIENT@legs[0]")
    wrap(s, release(ONE, RELEASE_COST), _revert(TWO), put(ALPHA), expect="NO:two:REVERT@legs[1]")
    publish(s, release(REMOTE, RELEASE_COST))
    s.yes(wrap(s, release(ONE, RELEASE_COST), release(REMOTE, RELEASE_COST)), REMOTE)


@WRAPPERS.case("a vault without code grants no advance", "A57.1")
def _(s: Scenario) -> None:
    donation = pay(ONE, to=VAULT_ADDRESS, value=RELEASE_COST)
    wrap(s, donation, release(ONE, RELEASE_COST), put(ALPHA), expect="NO:one:INSUFFICIENT@legs[1]")
