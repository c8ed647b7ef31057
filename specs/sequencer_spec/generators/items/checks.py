"""Vectors for the stateless checks of items, including Ethereum transactions and their binding."""

from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import Any

from sequencer_spec.encoding import U64_MAX, encode
from sequencer_spec.ethereum import (
    CURVE_ORDER,
    MARKER_ADDRESS,
    MIN_BASE_FEE,
    PAYER_MARKER_ADDRESS,
    EvmCondition,
    EvmTerms,
    Transaction,
)
from sequencer_spec.generators import samples
from sequencer_spec.generators.case import Case, Handler, Json, from_hex, to_hex
from sequencer_spec.generators.certificates import Draft, certify_as_executors, list_certificate_rows
from sequencer_spec.generators.examples import Examples
from sequencer_spec.generators.samples import (
    ALPHA,
    BETA,
    BOB,
    DATA,
    EVM,
    EXTERNAL,
    GENESIS,
    GETH,
    TRANSFER,
    bind,
    certify,
    fill,
    make_bundle,
    make_leg,
    make_transaction,
    sign_as_sender,
    sign_bundle,
    to_wire,
)
from sequencer_spec.generators.variants import name_positions, put
from sequencer_spec.generators.verdict_lists import list_certificates
from sequencer_spec.item_checks import check_item
from sequencer_spec.signatures import sign
from sequencer_spec.types.attestation import BundleVerdict, HeartbeatAttestation, RootAttestation, Verdict
from sequencer_spec.types.bundle import AtLeast, HeightWindow, Leg, Operation, OutputReference
from sequencer_spec.types.item import SignedBundle, compute_item_id, get_item_kind, list_legs
from sequencer_spec.types.outcome import Rejection
from sequencer_spec.types.primitives import MAX_ITEM_BYTES

ORDER = "objects#stateless-checks.1"
TERMS = EvmTerms(1_800_000_000)


def _check(given: Json) -> Json:
    item = from_hex(given["item"])
    checked = check_item(item, samples.read_genesis(given))
    return {
        "reason": checked.reason.value if isinstance(checked, Rejection) else None,
        "kind": get_item_kind(checked),
        "item_id": to_hex(compute_item_id(item, checked)),
        "legs": [{"rollup": rollup, "digest": to_hex(digest)} for rollup, digest in list_legs(checked)],
    }


def _make_cases(rows: Mapping[str | None, Iterable[tuple[str, str, object]]]) -> list[Case]:
    """Turn rows of (subject, rules, item) into cases, and check that each has the reason under which it is listed."""
    cases = []
    for reason, group in rows.items():
        for subject, rules, item in group:
            name = f"{subject} is rejected as {reason}" if reason else f"{subject} is accepted"
            cases.append(Case(name, rules, {"genesis": to_wire(GENESIS), "item": to_wire(item)}, bool(reason)))
            if _check(cases[-1].input)["reason"] != reason:
                raise AssertionError(f"the specification contradicts the case: {name}")
    return cases


def _sign(*legs: Leg, **changes: Any) -> SignedBundle:
    return sign_bundle(make_bundle(*legs, **changes))


def _pad(size: int) -> SignedBundle:
    """Return a data bundle whose item has this many bytes."""
    overhead = len(encode(_sign(make_leg(DATA, entries=(bytes(1_000),))))) - 1_000
    return _sign(make_leg(DATA, entries=(bytes(size - overhead),)))


