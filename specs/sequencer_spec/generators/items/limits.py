"""Vectors for the edges of the stateless checks, also on other networks and for forced and decrypted items."""

from collections.abc import Iterator
from dataclasses import replace
from typing import Any

import rlp

from sequencer_spec.encoding import decode, encode
from sequencer_spec.ethereum import CURVE_ORDER, EvmCondition, EvmTerms, Transaction
from sequencer_spec.generators import inbox, samples
from sequencer_spec.generators.case import Case, Handler, Json, from_hex, to_hex
from sequencer_spec.generators.encrypted_bundles import make_outer
from sequencer_spec.generators.execution.scenario import leg, op, ref
from sequencer_spec.generators.execution.wrappers import (
    bind_legs,
    list_bad_entries,
    make_message,
    make_opaque_leg,
    make_plain_leg,
)
from sequencer_spec.generators.samples import BOB, fill, make_transaction, sign_as_sender, to_wire
from sequencer_spec.item_checks import check_forced_item, check_item, check_plaintext
from sequencer_spec.types.bundle import Bundle, HeightWindow, Leg
from sequencer_spec.types.control import EditChain
from sequencer_spec.types.genesis import Genesis, Rollup, RollupKind, Security
from sequencer_spec.types.inbox import MAX_FORCED_GAS, InboxBody
from sequencer_spec.types.item import EvmBundle, compute_item_id
from sequencer_spec.types.outcome import Rejection
from sequencer_spec.types.staking import L1Offence

EVM, REMOTE, ALPHA, BETA, OPTIMISTIC, VALIDITY = range(1, 7)


def _make_external(number: int, vm: str, **fields: Any) -> Rollup:
    executors = samples.list_executors(f"r{number}-", 1)
    return Rollup(number, f"r{number}", vm, RollupKind.EXTERNAL, (), executors, gas_per_second=2**22, **fields)


GENESIS = replace(
    samples.GENESIS,
    validators=samples.list_validators(1),
    rollups=(
        Rollup(EVM, "evm", "evm", RollupKind.EMBEDDED, (), chain_id=901),
        _make_external(REMOTE, "evm", chain_id=902),
        Rollup(ALPHA, "alpha", "transfer", RollupKind.EMBEDDED, ()),
        Rollup(BETA, "beta", "transfer", RollupKind.EMBEDDED, ()),
        _make_external(OPTIMISTIC, "transfer", security=Security.OPTIMISTIC),
        _make_external(VALIDITY, "transfer", security=Security.VALIDITY),
    ),
)
_DEVELOPMENT = replace(GENESIS, is_development=True)
_WITH_L1 = inbox.add_l1(GENESIS)
_SECURED = replace(GENESIS, rollups=(_make_external(REMOTE, "evm", chain_id=902, security=Security.OPTIMISTIC),))
_DECLARED = leg(ALPHA, access={})


def _check(given: Json) -> Json:
    item = from_hex(given["item"])
    genesis = samples.read_genesis(given)
    if "encrypted" in given:
        checked = check_plaintext(item, decode(from_hex(given["encrypted"]), Bundle), genesis)
    else:
        checked = check_forced_item(item, genesis) if given.get("is_forced") else check_item(item, genesis)
    reason = checked.reason.value if isinstance(checked, Rejection) else None
    senders = (
        [to_hex(transaction.sender) for transaction in checked.transactions] if isinstance(checked, EvmBundle) else []
    )
    return {"reason": reason, "item_id": to_hex(compute_item_id(item, checked)), "senders": senders}


def _case(subject: str, rules: str, reason: str | None, item: object, genesis: Genesis = GENESIS, **more: Any) -> Case:
    name = f"{subject} is rejected as {reason}" if reason else f"{subject} is accepted"
    given = {"genesis": to_wire(genesis), "item": to_wire(item), **more}
    assert _check(given)["reason"] == reason, f"{name}, but got {_check(given)['reason']}"
    return Case(name, rules, given, bool(reason))


