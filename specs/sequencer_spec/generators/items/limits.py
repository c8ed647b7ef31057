"""Vectors for the edges of the stateless checks, also on other networks and for forced and decrypted items."""

from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from typing import Any

import rlp

from sequencer_spec.encoding import decode, encode
from sequencer_spec.ethereum import CURVE_ORDER, LEGACY_TYPE, EvmCondition, EvmTerms, Transaction
from sequencer_spec.execution.evm.items import ConditionKind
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

EVM, REMOTE, ALPHA, BETA, OPTIMISTIC, VALIDITY, ATTESTED = range(1, 8)


def _make_external(number: int, vm: str, **fields: Any) -> Rollup:
    executors = samples.list_executors(f"r{number}-", 1)
    return Rollup(number, f"r{number}", vm, RollupKind.EXTERNAL, (), executors, gas_per_second=2**22, **fields)


_ROLLUPS = (
    Rollup(EVM, "evm", "evm", RollupKind.EMBEDDED, (), chain_id=901),
    _make_external(REMOTE, "evm", chain_id=902),
    Rollup(ALPHA, "alpha", "transfer", RollupKind.EMBEDDED, ()),
    Rollup(BETA, "beta", "transfer", RollupKind.EMBEDDED, ()),
    _make_external(OPTIMISTIC, "transfer", security=Security.OPTIMISTIC),
    _make_external(VALIDITY, "transfer", security=Security.VALIDITY),
    replace(_make_external(ATTESTED, "transfer"), gas_per_second=0),
)


def make_genesis(*rollup_ids: int) -> Genesis:
    """Return a network with alpha, beta and these rollups."""
    rollups = tuple(rollup for rollup in _ROLLUPS if rollup.id in (ALPHA, BETA, *rollup_ids))
    return replace(samples.GENESIS, validators=samples.list_validators(1), rollups=rollups)


GENESIS = make_genesis(EVM, REMOTE)
_CORE = make_genesis(ATTESTED)
_DEVELOPMENT = replace(GENESIS, is_development=True)
_WITH_L1 = inbox.add_l1(_CORE)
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


def _case(
    subject: str, item: object, *, rules: str, reason: str | None = None, genesis: Genesis = GENESIS, **more: Any
) -> Case:
    """Return a case whose item is accepted unless `reason` is given. `more` has further members of the input."""
    name = f"{subject} is rejected as {reason}" if reason else f"{subject} is accepted"
    given = {"genesis": to_wire(genesis), "item": to_wire(item), **more}
    assert _check(given)["reason"] == reason, f"{name}, but got {_check(given)['reason']}"
    return Case(name, rules, given, is_negative=bool(reason))


def _sign(*legs: Leg, genesis: Genesis = GENESIS, **changes: Any) -> object:
    return samples.sign_bundle(samples.make_bundle(*legs, network_id=genesis.network_id, **changes))


def _raw(**changes: Any) -> bytes:
    return sign_as_sender(make_transaction(**changes)).raw


def _plain(raw: bytes, *conditions: EvmCondition) -> object:
    return EvmBundle.KIND, EvmTerms(0, conditions), [raw]