def _list_item_cases() -> list[Case]:
    def use(rollup: int, leg: int, **changes: Any) -> Leg:
        return make_leg(rollup, Operation("transfer", ("usd", BOB, OutputReference(leg, "amount"))), **changes)

    def burn(amount: Any, asset: str = "usd") -> Leg:
        return make_leg(ALPHA, Operation("burn", (asset, amount)))

    def mint(*amounts: Any) -> Leg:
        return make_leg(BETA, *(Operation("mint", ("usd", BOB, amount)) for amount in amounts))

    good = _sign()
    joint = _sign(make_leg(), make_leg(BETA, signer=BOB))
    outer = make_leg(EXTERNAL)
    declared = make_leg(access=())
    output = OutputReference(0, "amount")
    system = make_leg(0, Operation("pay", (BOB, 9)))

    def encrypted(*arguments: Any, **changes: Any) -> Leg:
        return make_leg(0, Operation("decrypt", arguments), **{"entries": (b"?",), **changes})

    verdict = BundleVerdict(EXTERNAL, fill(1), Verdict.YES, "", (), fill(2))
    certificate = certify(samples.make_list(verdict))
    bare_signature = sign(samples.get_seed("alice"), good.bundle.id)
    executors = "objects#attestations.1"
    bitmap = "objects#signer-bitmaps"
    return _make_cases(
        {
            None: [
                ("A transfer", "A1", good),
                ("A bundle with two signers", "A1", joint),
                ("An item of 65,536 bytes", "A22", _pad(MAX_ITEM_BYTES)),
                (
                    "A partly external bundle with the minimum timeout",
                    "A7 A21",
                    _sign(declared, outer, decide_within=6),
                ),
                ("A reference cycle between embedded rollups", "A15", _sign(make_leg(), use(BETA, 0), use(ALPHA, 1))),
                ("A reference within an external rollup", "A15", _sign(outer, use(EXTERNAL, 0), decide_within=256)),
                ("A burn that two mints share", "A20", _sign(burn(5), mint(2, 3))),
                ("A burn and a mint of the same reference", "A20", _sign(make_leg(), burn(output), mint(output))),
                ("A system item with a window", "A27", _sign(replace(system, conditions=(HeightWindow(1, 9),)))),
                ("An encrypted bundle with the most gas", "H4.1", _sign(encrypted(2**24, entries=(b"a", b"b")))),
                ("A verdict by two of three executors", f"{executors} {bitmap}.2", certificate.item_bytes),
                ("A heartbeat", executors, certify(HeartbeatAttestation(EXTERNAL, 9)).item_bytes),
                ("A root", executors, certify(RootAttestation(EXTERNAL, 9, 9, fill(1), fill(2))).item_bytes),
            ],
            "OVERSIZE": [("An item of 65,537 bytes", ORDER, _pad(MAX_ITEM_BYTES + 1))],
            "UNKNOWN_KIND": [
                ("A delivery in a batch", "A19", TRANSFER.item_bytes),
                ("An item of kind 6", ORDER, (6, good.bundle, good.signatures)),
                ("An item of kind 127 with an undecodable body", ORDER, b"\x93\x7f\xc1"),
            ],
            "MALFORMED": [
                ("An empty item", ORDER, b""),
                ("An item of kind 128", ORDER, (128, (), ())),
                ("An item of an unknown kind with two elements", ORDER, (9, ())),
                ("A bundle with a trailing byte", "objects#encoding.3", encode(good) + b"\0"),
                (
                    "A bundle without legs on another network",
                    ORDER,
                    (1, replace(good.bundle, legs=(), network_id=fill(1)), good.signatures),
                ),
                ("A bundle with 17 legs", "objects#bundle", _sign(*[make_leg()] * 17)),
                ("A bundle with 17 deps", "objects#bundle", _sign(deps=(fill(1),) * 17)),
                ("A bundle on nonce key 16", "objects#bundle", _sign(nonce_key=16)),
                ("A sequence number of 2^64 - 1", "objects#bundle", _sign(sequence=U64_MAX)),
                ("A timeout of 257", ORDER, _sign(outer, decide_within=257)),
                ("A bundle without signatures", ORDER, replace(good, signatures=())),
                ("A system item with a second leg", "A27", _sign(make_leg(), system)),
                ("An encrypted bundle without entries", "H4.1", _sign(encrypted(0, entries=()))),
                ("An encrypted bundle with three entries", "H4.1", _sign(encrypted(0, entries=(b"?",) * 3))),
                ("An encrypted bundle with too much gas", "H4.1", _sign(encrypted(2**24 + 1))),
                ("An encrypted bundle without an argument", "H4.1", _sign(encrypted())),
                ("An encrypted bundle with two arguments", "H4.1", _sign(encrypted(0, 0))),
                ("An encrypted bundle whose gas is a reference", "H4.1", _sign(encrypted(output))),
                ("An encrypted bundle with a window", "H4.1", _sign(encrypted(0, conditions=(HeightWindow(1, 9),)))),
                ("An encrypted bundle with a leg on an EVM rollup", "H4.1", _sign(encrypted(0), make_leg(EVM))),
                ("A system item with a dep", "A27", _sign(system, deps=(fill(1),))),
                ("A system item with a timeout", "A27", _sign(system, decide_within=6)),
                ("A system item whose signer is not the payer", "A27", _sign(replace(system, signer=BOB))),
                ("A system item with two operations", "A27", _sign(replace(system, operations=system.operations * 2))),
                ("A system item with an access set", "A27", _sign(replace(system, access=()))),
                ("A system item with a state condition", "A27", _sign(replace(system, conditions=(AtLeast("a", 1),)))),
                ("A verdict under the kind of a root", "objects#item", b"\x93\4" + certificate.item_bytes[2:]),
            ],
            "WRONG_CHAIN": [
                ("Another network's bundle on an unknown rollup", ORDER, _sign(make_leg(9), network_id=fill(1)))
            ],
            "UNKNOWN_ROLLUP": [
                ("An unknown rollup after an external one with no timeout", ORDER, _sign(outer, make_leg(9))),
                ("A leg with entries on a transfer rollup", "A22", _sign(make_leg(entries=(b"a",)))),
                ("A system item with entries", ORDER, _sign(replace(system, entries=(b"a",)))),
                ("A second leg with the operation decrypt", "H4.1", _sign(make_leg(), encrypted(0))),
                ("A leg on an EVM rollup", "A29.3", _sign(make_leg(EVM))),
                (
                    "One signature for an embedded rollup",
                    ORDER,
                    certify(samples.make_list(replace(verdict, rollup=ALPHA)), (0,)).item_bytes,
                ),
            ],
            "BAD_DECIDE_WITHIN": [
                ("A timeout one below the minimum", "A21", _sign(outer, decide_within=5)),
                ("An embedded bundle with a timeout", "A21 rpc#signing.1", _sign(make_leg(), decide_within=6)),
                (
                    "An embedded bundle with a timeout and a bad reference",
                    f"A21 {ORDER}",
                    _sign(use(ALPHA, 0), decide_within=6),
                ),
            ],
            "BAD_REFERENCE": [
                ("A reference to its own leg", "A15", _sign(use(ALPHA, 0))),
                ("A forward reference in an unbalanced bundle", f"A15 {ORDER}", _sign(use(ALPHA, 1), burn(5))),
                ("A reference in a system item", ORDER, _sign(use(0, 0))),
                (
                    "A cycle through an external rollup without access sets",
                    f"A15 {ORDER}",
                    _sign(outer, use(ALPHA, 0), use(BETA, 1), use(EXTERNAL, 2), decide_within=6),
                ),
            ],
            "UNBALANCED": [
                ("A mint that exceeds its burn", "A20", _sign(burn(5), mint(6))),
                ("A burn and a mint of different assets", "A20", _sign(burn(5, "eth"), mint(5))),
                ("A pair of mints whose sum wraps around", "A20", _sign(burn(5), mint(U64_MAX, 6))),
                ("A reference that is minted twice", "A20", _sign(make_leg(), burn(output), mint(output, output))),
                ("A reference that is burned against the constant 1", "A20", _sign(make_leg(), burn(output), mint(1))),
                ("A burn without an amount", "A20", _sign(make_leg(ALPHA, Operation("burn", ("usd",))))),
                (
                    "A lone burn with a cycle through an external rollup",
                    ORDER,
                    _sign(outer, use(ALPHA, 0), use(EXTERNAL, 1), burn(5), decide_within=6),
                ),
            ],
            "ACCESS_REQUIRED": [
                (
                    "A partly external bundle without an access set and with a false signature",
                    f"A7 {ORDER}",
                    replace(_sign(make_leg(), outer, decide_within=6), signatures=good.signatures),
                ),
            ],
            "BAD_SIGNATURE": [
                ("A bundle without its second signature", "A1", replace(joint, signatures=joint.signatures[:1])),
                ("A bundle with a surplus signature", "A1", replace(good, signatures=good.signatures * 2)),
                ("A bundle with swapped signatures", "A1", replace(joint, signatures=joint.signatures[::-1])),
                ("A signature of the id without its prefix", "A1", replace(good, signatures=(bare_signature,))),
                ("A bundle from which a leg was removed", "A1", SignedBundle(good.bundle, joint.signatures[:1])),
                (
                    "A bundle whose legs were reordered",
                    "A1",
                    replace(joint, bundle=make_bundle(*joint.bundle.legs[::-1])),
                ),
                ("A bundle whose no_wait was changed", "A1", replace(good, bundle=make_bundle(no_wait=True))),
                (
                    "A certificate of signatures on another verdict",
                    executors,
                    replace(
                        certificate, attestation=samples.make_list(replace(verdict, assumption=fill(3)))
                    ).item_bytes,
                ),
            ],
        }
    )