def _sign(*legs: Leg, genesis: Genesis = GENESIS, **changes: Any) -> object:
    return samples.sign_bundle(samples.make_bundle(*legs, network_id=genesis.network_id, **changes))


def _raw(**changes: Any) -> bytes:
    return sign_as_sender(make_transaction(**changes)).raw


def _plain(raw: bytes, *conditions: EvmCondition) -> object:
    return 7, EvmTerms(0, conditions), [raw]


def _list_transaction_cases() -> Iterator[Case]:
    signed = sign_as_sender(make_transaction())
    fields = rlp.decode(signed.raw[1:])

    def splice(index: int, encoding: bytes) -> bytes:
        payload = b"".join([*map(rlp.encode, fields[:index]), encoding, *map(rlp.encode, fields[index + 1 :])])
        return b"\2\xf8" + bytes([len(payload)]) + payload

    for subject, raw in {
        "A nonce of 2^64 - 2": _raw(nonce=2**64 - 2),
        "A legacy transaction of over 255 bytes": _raw(type=0, data=bytes(300)),
        "A value of 128": _raw(value=128),
        "A call with 49,153 bytes of data": _raw(data=bytes(49_153), gas=2_000_000),
        "The greatest s": replace(signed, s=CURVE_ORDER // 2).raw,
        "An s of 128, which takes two bytes,": replace(signed, s=128).raw,
        "A transaction of under 55 bytes": replace(signed, r=1, s=1).raw,
        **{f"A signed payload with {size} bytes of data": _raw(data=bytes(size)) for size in (17, 18, 19, 20)},
    }.items():
        yield _case(subject, "A29.1", None, _plain(raw))
    for subject, raw in {
        "A string in place of the fields": b"\2" + rlp.encode(bytes(12)),
        "A missing field": b"\2" + rlp.encode(fields[:-1]),
        "A surplus field": b"\2" + rlp.encode([*fields, b""]),
        "A truncated list": b"\2\xc3\1",
        "A truncated byte": b"\2\x81",
        "A list as the data": _raw(data=[]),
        "A list as the nonce": _raw(nonce=[]),
        "A string as the access list": _raw(access_list=b""),
        "An access list entry with three elements": _raw(access_list=[(bytes(20), (), ())]),
        "An access list entry with a string as its keys": _raw(access_list=[(bytes(20), b"")]),
        "A small byte with a length prefix": splice(6, b"\x81\7"),
        "A string of 55 bytes in the long form": splice(7, b"\xb8\x37" + bytes(55)),
        "A y parity of 256": replace(signed, v=256).raw,
        "A list nested 2,000 deep": b"".join(b"\xf9" + (300 + 3 * i).to_bytes(2) for i in range(2_000)[::-1])
        + bytes(300),
    }.items():
        yield _case(subject, "A29.1", "MALFORMED", _plain(raw))
    for nonce in range(4):  # Both parities occur.
        raw = _raw(type=0, chain_id=0, nonce=nonce)
        yield _case(f"A legacy transaction for chain 0 with nonce {nonce}", "A29.1", "WRONG_CHAIN", _plain(raw))
    for subject, reason, entry in list_bad_entries(REMOTE):
        wrapper = _sign(make_opaque_leg(REMOTE, 2_000_000, entry), genesis=_SECURED)
        yield _case(f"A plain wrapper with {subject} on a secured rollup", "A36.2", reason, wrapper, _SECURED)
    for gas, expected in ((49_999, "MALFORMED"), (50_000, None), (50_001, "MALFORMED")):
        wrapper = _sign(make_opaque_leg(REMOTE, gas, _raw(chain_id=902)), genesis=_SECURED)
        yield _case(f"Declaring {gas:,} for 50,000 gas on a secured rollup", "A36.2", expected, wrapper, _SECURED)


def _list_development_cases() -> Iterator[Case]:
    signed = sign_as_sender(make_transaction())
    condition = EvmCondition(901, 4, fill(0xFF))
    unprotected = _raw(type=0, chain_id=None)
    control = encode(EditChain(EVM, gas_limit=2**24))
    cheap = bind_legs(_DEVELOPMENT, make_transaction(), make_transaction(chain_id=902, max_fee=1))
    for subject, reason, item in (
        ("an impersonated sender of 2^160", "MALFORMED", _plain(replace(signed, v=0, r=2**160, s=0).raw)),
        ("a false signature with a small r", "MALFORMED", _plain(replace(signed, v=0, r=5).raw)),
        ("a transaction for chain 1 with a condition on 901", "WRONG_CHAIN", _plain(_raw(chain_id=1), condition)),
        ("a leg without a chain id", "WRONG_CHAIN", (7, EvmTerms(1, (condition,)), [unprotected])),
        ("a fee of 1 wei on an external rollup", "UNDERPRICED", _sign(*cheap, genesis=_DEVELOPMENT)),
        ("the greatest gas limit", None, _sign(leg(0, op("control"), entries=[control]), genesis=_DEVELOPMENT)),
    ):
        yield _case(f"On a development network, {subject}", "A43", reason, item, _DEVELOPMENT)


def _list_bundle_cases() -> Iterator[Case]:
    def use(rollup: int, index: int) -> Leg:
        return leg(rollup, op("set", "kv/a", ref(index, "amount")), access={})

    for name in ("decrypt", "control", "upload"):
        yield _case(f"An operation named {name} on a rollup", "A27", None, _sign(leg(ALPHA, op(name))))
    for name, arguments in (("no argument", ()), ("an integer", (1,))):
        yield _case(f"An accusation with {name}", "K3", "MALFORMED", _sign(leg(0, op("accuse", *arguments))))
    for name, asset, amount in (("an integer as the asset", 1, 1), ("bytes as the amount", "usd", b"1")):
        item = _sign(leg(ALPHA, op("burn", asset, amount), op("mint", asset, BOB, amount)))
        yield _case(f"A burn and a mint with {name}", "A20", "UNBALANCED", item)
    yield _case("An unknown kind without a body", "objects#stateless-checks.1", "UNKNOWN_KIND", b"\x93\x7f")
    yield _case("A map as the kind", "objects#stateless-checks.1", "MALFORMED", b"\x93\x80")
    yield _case("An unknown kind with one more element", "objects#stateless-checks.1", "MALFORMED", (99, ()))
    sends = leg(OPTIMISTIC, *[op("send", VALIDITY, "usd", BOB, 1)] * 6)
    payment = leg(VALIDITY, op("transfer", "usd", BOB, 1))
    burn = op("burn", "usd", 1)
    for subject, rules, reason, legs in (
        ("An embedded cycle beside an external leg", "A15", None, (_DECLARED, use(BETA, 0), use(ALPHA, 1), payment)),
        ("A partly external bundle with six sends to a validity rollup", "W4", "OVERSIZE", (sends,)),
        ("A burn after a payment", "W3", "NOT_FINAL", (payment, leg(OPTIMISTIC, burn, op("mint", "usd", BOB, 1)))),
        ("A malformed payment whose output leaves", "W3 Z1.1", "NOT_FINAL", (leg(VALIDITY), use(ALPHA, 0))),
    ):
        yield _case(subject, rules, reason, _sign(*legs, decide_within=20))


def _list_wrapper_cases() -> Iterator[Case]:
    def wrap(*parts: Leg | Transaction, messages: Any = (), **changes: Any) -> object:
        return _sign(*bind_legs(GENESIS, *parts, messages={0: messages}), **{"decide_within": 20, **changes})

    near = make_transaction()
    far = make_transaction(chain_id=902)
    messages = [make_message(REMOTE, topic) for topic in range(17)]
    windowed = replace(make_plain_leg(far, rollup=REMOTE), conditions=(HeightWindow(1, 2),))
    for subject, reason, item in (
        ("a built-in leg first", None, wrap(_DECLARED, far)),
        ("16 messages", None, wrap(near, far, messages=messages[:16])),
        ("17 messages", "MALFORMED", wrap(near, far, messages=messages)),
        ("a repeated message", "MALFORMED", wrap(near, far, messages=messages[:1] * 2)),
        ("a fee of 1 wei on an embedded rollup", "UNDERPRICED", wrap(replace(near, max_fee=1), far)),
        ("a leg of type 4", "BAD_BINDING", wrap(samples.make_delegation(samples.authorize()), far)),
        ("a height window", "MALFORMED", _sign(windowed)),
    ):
        yield _case(f"A wrapper with {subject}", "A36.2", reason, item)
    for subject, reason, item in (
        ("an external rollup", "UNKNOWN_ROLLUP", wrap(near, far, no_wait=True)),
        ("permission to wait", "UNKNOWN_ROLLUP", wrap(near, _DECLARED, decide_within=0)),
        ("no_wait but no payer marker", "BAD_BINDING", wrap(near, _DECLARED, decide_within=0, no_wait=True)),
    ):
        yield _case(
            f"A mixed plaintext with {subject}", "H5", reason, item, encrypted=to_wire(make_outer(GENESIS, 10**6))
        )


def _list_l1_cases() -> Iterator[Case]:
    def certify(entry: bytes, first_index: int = 0, genesis: Genesis = _WITH_L1) -> bytes:
        return inbox.certify(genesis.hash, InboxBody(0, first_index, fill(0), (entry,), ()), ["v0"])

    yield _case("A range on a network without an L1", "B4", "UNKNOWN_KIND", certify(inbox.FREEZE, genesis=GENESIS))
    for subject, reason, item in (
        ("that ends at the last index", None, certify(inbox.FREEZE, 2**64 - 2)),
        ("with a truncated sender", "MALFORMED", certify(inbox.force(b"")[:-1])),
        ("with the largest forced item", None, certify(inbox.force(bytes(4_096)))),
        ("with a larger forced item", "MALFORMED", certify(inbox.force(bytes(4_097)))),
    ):
        yield _case(f"A range {subject}", "B4", reason, item, _WITH_L1)
    heavy = make_plain_leg(make_transaction(chain_id=902, gas=MAX_FORCED_GAS), rollup=REMOTE)
    for subject, reason, forced in (
        ("transaction with the most gas", None, _plain(_raw(gas=MAX_FORCED_GAS))),
        ("wrapper with the most gas", None, _sign(heavy, genesis=_WITH_L1)),
        ("item of the greatest size without a kind", "UNKNOWN_KIND", bytes(4_096)),
    ):
        yield _case(f"A forced {subject}", "B8", reason, forced, _WITH_L1, is_forced=True)
    assert _WITH_L1.l1 is not None
    own = _WITH_L1.l1.chain_id.to_bytes(32) + _WITH_L1.l1.contract.rjust(32, b"\0") + bytes(256)
    offence = encode(L1Offence(bytes(20), 0, (bytes(320), bytes(65)), (own, bytes(65))))
    accusation = _sign(leg(0, op("accuse", offence)), genesis=_WITH_L1)
    yield _case("An offence whose first checkpoint is for another L1", "K3", "WRONG_CHAIN", accusation, _WITH_L1)


HANDLERS = [
    Handler(
        "item_limits",
        """Apply the stateless checks to an item. Input: {genesis, item}, both encoded. With is_forced, the item came
        through the L1 (B8). With encrypted (an encoded bundle without signatures), it is that bundle's plaintext (H5).
        Output: {reason (null if the item passes), item_id (as for item_check), senders (of an accepted item of
        kind 7, and otherwise empty)}.""",
        _check,
        lambda: [
            *_list_transaction_cases(),
            *_list_development_cases(),
            *_list_bundle_cases(),
            *_list_wrapper_cases(),
            *_list_l1_cases(),
        ],
    )
]