def _list_transaction_cases() -> Iterator[Case]:
    """Yield the simplest transactions, and those at the edges of RLP and of their fields."""
    signed = sign_as_sender(make_transaction())
    fields = rlp.decode(signed.raw[1:])

    def splice(index: int, encoding: bytes) -> bytes:
        """Return the signed transaction with any encoding in place of one field."""
        payload = b"".join([*map(rlp.encode, fields[:index]), encoding, *map(rlp.encode, fields[index + 1 :])])
        return b"\2\xf8" + bytes([len(payload)]) + payload

    yield _case("A transaction of no bytes", _plain(b""), rules="A29.1", reason="MALFORMED")
    accepted = {
        "An ordinary transaction": signed.raw,
        "A nonce of 2^64 - 2": _raw(nonce=2**64 - 2),
        "A legacy transaction of over 255 bytes": _raw(type=LEGACY_TYPE, data=bytes(300)),
        "A value of 128": _raw(value=128),
        "A call with 49,153 bytes of data": _raw(data=bytes(49_153), gas=2_000_000),
        "The greatest s": replace(signed, s=CURVE_ORDER // 2).raw,
        "An s of 128, which takes two bytes,": replace(signed, s=128).raw,
        "A transaction of under 55 bytes": replace(signed, r=1, s=1).raw,
        **{f"A signed payload with {size} bytes of data": _raw(data=bytes(size)) for size in (17, 18, 19, 20)},
    }
    for subject, raw in accepted.items():
        yield _case(subject, _plain(raw), rules="A29.1")
    nested = bytes(300)
    for _ in range(2_000):
        nested = b"\xf9" + len(nested).to_bytes(2) + nested
    malformed = {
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
        "A list nested 2,000 deep": nested,
    }
    for subject, raw in malformed.items():
        yield _case(subject, _plain(raw), rules="A29.1", reason="MALFORMED")
    for nonce in range(4):  # Both parities occur.
        item = _plain(_raw(type=LEGACY_TYPE, chain_id=0, nonce=nonce))
        yield _case(f"A legacy transaction for chain 0 with nonce {nonce}", item, rules="A29.1", reason="WRONG_CHAIN")


def _list_secured_cases() -> Iterator[Case]:
    """Yield plain wrappers for a secured rollup, whose transactions every node checks."""
    case = partial(_case, rules="A36b.1", genesis=_SECURED)
    for subject, reason, entry in list_bad_entries(REMOTE):
        wrapper = _sign(make_opaque_leg(REMOTE, 2_000_000, entry), no_verdict=True, genesis=_SECURED)
        yield case(f"A plain wrapper with {subject} on a secured rollup", wrapper, reason=reason)
    for gas in (49_999, 50_000, 50_001):
        wrapper = _sign(make_opaque_leg(REMOTE, gas, _raw(chain_id=902)), no_verdict=True, genesis=_SECURED)
        yield case(
            f"Declaring {gas:,} for 50,000 gas on a secured rollup",
            wrapper,
            reason=None if gas == 50_000 else "MALFORMED",
        )


def _list_development_cases() -> Iterator[Case]:
    """Yield items at the edges of what a development network additionally allows."""

    def case(subject: str, item: object, *, reason: str | None = None) -> Case:
        return _case(f"On a development network, {subject}", item, rules="A43", reason=reason, genesis=_DEVELOPMENT)

    signed = sign_as_sender(make_transaction())
    yield case("an impersonated sender of 2^160", _plain(replace(signed, v=0, r=2**160, s=0).raw), reason="MALFORMED")
    yield case("a false signature with a small r", _plain(replace(signed, v=0, r=5).raw), reason="MALFORMED")
    condition = EvmCondition(chain_id=901, kind=ConditionKind.MAX_TIMESTAMP.value, value=fill(0xFF))
    yield case(
        "a transaction for chain 1 with a condition on 901", _plain(_raw(chain_id=1), condition), reason="WRONG_CHAIN"
    )
    unprotected = (
        EvmBundle.KIND,
        EvmTerms(valid_until=1, conditions=(condition,)),
        [_raw(type=LEGACY_TYPE, chain_id=None)],
    )
    yield case("a leg without a chain id", unprotected, reason="WRONG_CHAIN")
    cheap_legs = bind_legs(_DEVELOPMENT, make_transaction(), make_transaction(chain_id=902, max_fee=1))
    yield case("a fee of 1 wei on an external rollup", _sign(*cheap_legs, genesis=_DEVELOPMENT), reason="UNDERPRICED")
    control = leg(0, op("control"), entries=[encode(EditChain(EVM, gas_limit=2**24))])
    yield case("the greatest gas limit", _sign(control, genesis=_DEVELOPMENT))


def _list_bundle_cases() -> Iterator[Case]:
    """Yield items with unusual operation names, arguments or kinds."""
    sign = partial(_sign, genesis=_CORE)
    case = partial(_case, genesis=_CORE)
    for name in ("decrypt", "control", "upload"):
        yield case(f"An operation named {name} on a rollup", sign(leg(ALPHA, op(name))), rules="A27")
    item = sign(leg(ALPHA, op("burn", 1, 1), op("mint", 1, BOB, 1)))
    yield case("A burn and a mint with an integer as the asset", item, rules="A20", reason="UNBALANCED")
    item = sign(leg(ALPHA, op("burn", "usd", b"1"), op("mint", "usd", BOB, b"1")))
    yield case("A burn and a mint with bytes as the amount", item, rules="A20", reason="UNBALANCED")

    case = partial(case, rules="objects#stateless-checks.1")
    yield case("An unknown kind without a body", b"\x93\x7f", reason="UNKNOWN_KIND")
    yield case("A map as the kind", b"\x93\x80", reason="MALFORMED")
    yield case("An unknown kind with one more element", (99, ()), reason="MALFORMED")
    body = InboxBody(epoch=0, first_index=0, previous_hash=fill(0), entries=(inbox.FREEZE,), signers=())
    inbox_item = inbox.certify(_CORE.hash, body, ["v0"])
    yield case("A range on a network without an L1", inbox_item, rules="N3.1", reason="UNKNOWN_KIND")

    staking = replace(_CORE, allowed_validators=None)
    case = partial(_case, rules="K3", reason="MALFORMED", genesis=staking)
    yield case("An accusation with no argument", _sign(leg(0, op("accuse")), genesis=staking))
    yield case("An accusation with an integer", _sign(leg(0, op("accuse", 1)), genesis=staking))


def _list_secured_leg_cases() -> Iterator[Case]:
    """Yield bundles with a leg on an attested, an optimistic or a validity rollup."""

    def store(rollup: int, *, output_of: int) -> Leg:
        return leg(rollup, op("set", "kv/a", ref(output_of, "amount")), access={})

    secured = make_genesis(OPTIMISTIC, VALIDITY)

    def case(
        subject: str, *, legs: list[Leg], rules: str, reason: str | None = None, genesis: Genesis = secured
    ) -> Case:
        return _case(subject, _sign(*legs, genesis=genesis), rules=rules, reason=reason, genesis=genesis)

    payment = leg(VALIDITY, op("transfer", "usd", BOB, 1))
    cycle = [_DECLARED, store(BETA, output_of=0), store(ALPHA, output_of=1)]
    yield case("An embedded cycle beside an external leg", legs=[*cycle, leg(ATTESTED)], rules="A15", genesis=_CORE)
    sends = leg(OPTIMISTIC, *[op("send", VALIDITY, "usd", BOB, 1)] * 6)
    yield case(
        "A partly external bundle with six sends to a validity rollup", legs=[sends], rules="W4", reason="OVERSIZE"
    )
    burn = leg(OPTIMISTIC, op("burn", "usd", 1), op("mint", "usd", BOB, 1))
    yield case("A burn after a payment", legs=[payment, burn], rules="W3", reason="NOT_FINAL")
    yield case(
        "A malformed payment whose output leaves",
        legs=[leg(VALIDITY), store(ALPHA, output_of=0)],
        rules="W3 Z1.1",
        reason="NOT_FINAL",
    )


def _list_wrapper_cases() -> Iterator[Case]:
    """Yield wrappers of Ethereum transactions, in the clear and as the plaintext of an encrypted bundle."""

    def wrap(*parts: Leg | Transaction, messages: Any = (), no_wait: bool = False) -> object:
        legs = bind_legs(GENESIS, *parts, messages={0: messages})
        return _sign(*legs, no_wait=no_wait)

    embedded = make_transaction()
    external = make_transaction(chain_id=902)
    messages = [make_message(REMOTE, topic) for topic in range(17)]
    case = partial(_case, rules="A36b.1")
    yield case("A wrapper with a built-in leg first", wrap(_DECLARED, external))
    yield case("A wrapper with 16 messages", wrap(embedded, external, messages=messages[:16]))
    yield case("A wrapper with 17 messages", wrap(embedded, external, messages=messages), reason="MALFORMED")
    yield case(
        "A wrapper with a repeated message", wrap(embedded, external, messages=messages[:1] * 2), reason="MALFORMED"
    )
    cheap = replace(embedded, max_fee=1)
    yield case("A wrapper with a fee of 1 wei on an embedded rollup", wrap(cheap, external), reason="UNDERPRICED")
    delegation = samples.make_delegation(samples.authorize())
    yield case("A wrapper with a leg of type 4", wrap(delegation, external), reason="BAD_BINDING")
    windowed = replace(make_plain_leg(external, rollup=REMOTE), conditions=(HeightWindow(1, 2),))
    yield case("A wrapper with a height window", _sign(windowed, no_verdict=True), reason="MALFORMED")

    case = partial(_case, rules="H5", encrypted=to_wire(make_outer(GENESIS, 10**6)))
    plaintext = wrap(embedded, external, no_wait=True)
    yield case("A mixed plaintext with an external rollup", plaintext, reason="UNKNOWN_ROLLUP")
    plaintext = wrap(embedded, _DECLARED)
    yield case("A mixed plaintext with permission to wait", plaintext, reason="UNKNOWN_ROLLUP")
    plaintext = wrap(embedded, _DECLARED, no_wait=True)
    yield case("A mixed plaintext with no_wait but no payer marker", plaintext, reason="BAD_BINDING")


def _list_l1_cases() -> Iterator[Case]:
    """Yield inbox ranges, forced items and an accusation about checkpoints."""

    def certify(entry: bytes, first_index: int = 0) -> bytes:
        body = InboxBody(epoch=0, first_index=first_index, previous_hash=fill(0), entries=(entry,), signers=())
        return inbox.certify(_WITH_L1.hash, body, ["v0"])

    case = partial(_case, rules="B4", genesis=_WITH_L1)
    yield case("A range that ends at the last index", certify(inbox.FREEZE, first_index=2**64 - 2))
    yield case("A range with a truncated sender", certify(inbox.force(b"")[:-1]), reason="MALFORMED")
    yield case("A range with the largest forced item", certify(inbox.force(bytes(4_096))))
    yield case("A range with a larger forced item", certify(inbox.force(bytes(4_097))), reason="MALFORMED")

    case = partial(_case, rules="B8", genesis=_WITH_L1, is_forced=True)
    with_evm = inbox.add_l1(GENESIS)
    yield case("A forced transaction with the most gas", _plain(_raw(gas=MAX_FORCED_GAS)), genesis=with_evm)
    heavy_leg = make_plain_leg(make_transaction(chain_id=902, gas=MAX_FORCED_GAS), rollup=REMOTE)
    yield case(
        "A forced wrapper with the most gas", _sign(heavy_leg, no_verdict=True, genesis=with_evm), genesis=with_evm
    )
    yield case("A forced item of the greatest size without a kind", bytes(4_096), reason="UNKNOWN_KIND")

    assert _WITH_L1.l1 is not None
    own_checkpoint = _WITH_L1.l1.chain_id.to_bytes(32) + _WITH_L1.l1.contract.rjust(32, b"\0") + bytes(256)
    offence = L1Offence(key=bytes(20), epoch=0, first=(bytes(320), bytes(65)), second=(own_checkpoint, bytes(65)))
    with_staking = replace(_WITH_L1, allowed_validators=None)
    accusation = _sign(leg(0, op("accuse", encode(offence))), genesis=with_staking)
    yield _case(
        "An offence whose first checkpoint is for another L1",
        accusation,
        rules="K3",
        reason="WRONG_CHAIN",
        genesis=with_staking,
    )


HANDLERS = [
    Handler(
        "item_limits",
        """Apply the stateless checks to an item. Input: {genesis, item}, both encoded.
        Output: {reason (null if the item passes), item_id (as for item_check), senders (empty on a core network)}.
        [ethereum] senders has those of an accepted item of kind 7.
        [encryption] With the input encrypted (an encoded bundle without signatures), it is that bundle's
        plaintext (H5).""",
        _check,
        lambda: [
            *_list_transaction_cases(),
            *_list_secured_cases(),
            *_list_development_cases(),
            *_list_bundle_cases(),
            *_list_secured_leg_cases(),
            *_list_wrapper_cases(),
        ],
    ),
    Handler(
        "inbox_item_check",
        """The function of item_limits, on a network with an L1.
        With the input is_forced, the item came through the L1 (B8).""",
        _check,
        _list_l1_cases,
    ),
]