def _list_certificate_cases() -> list[Case]:
    def build(draft: Draft) -> Json:
        genesis, certificate = certify_as_executors(draft)
        body = (certificate.attestation.to_fields(), draft.bitmap, ())
        return {"genesis": to_wire(genesis), "item": to_wire((HeartbeatAttestation.KIND, body, certificate.signatures))}

    def run(given: Json) -> Json:
        return {"valid": _check(given)["reason"] is None}

    rule = "objects#attestations.1"
    signed, unsigned = list_certificate_rows(
        "A heartbeat", quorum_rules=rule, signature_rules=rule, build=build, of_executors=True
    )
    examples = Examples(rules="objects#verdictlist.1 objects#verdictlist.2")
    examples.extend(signed, unsigned)
    for reason, certificates in list_certificates().items():
        add = examples.reject if reason else examples.accept
        for subject, certificate in certificates.items():
            given = {"genesis": to_wire(GENESIS), "item": to_hex(certificate.item_bytes)}
            assert (_check(given)["reason"] or "") == reason, subject
            add(subject, given)
    return examples.to_cases(run)


def _list_position_cases() -> list[Case]:
    """Put each fault of a leg or a signature first, in the middle and last."""
    rows: dict[str | None, list[tuple[str, str, object]]] = defaultdict(list)
    legs = tuple(make_leg(signer=signer, access=()) for signer in (samples.ALICE, BOB, samples.CAROL))
    for i, position in name_positions(3).items():
        own = Operation("transfer", ("usd", BOB, OutputReference(i, "amount")))
        faults: list[tuple[str, str, str, dict[str, Any]]] = [
            ("UNKNOWN_ROLLUP", "is on an unknown rollup", "A3", {"rollup": 9}),
            ("UNKNOWN_ROLLUP", "has entries", "A22", {"entries": (b"a",)}),
            ("BAD_REFERENCE", "refers to itself", "A15", {"operations": (own,)}),
            ("UNBALANCED", "mints", "A20", {"operations": (Operation("mint", ("usd", BOB, 1)),)}),
            ("MALFORMED", "is a system operation", "A27", {"rollup": 0, "access": None}),
        ]
        for reason, text, rules, changes in faults:
            item = _sign(*put(legs, [i], replace(legs[i], **changes)))
            rows[reason].append((f"A bundle whose {position} leg {text}", rules, item))
        joint = _sign(make_leg(EXTERNAL), *put(legs, [i], replace(legs[i], access=None)), decide_within=6)
        rows["ACCESS_REQUIRED"].append(
            (f"A partly external bundle whose {position} embedded leg has no access set", "A7", joint)
        )
        false = put(_sign(*legs), [1, i], _sign().signatures[0])
        rows["BAD_SIGNATURE"].append((f"A bundle whose {position} signature is false", "A1", false))
    return _make_cases(rows)


def _list_evm_position_cases() -> list[Case]:
    """Put each fault of a transaction first, in the middle and last."""
    rows: dict[str | None, list[tuple[str, str, object]]] = defaultdict(list)
    legs = tuple(map(make_transaction, ("alice", "bob", "carol")))
    bound = tuple(bind(TERMS, *legs))
    for i, position in name_positions(3).items():
        leg = bound[i]
        subject = f"A bundle whose {position} transaction"
        for reason, text, rules, transactions in (
            ("MALFORMED", "has a high s", "A29.1", put(bound, [i], replace(leg, s=CURVE_ORDER - leg.s, v=1 - leg.v))),
            ("WRONG_CHAIN", "is for chain 1", "A29.1", bind(TERMS, *put(legs, [i], replace(legs[i], chain_id=1)))),
            ("UNDERPRICED", "offers 1 wei", "A29.1", bind(TERMS, *put(legs, [i], replace(legs[i], max_fee=1)))),
            ("BAD_BINDING", "has no marker", "A30.1", put(bound, [i], sign_as_sender(legs[i]))),
            ("BAD_BINDING", "has another binding", "A30.1", put(bound, [i], bind(EvmTerms(1), *legs)[i])),
        ):
            rows[reason].append((f"{subject} {text}", rules, _wrap(*transactions)))
    return _make_cases(rows)


def _wrap(*legs: Transaction | bytes, terms: EvmTerms = TERMS) -> object:
    return 7, terms, [leg if isinstance(leg, bytes) else leg.raw for leg in legs]


def _send(*legs: Transaction | bytes, **changes: Any) -> object:
    """Return a plain item with the given legs, or else with a changed transfer."""
    return _wrap(*(legs or [sign_as_sender(make_transaction(**changes))]), terms=EvmTerms())


def _publish(leg: Transaction) -> object:
    """Return the plain wrapper of a transaction for the geth rollup. `execution_wrappers` has the other cases."""
    signed = sign_as_sender(replace(leg, chain_id=903))
    operation = Operation("transact", (leg.gas,))
    return _sign(Leg(GETH, samples.ALICE, (), (operation,), None, (signed.raw,)))


def _list_evm_cases() -> list[Case]:
    one = make_transaction()
    two = make_transaction("bob", chain_id=902)
    plain = sign_as_sender(one)
    first, second = bind(TERMS, one, two)
    spliced = bind(TERMS, replace(one, value=8), two)[1]
    high_s = replace(plain, s=CURVE_ORDER - plain.s, v=1 - plain.v)
    condition = EvmCondition(902, 4, (1_900_000_000).to_bytes(32))
    conditional = replace(TERMS, conditions=(condition,))
    foreign = (condition._replace(chain_id=903),)
    cheap = replace(one, max_fee=MIN_BASE_FEE - 1)
    heavy = replace(two, gas=2**24 - 49_999)
    (marker,) = first.access_list
    client = make_transaction(chain_id=903)
    geth_plain = sign_as_sender(client)
    creation = {"to": b"", "data": b"\0\1" * 17}
    authorization = samples.authorize()
    calldata = b"\0\1" * 10

    def delegate(*authorizations: Any, **changes: Any) -> object:
        return _send(sign_as_sender(samples.make_delegation(*authorizations, **changes)))

    def resign(**changes: Any) -> object:
        return _wrap(sign_as_sender(replace(first, **changes)), second)

    return _make_cases(
        {
            None: [
                ("A plain transaction of type 2", "A29.1 A30.2", _send(gas=21_000)),
                ("A plain transaction of type 1", "A29.1", _send(type=1, access_list=((bytes(20), (fill(1),)),))),
                ("A legacy transaction with a chain id", "A29.1", _send(type=0)),
                ("A creation with exactly its intrinsic gas", "A29.1", _send(gas=53_344, **creation)),
                (
                    "A transaction of type 4 with exactly its intrinsic gas",
                    "A29.1",
                    delegate(authorization, gas=46_000),
                ),
                ("An authorization with an invalid signature", "A29.1", delegate(authorization._replace(y_parity=255))),
                ("A gas limit at the calldata floor", "A29.1", _send(data=calldata, gas=21_500)),
                ("A maximum fee of 2^96 - 1", "A29.1", _send(max_fee=2**96 - 1)),
                (
                    "The wrapper of a transaction below the calldata floor and with a fee of 2^96",
                    "A36",
                    _publish(replace(one, data=calldata, gas=21_200, max_fee=2**96)),
                ),
                ("An opaque wrapper with an invalid entry", "A36.2", _publish(samples.make_delegation(authorization))),
                ("A plain transaction with a condition", "A29.1", _wrap(plain, terms=EvmTerms(0, (condition,)))),
                ("A bundle on two rollups", "A30.1", _wrap(first, second)),
                ("A bundle of one leg", "A30.1", _wrap(*bind(TERMS, one))),
                ("A bundle with a condition", "A30.1", _wrap(*bind(conditional, one, two), terms=conditional)),
                ("A bundle with exactly 2^24 gas", "A29.1", _wrap(*bind(TERMS, one, replace(two, gas=2**24 - 50_000)))),
                (
                    "A sender with consecutive nonces on each rollup",
                    "A29.1",
                    _wrap(*bind(TERMS, one, replace(one, chain_id=902, nonce=5), replace(one, nonce=1))),
                ),
                ("A leg that its sender signed again with other fees", "A30.1", resign(max_fee=2 * MIN_BASE_FEE)),
            ],
            "MALFORMED": [
                ("An item without transactions", "A29", _wrap()),
                ("An item with 17 transactions", "A29", _wrap(*[first] * 17)),
                ("A condition of kind 9", "A29", _wrap(plain, terms=EvmTerms(0, (condition._replace(kind=9),)))),
                ("An empty transaction", "A29.1", _send(b"")),
                ("A transaction of type 3", "A29.1", _send(b"\3" + plain.raw[1:])),
                (
                    "A legacy transaction with the type byte 0",
                    "A29.1",
                    _send(b"\0" + sign_as_sender(replace(one, type=0)).raw),
                ),
                ("A transaction with a trailing byte", "A29.1", _send(plain.raw + b"\0")),
                ("An RLP length with a leading zero", "A29.1", _send(b"\2\xf9\0" + plain.raw[2:])),
                ("An RLP integer with a leading zero", "A29.1", _send(nonce=b"\0\1")),
                ("A recipient of 19 bytes", "A29.1", _send(to=bytes(19))),
                ("A value of 2^256", "A29.1", _send(value=2**256)),
                ("A gas limit of 2^64", "A29.1", _send(gas=2**64)),
                ("An initcode of 49,153 bytes", "A29.1", _send(to=b"", data=bytes(49_153), gas=2_000_000)),
                ("A priority fee above the maximum fee", "A29.1", _send(priority_fee=MIN_BASE_FEE + 1)),
                ("A nonce of 2^64 - 1", "A29.1", _send(nonce=U64_MAX)),
                ("A creation with one gas too few", "A29.1", _send(gas=53_343, **creation)),
                ("A leg that cannot pay for its marker", "A29.1", _wrap(*bind(TERMS, replace(one, gas=25_299)))),
                ("A gas limit one below the calldata floor", "A29.1", _send(data=calldata, gas=21_499)),
                ("A maximum fee of 2^96", "A29.1", _send(max_fee=2**96)),
                ("A transaction of type 4 without authorizations", "A29.1", delegate()),
                ("A transaction of type 4 without a recipient", "A29.1", delegate(authorization, to=b"")),
                ("A transaction that cannot pay for its authorization", "A29.1", delegate(authorization, gas=45_999)),
                ("An authorization with five fields", "A29.1", delegate(authorization[:5])),
                (
                    "An authorization for an address of 19 bytes",
                    "A29.1",
                    delegate(samples.authorize(address=bytes(19))),
                ),
                ("An authorization with a nonce of 2^64", "A29.1", delegate(samples.authorize(nonce=2**64))),
                ("An authorization with a chain id of 2^256", "A29.1", delegate(samples.authorize(chain_id=2**256))),
                ("An authorization with a y parity of 256", "A29.1", delegate(authorization._replace(y_parity=256))),
                ("A signature with a high s", "A29.1", _send(high_s)),
                ("A signature with a y parity of 27", "A29.1", _send(replace(plain, v=27))),
                ("A signature whose r is not on the curve", "A29.1", _send(replace(plain, r=5))),
                (
                    "A malformed leg after one for an unknown chain",
                    "A29.2",
                    _wrap(sign_as_sender(replace(one, chain_id=1)), high_s),
                ),
            ],
            "WRONG_CHAIN": [
                ("A legacy transaction without a chain id", "A29.1", _send(type=0, chain_id=None)),
                ("A transaction for a geth rollup", "A29.1", _send(geth_plain)),
                ("An oversized transaction for an unknown chain", "A29.2", _send(chain_id=1, gas=2**24 + 1)),
                (
                    "An unbound leg with a condition on a geth rollup",
                    "A29.2",
                    _wrap(plain, terms=replace(TERMS, conditions=foreign)),
                ),
            ],
            "OVERSIZE": [
                ("A bundle with 2^24 + 1 gas", "A29.1", _wrap(*bind(TERMS, one, heavy))),
                ("An oversized and underpriced transaction", "A29.2", _send(gas=2**24 + 1, max_fee=1)),
            ],
            "UNDERPRICED": [
                ("A maximum fee one below the minimum base fee", "A29.1", _send(sign_as_sender(cheap))),
                ("An underpriced leg before an oversized one", "A29.2", _wrap(*bind(TERMS, cheap, heavy))),
                (
                    "An underpriced leg with a condition on a geth rollup",
                    "A29.2",
                    _wrap(sign_as_sender(cheap), terms=EvmTerms(0, foreign)),
                ),
            ],
            "BAD_BINDING": [
                ("A bundle with a leg of type 4", "A29.1", _wrap(*bind(TERMS, samples.make_delegation(authorization)))),
                (
                    "A leg of type 4 before an oversized one",
                    "A29.2",
                    _wrap(*bind(TERMS, samples.make_delegation(authorization), heavy)),
                ),
                ("A sender that repeats a nonce", "A29.1", _wrap(*bind(TERMS, one, one))),
                ("A sender that skips a nonce", "A29.1", _wrap(*bind(TERMS, one, replace(one, nonce=2)))),
                ("A leg that is lifted out as a plain transaction", "A30.2", _send(first)),
                ("A payer marker in the clear", "H5.4", _send(access_list=((PAYER_MARKER_ADDRESS, ()),))),
                ("A plain item with two transactions", "A30.2", _send(plain, sign_as_sender(two))),
                ("A bundle without its last leg", "A30.1", _wrap(first)),
                ("A bundle with reordered legs", "A30.1", _wrap(second, first)),
                ("A leg that is spliced in from another bundle", "A30.1", _wrap(first, spliced)),
                ("A plain transaction that is wrapped in a bundle", "A30.1", _wrap(plain)),
                (
                    "A bundle with an extended deadline",
                    "A30.1",
                    _wrap(first, second, terms=EvmTerms(TERMS.valid_until + 1)),
                ),
                ("A bundle with an added condition", "A30.1", _wrap(first, second, terms=conditional)),
                ("A bundle whose condition was removed", "A30.1", _wrap(*bind(conditional, one, two))),
                ("A bundle of another network", "A30.1", _wrap(*bind(TERMS, one, two, network_id=fill(1)))),
                ("A leg that its sender signed again with other calldata", "A30.1", resign(data=b"\1")),
                ("A leg that its sender signed again with more gas", "A30.1", resign(gas=50_001)),
                ("A leg that another account signed", "A30.1", resign(sender=make_transaction("carol").sender)),
                ("A leg with two markers", "A30.1", resign(access_list=(marker, marker))),
                ("A marker with a second key", "A30.1", resign(access_list=((MARKER_ADDRESS, (*marker[1], fill(1))),))),
            ],
        }
    )


_FORMAT = """Input: {genesis, item}, both encoded. Output: {reason (null if the item passes), kind and item_id (as in
    its envelope leaf), legs: [{rollup, digest}] (as in its leg leaves)}. See objects.md, "Batch root"."""
HANDLERS = [
    Handler(
        "item_check",
        f"""Apply the stateless checks to an item (objects.md, "Stateless checks").\n{_FORMAT}""",
        _check,
        lambda: [*_list_item_cases(), *_list_position_cases(), *_list_certificate_cases()],
    ),
    Handler(
        "evm_item_check",
        f"""Apply the stateless checks to an item with Ethereum transactions (A29, A30, A36).\n{_FORMAT}""",
        _check,
        lambda: [*_list_evm_cases(), *_list_evm_position_cases()],
    ),
]
