"""Vectors for the stateless checks of items, including Ethereum transactions and their binding."""

from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from typing import Any

from sequencer_spec.encoding import U64_MAX, encode
from sequencer_spec.ethereum import (
    CURVE_ORDER,
    LEGACY_TYPE,
    MARKER_ADDRESS,
    MIN_BASE_FEE,
    PAYER_MARKER_ADDRESS,
    EvmCondition,
    EvmTerms,
    Transaction,
)
from sequencer_spec.execution.evm.items import ConditionKind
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
    EVM_GENESIS,
    EXTERNAL,
    GENESIS,
    GETH,
    GETH_GENESIS,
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
from sequencer_spec.types.extension import EXTENSIONS_BY_KIND, EXTENSIONS_BY_OPERATION
from sequencer_spec.types.genesis import Genesis
from sequencer_spec.types.item import EvmBundle, SignedBundle, compute_item_id, get_item_kind, list_legs
from sequencer_spec.types.outcome import Rejection
from sequencer_spec.types.primitives import MAX_ITEM_BYTES

ORDER_RULE = "objects#stateless-checks.1"
"""The rule that lists the checks, and so decides the reason for an item with several faults."""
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


def _case(subject: str, item: object, *, rules: str, reason: str | None, genesis: Genesis = GENESIS) -> Case:
    """Return a case, after checking that the item is rejected for this reason, or accepted if that is None."""
    name = f"{subject} is rejected as {reason}" if reason else f"{subject} is accepted"
    given = {"genesis": to_wire(genesis), "item": to_wire(item)}
    if _check(given)["reason"] != reason:
        raise AssertionError(f"the specification contradicts the case: {name}")
    return Case(name, rules, given, is_negative=bool(reason))


def _sign(*legs: Leg, **changes: Any) -> SignedBundle:
    return sign_bundle(make_bundle(*legs, **changes))


def _pad(size: int) -> SignedBundle:
    """Return a data bundle whose item has this many bytes."""
    overhead = len(encode(_sign(make_leg(DATA, entries=(bytes(1_000),))))) - 1_000
    return _sign(make_leg(DATA, entries=(bytes(size - overhead),)))


EXTERNAL_LEG = make_leg(EXTERNAL)
SYSTEM_LEG = make_leg(0, Operation("pay", (BOB, 9)))
FIRST_OUTPUT = OutputReference(leg=0, name="amount")
VERDICT = BundleVerdict(EXTERNAL, bundle_id=fill(1), verdict=Verdict.YES, reason="", outputs=(), assumption=fill(2))


def _spend(rollup: int, *, output_of: int) -> Leg:
    """Return a leg that transfers the amount that the leg with the index `output_of` outputs."""
    return make_leg(rollup, Operation("transfer", ("usd", BOB, OutputReference(output_of, "amount"))))


def _burn(amount: int | OutputReference, asset: str = "usd") -> Leg:
    return make_leg(ALPHA, Operation("burn", (asset, amount)))


def _mint(*amounts: int | OutputReference) -> Leg:
    return make_leg(BETA, *(Operation("mint", ("usd", BOB, amount)) for amount in amounts))


def _decrypt(*arguments: Any, entries: tuple[bytes, ...] = (b"?",), **changes: Any) -> Leg:
    """Return the leg of an encrypted bundle. A valid one has its gas as the only argument."""
    return make_leg(0, Operation("decrypt", arguments), entries=entries, **changes)


def _list_item_cases() -> Iterator[Case]:
    yield _case("An empty item", b"", rules=ORDER_RULE, reason="MALFORMED")
    yield from _list_accepted_items()
    yield from _list_undecodable_items()
    yield from _list_malformed_system_items()
    yield from _list_misdirected_items()
    yield from _list_inconsistent_bundles()
    yield from _list_false_signatures()
    yield from _list_position_cases()
    yield from _list_certificate_cases()
    yield from _list_items_of_absent_extensions()
    yield from _list_encrypted_bundles()


def _list_accepted_items() -> Iterator[Case]:
    """Yield bundles and executor certificates that pass every check."""
    case = partial(_case, reason=None)
    yield case("A transfer", _sign(), rules="A1")
    yield case("A bundle with two signers", _sign(make_leg(), make_leg(BETA, signer=BOB)), rules="A1")
    yield case("An item of 65,536 bytes", _pad(MAX_ITEM_BYTES), rules="A22")
    yield case(
        "A partly external bundle with the minimum timeout",
        _sign(make_leg(access=()), EXTERNAL_LEG),
        rules="A7b A21",
    )
    yield case(
        "A reference cycle between embedded rollups",
        _sign(make_leg(), _spend(BETA, output_of=0), _spend(ALPHA, output_of=1)),
        rules="A15",
    )
    yield case(
        "A reference within an external rollup",
        _sign(EXTERNAL_LEG, _spend(EXTERNAL, output_of=0)),
        rules="A15",
    )
    yield case("A burn that two mints share", _sign(_burn(5), _mint(2, 3)), rules="A20")
    yield case(
        "A burn and a mint of the same reference",
        _sign(make_leg(), _burn(FIRST_OUTPUT), _mint(FIRST_OUTPUT)),
        rules="A20",
    )
    yield case("A system item with a window", _sign(replace(SYSTEM_LEG, conditions=(HeightWindow(1, 9),))), rules="A27")
    yield case(
        "A verdict by two of three executors",
        certify(samples.make_list(VERDICT)).item_bytes,
        rules="objects#attestations.1 encoding#signer-bitmaps.2",
    )
    heartbeat = HeartbeatAttestation(EXTERNAL, height=9)
    yield case("A heartbeat", certify(heartbeat).item_bytes, rules="objects#attestations.1")
    root = RootAttestation(EXTERNAL, height=9, resolved_height=9, state_root=fill(1), receipt_root=fill(2))
    yield case("A root", certify(root).item_bytes, rules="objects#attestations.1")


def _list_undecodable_items() -> Iterator[Case]:
    """Yield items that are too large, have an unknown kind, or break the format of a bundle."""
    good = _sign()
    yield _case("An item of 65,537 bytes", _pad(MAX_ITEM_BYTES + 1), rules=ORDER_RULE, reason="OVERSIZE")

    case = partial(_case, reason="UNKNOWN_KIND", rules=ORDER_RULE)
    yield case("A delivery in a batch", TRANSFER.item_bytes, rules="A19b")
    yield case("An item of kind 6", (6, good.bundle, good.signatures))
    yield case("An item of kind 127 with an undecodable body", b"\x93\x7f\xc1")

    case = partial(_case, reason="MALFORMED", rules=ORDER_RULE)
    yield case("An item of kind 128", (128, (), ()))
    yield case("An item of an unknown kind with two elements", (9, ()))
    yield case("A bundle with a trailing byte", encode(good) + b"\0", rules="encoding#encoding.3")
    without_legs = replace(good.bundle, legs=(), network_id=fill(1))
    yield case("A bundle without legs on another network", replace(good, bundle=without_legs))
    yield case("A bundle with 17 legs", _sign(*[make_leg()] * 17), rules="objects#bundle")
    yield case("A bundle with 17 deps", _sign(deps=(fill(1),) * 17), rules="objects#bundle")
    yield case("A bundle on nonce key 16", _sign(nonce_key=16), rules="objects#bundle")
    yield case("A sequence number of 2^64 - 1", _sign(sequence=U64_MAX), rules="objects#bundle")
    yield case("A bundle without signatures", replace(good, signatures=()))


def _list_malformed_system_items() -> Iterator[Case]:
    """Yield system items and a certificate that lack the form of their kind."""
    case = partial(_case, reason="MALFORMED", rules="A27")
    yield case("A system item with a second leg", _sign(make_leg(), SYSTEM_LEG))
    yield case("A system item with a dep", _sign(SYSTEM_LEG, deps=(fill(1),)))
    yield case("A system item with no_verdict", _sign(SYSTEM_LEG, no_verdict=True))
    yield case("A system item whose signer is not the payer", _sign(replace(SYSTEM_LEG, signer=BOB)))
    yield case("A system item with two operations", _sign(replace(SYSTEM_LEG, operations=SYSTEM_LEG.operations * 2)))
    yield case("A system item with an access set", _sign(replace(SYSTEM_LEG, access=())))
    yield case("A system item with a state condition", _sign(replace(SYSTEM_LEG, conditions=(AtLeast("a", 1),))))
    verdict = certify(samples.make_list(VERDICT)).item_bytes
    yield case(
        "A verdict under the kind of a root",
        verdict[:1] + encode(RootAttestation.KIND) + verdict[2:],
        rules="objects#item",
    )


def _list_items_of_absent_extensions() -> Iterator[Case]:
    """Yield the kinds and operations of the extensions on a core network, alone and together with other faults."""
    case = partial(_case, reason="UNKNOWN_KIND", rules="N3.1")
    for kind in EXTENSIONS_BY_KIND:
        yield case(f"On a core network, an undecodable item of kind {kind}", bytes([0x93, kind, 0xC1]))
    yield case("On a core network, an Ethereum transaction", _send())
    yield case("On a core network, an oversized item of kind 7", (7, bytes(MAX_ITEM_BYTES), ()), reason="OVERSIZE")
    for name in EXTENSIONS_BY_OPERATION:
        yield case(f"On a core network, the system operation {name}", _sign(make_leg(0, Operation(name, ()))))

    bond = Operation("bond", (1,))
    bond_leg = make_leg(0, bond)
    subject = "On a core network, a bond"
    yield case(f"{subject} with a trailing byte", encode(_sign(bond_leg)) + b"\0", reason="MALFORMED")
    yield case(f"{subject} for another network", _sign(bond_leg, network_id=fill(1)), reason="WRONG_CHAIN")
    yield case(f"{subject} before a leg on an unknown rollup", _sign(bond_leg, make_leg(rollup=9)))
    yield case(f"{subject} with a false signature", replace(_sign(bond_leg), signatures=_sign().signatures))
    yield case(
        f"{subject} as the second operation", _sign(make_leg(0, *SYSTEM_LEG.operations, bond)), reason="MALFORMED"
    )
    yield case(f"{subject} on a rollup", _sign(make_leg(ALPHA, bond)), reason=None)
    yield case("A system operation of no extension", _sign(make_leg(0, Operation("other", ()))), reason=None)


def _list_encrypted_bundles() -> Iterator[Case]:
    """Yield bundles with the operation `decrypt`, on a network with encryption."""
    genesis = samples.add_encryption(GENESIS)

    def case(subject: str, *legs: Leg, reason: str | None = "MALFORMED") -> Case:
        return _case(subject, _sign(*legs, network_id=genesis.network_id), rules="H4.1", reason=reason, genesis=genesis)

    yield case("An encrypted bundle with the most gas", _decrypt(2**24, entries=(b"a", b"b")), reason=None)
    yield case("An encrypted bundle without entries", _decrypt(0, entries=()))
    yield case("An encrypted bundle with three entries", _decrypt(0, entries=(b"?",) * 3))
    yield case("An encrypted bundle with too much gas", _decrypt(2**24 + 1))
    yield case("An encrypted bundle without an argument", _decrypt())
    yield case("An encrypted bundle with two arguments", _decrypt(0, 0))
    yield case("An encrypted bundle whose gas is a reference", _decrypt(FIRST_OUTPUT))
    yield case("An encrypted bundle with a window", _decrypt(0, conditions=(HeightWindow(1, 9),)))
    yield case("An encrypted bundle with a leg on an unknown rollup", _decrypt(0), make_leg(rollup=9))
    yield case("An encrypted bundle whose second leg needs staking", _decrypt(0), make_leg(0, Operation("bond", (1,))))
    yield case("A second leg with the operation decrypt", make_leg(), _decrypt(0), reason="UNKNOWN_ROLLUP")


def _list_misdirected_items() -> Iterator[Case]:
    """Yield items for another network, or for a rollup that does not exist or cannot take them."""
    unknown = make_leg(rollup=9)
    case = partial(_case, reason="UNKNOWN_ROLLUP", rules=ORDER_RULE)
    yield case(
        "Another network's bundle on an unknown rollup", _sign(unknown, network_id=fill(1)), reason="WRONG_CHAIN"
    )
    yield case("An unknown rollup after an external one with no timeout", _sign(EXTERNAL_LEG, unknown))
    yield case("A leg with entries on a transfer rollup", _sign(make_leg(entries=(b"a",))), rules="A22")
    yield case("A system item with entries", _sign(replace(SYSTEM_LEG, entries=(b"a",))))
    verdicts = samples.make_list(replace(VERDICT, rollup=ALPHA))
    yield case("One signature for an embedded rollup", certify(verdicts, signers=(0,)).item_bytes)


def _list_inconsistent_bundles() -> Iterator[Case]:
    """Yield bundles whose no_verdict, references, or burns and mints do not suit their legs."""
    spends_first = _spend(ALPHA, output_of=0)
    case = partial(_case, reason="MALFORMED")
    yield case("A bundle on an attested rollup with no_verdict", _sign(EXTERNAL_LEG, no_verdict=True), rules="A21")
    yield case("An embedded bundle with no_verdict", _sign(make_leg(), no_verdict=True), rules="A21")
    yield case(
        "An embedded bundle with no_verdict and a bad reference",
        _sign(spends_first, no_verdict=True),
        rules=f"A21 {ORDER_RULE}",
    )

    case = partial(_case, reason="BAD_REFERENCE", rules=f"A15b {ORDER_RULE}")
    yield case("A reference to its own leg", _sign(spends_first), rules="A15")
    yield case("A forward reference in an unbalanced bundle", _sign(_spend(ALPHA, output_of=1), _burn(5)))
    yield case("A reference in a system item", _sign(_spend(rollup=0, output_of=0)), rules=ORDER_RULE)
    cycle = [EXTERNAL_LEG, spends_first, _spend(BETA, output_of=1), _spend(EXTERNAL, output_of=2)]
    yield case("A cycle through an external rollup without access sets", _sign(*cycle))

    case = partial(_case, reason="UNBALANCED", rules="A20")
    yield case("A mint that exceeds its burn", _sign(_burn(5), _mint(6)))
    yield case("A burn and a mint of different assets", _sign(_burn(5, "eth"), _mint(5)))
    yield case("A pair of mints whose sum wraps around", _sign(_burn(5), _mint(U64_MAX, 6)))
    yield case(
        "A reference that is minted twice", _sign(make_leg(), _burn(FIRST_OUTPUT), _mint(FIRST_OUTPUT, FIRST_OUTPUT))
    )
    yield case("A reference that is burned against the constant 1", _sign(make_leg(), _burn(FIRST_OUTPUT), _mint(1)))
    yield case("A burn without an amount", _sign(make_leg(ALPHA, Operation("burn", ("usd",)))))
    cycle = [EXTERNAL_LEG, spends_first, _spend(EXTERNAL, output_of=1)]
    yield case(
        "A lone burn with a cycle through an external rollup",
        _sign(*cycle, _burn(5)),
        rules=ORDER_RULE,
    )


def _list_false_signatures() -> Iterator[Case]:
    """Yield items whose signatures are missing, surplus or for something else."""
    good = _sign()
    joint = _sign(make_leg(), make_leg(BETA, signer=BOB))
    yield _case(
        "A partly external bundle without an access set and with a false signature",
        SignedBundle(make_bundle(make_leg(), EXTERNAL_LEG), good.signatures),
        rules=f"A7b {ORDER_RULE}",
        reason="ACCESS_REQUIRED",
    )

    case = partial(_case, reason="BAD_SIGNATURE", rules="A1")
    yield case("A bundle without its second signature", replace(joint, signatures=joint.signatures[:1]))
    yield case("A bundle with a surplus signature", replace(good, signatures=good.signatures * 2))
    yield case("A bundle with swapped signatures", replace(joint, signatures=joint.signatures[::-1]))
    bare_signature = sign(samples.get_seed("alice"), good.bundle.id)
    yield case("A signature of the id without its prefix", replace(good, signatures=(bare_signature,)))
    yield case("A bundle from which a leg was removed", SignedBundle(good.bundle, joint.signatures[:1]))
    yield case("A bundle whose legs were reordered", replace(joint, bundle=make_bundle(*joint.bundle.legs[::-1])))
    yield case("A bundle whose no_wait was changed", replace(good, bundle=make_bundle(no_wait=True)))
    certificate = certify(samples.make_list(VERDICT))
    forged = replace(certificate, attestation=samples.make_list(replace(VERDICT, assumption=fill(3))))
    yield case("A certificate of signatures on another verdict", forged.item_bytes, rules="objects#attestations.1")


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


def _list_position_cases() -> Iterator[Case]:
    """Put each fault of a leg or a signature first, in the middle and last."""
    legs = tuple(make_leg(signer=signer, access=()) for signer in (samples.ALICE, BOB, samples.CAROL))
    positions = name_positions(3)

    def case(index: int, fault: str, *, rules: str, reason: str, **changes: Any) -> Case:
        changed = put(legs, [index], replace(legs[index], **changes))
        return _case(f"A bundle whose {positions[index]} leg {fault}", _sign(*changed), rules=rules, reason=reason)

    for index in positions:
        yield case(index, "is on an unknown rollup", rollup=9, rules="A3", reason="UNKNOWN_ROLLUP")
        yield case(index, "has entries", entries=(b"a",), rules="A22", reason="UNKNOWN_ROLLUP")
    for index in positions:
        operations = _spend(ALPHA, output_of=index).operations
        yield case(index, "refers to itself", operations=operations, rules="A15", reason="BAD_REFERENCE")
    for index in positions:
        yield case(index, "mints", operations=_mint(1).operations, rules="A20", reason="UNBALANCED")
    for index in positions:
        yield case(index, "is a system operation", rollup=0, access=None, rules="A27", reason="MALFORMED")
    for index, position in positions.items():
        embedded = put(legs, [index], replace(legs[index], access=None))
        yield _case(
            f"A partly external bundle whose {position} embedded leg has no access set",
            _sign(EXTERNAL_LEG, *embedded),
            rules="A7b",
            reason="ACCESS_REQUIRED",
        )
    good = _sign(*legs)
    (unrelated_signature,) = _sign().signatures
    for index, position in positions.items():
        forged = replace(good, signatures=put(good.signatures, [index], unrelated_signature))
        yield _case(f"A bundle whose {position} signature is false", forged, rules="A1", reason="BAD_SIGNATURE")


_evm_case = partial(_case, genesis=EVM_GENESIS)


def _list_evm_position_cases() -> Iterator[Case]:
    """Put each fault of a transaction first, in the middle and last."""
    unsigned = tuple(map(make_transaction, ("alice", "bob", "carol")))
    bound = tuple(bind(TERMS, *unsigned))
    otherwise_bound = bind(EvmTerms(valid_until=1), *unsigned)
    subjects = {index: f"A bundle whose {position} transaction" for index, position in name_positions(3).items()}

    def substitute(index: int, transaction: Transaction) -> object:
        return _wrap(*put(bound, [index], transaction))

    def bind_changed(index: int, **changes: Any) -> object:
        changed = replace(unsigned[index], **changes)
        return _bind(*put(unsigned, [index], changed))

    for index, subject in subjects.items():
        item = substitute(index, _with_high_s(bound[index]))
        yield _evm_case(f"{subject} has a high s", item, rules="A29.1", reason="MALFORMED")
    for index, subject in subjects.items():
        yield _evm_case(
            f"{subject} is for chain 1", bind_changed(index, chain_id=1), rules="A29.1", reason="WRONG_CHAIN"
        )
    for index, subject in subjects.items():
        yield _evm_case(f"{subject} offers 1 wei", bind_changed(index, max_fee=1), rules="A29.1", reason="UNDERPRICED")
    for index, subject in subjects.items():
        item = substitute(index, sign_as_sender(unsigned[index]))
        yield _evm_case(f"{subject} has no marker", item, rules="A30.1", reason="BAD_BINDING")
        item = substitute(index, otherwise_bound[index])
        yield _evm_case(f"{subject} has another binding", item, rules="A30.1", reason="BAD_BINDING")


def _wrap(*legs: Transaction | bytes, terms: EvmTerms = TERMS) -> object:
    """Return the item of these signed transactions."""
    return EvmBundle.KIND, terms, [leg if isinstance(leg, bytes) else leg.raw for leg in legs]


def _send(*legs: Transaction | bytes, **changes: Any) -> object:
    """Return a plain item with the given legs, or else with a changed transfer."""
    return _wrap(*(legs or [sign_as_sender(make_transaction(**changes))]), terms=EvmTerms())


def _publish(leg: Transaction) -> object:
    """Return the plain wrapper of a transaction for the geth rollup. `execution_wrappers` has the other cases."""
    signed = sign_as_sender(replace(leg, chain_id=903))
    operation = Operation("transact", (leg.gas,))
    return _sign(
        Leg(GETH, samples.ALICE, (), (operation,), None, (signed.raw,)),
        no_verdict=True,
        network_id=GETH_GENESIS.network_id,
    )


BY_ALICE = make_transaction()
BY_BOB = make_transaction("bob", chain_id=902)
TOO_HEAVY = replace(BY_BOB, gas=2**24 + 1 - BY_ALICE.gas)
"""Together with `BY_ALICE`, it has one gas more than an item may have."""
CONDITION = EvmCondition(chain_id=902, kind=ConditionKind.MAX_TIMESTAMP.value, value=(1_900_000_000).to_bytes(32))
CONDITIONAL_TERMS = replace(TERMS, conditions=(CONDITION,))
INITCODE = b"\0\1" * 17  # Its creation needs 53,000 gas, 4 for each of 85 tokens and 2 for each of two words.
CALLDATA = b"\0\1" * 10  # Its 50 tokens make an intrinsic gas of 21,200 and a floor of 21,500 (EIP-7623).


def _bind(*legs: Transaction, terms: EvmTerms = TERMS) -> object:
    """Bind and sign the transactions, and return their item."""
    return _wrap(*bind(terms, *legs), terms=terms)


def _delegate(*authorizations: Any, **changes: Any) -> object:
    """Return a plain item with a transaction of type 4."""
    return _send(sign_as_sender(samples.make_delegation(*authorizations, **changes)))


def _sign_again(**changes: Any) -> object:
    """Return a bundle of two legs, of which the first is changed and signed again after it was bound."""
    first, second = bind(TERMS, BY_ALICE, BY_BOB)
    return _wrap(sign_as_sender(replace(first, **changes)), second)


def _with_high_s(signed: Transaction) -> Transaction:
    return replace(signed, s=CURVE_ORDER - signed.s, v=1 - signed.v)


def _list_evm_cases() -> Iterator[Case]:
    yield _evm_case("An item without transactions", _wrap(), rules="A29", reason="MALFORMED")
    native = _sign(make_leg(EVM), network_id=EVM_GENESIS.network_id)
    yield _evm_case("A leg on an EVM rollup", native, rules="A29.3", reason="UNKNOWN_ROLLUP")
    yield from _list_accepted_transactions()
    yield from _list_malformed_transactions()
    yield from _list_malformed_signatures()
    yield from _list_unsuitable_transactions()
    yield from _list_bad_bindings()
    yield from _list_evm_position_cases()


def _list_accepted_transactions() -> Iterator[Case]:
    """Yield plain transactions, wrappers and bundles that pass every check."""
    authorization = samples.authorize()
    case = partial(_evm_case, reason=None, rules="A29.1")
    yield case("A plain transaction of type 2", _send(gas=21_000), rules="A29.1 A30.2")
    yield case("A plain transaction of type 1", _send(type=1, access_list=((bytes(20), (fill(1),)),)))
    yield case("A legacy transaction with a chain id", _send(type=LEGACY_TYPE))
    yield case("A creation with exactly its intrinsic gas", _send(to=b"", data=INITCODE, gas=53_344))
    yield case("A transaction of type 4 with exactly its intrinsic gas", _delegate(authorization, gas=46_000))
    yield case("An authorization with an invalid signature", _delegate(authorization._replace(y_parity=255)))
    yield case("A gas limit at the calldata floor", _send(data=CALLDATA, gas=21_500))
    yield case("A maximum fee of 2^96 - 1", _send(max_fee=2**96 - 1))
    yield case(
        "The wrapper of a transaction below the calldata floor and with a fee of 2^96",
        _publish(make_transaction(data=CALLDATA, gas=21_200, max_fee=2**96)),
        rules="A36b",
        genesis=GETH_GENESIS,
    )
    yield case(
        "An opaque wrapper with an invalid entry",
        _publish(samples.make_delegation(authorization)),
        rules="A36b.1",
        genesis=GETH_GENESIS,
    )
    yield case(
        "A plain transaction with a condition", _wrap(sign_as_sender(BY_ALICE), terms=EvmTerms(conditions=(CONDITION,)))
    )

    yield case("A bundle on two rollups", _bind(BY_ALICE, BY_BOB), rules="A30.1")
    yield case("A bundle of one leg", _bind(BY_ALICE), rules="A30.1")
    yield case("A bundle with a condition", _bind(BY_ALICE, BY_BOB, terms=CONDITIONAL_TERMS), rules="A30.1")
    yield case("A bundle with exactly 2^24 gas", _bind(BY_ALICE, replace(BY_BOB, gas=2**24 - BY_ALICE.gas)))
    yield case(
        "A sender with consecutive nonces on each rollup",
        _bind(BY_ALICE, replace(BY_ALICE, chain_id=902, nonce=5), replace(BY_ALICE, nonce=1)),
    )
    yield case(
        "A leg that its sender signed again with other fees", _sign_again(max_fee=2 * MIN_BASE_FEE), rules="A30.1"
    )


def _list_malformed_transactions() -> Iterator[Case]:
    """Yield items with a wrong encoding, a field beyond its limit, or too little gas."""
    plain = sign_as_sender(BY_ALICE)
    legacy = sign_as_sender(make_transaction(type=LEGACY_TYPE))
    bound, _ = bind(TERMS, BY_ALICE, BY_BOB)
    case = partial(_evm_case, reason="MALFORMED", rules="A29.1")
    yield case("An item with 17 transactions", _wrap(*[bound] * 17), rules="A29")
    terms = EvmTerms(conditions=(CONDITION._replace(kind=9),))
    yield case("A condition of kind 9", _wrap(plain, terms=terms), rules="A29")
    yield case("An empty transaction", _send(b""))
    yield case("A transaction of type 3", _send(b"\3" + plain.raw[1:]))
    yield case("A legacy transaction with the type byte 0", _send(b"\0" + legacy.raw))
    yield case("A transaction with a trailing byte", _send(plain.raw + b"\0"))
    yield case("An RLP length with a leading zero", _send(b"\2\xf9\0" + plain.raw[2:]))
    yield case("An RLP integer with a leading zero", _send(nonce=b"\0\1"))
    yield case("A recipient of 19 bytes", _send(to=bytes(19)))
    yield case("A value of 2^256", _send(value=2**256))
    yield case("A gas limit of 2^64", _send(gas=2**64))
    yield case("An initcode of 49,153 bytes", _send(to=b"", data=bytes(49_153), gas=2_000_000))
    yield case("A priority fee above the maximum fee", _send(priority_fee=MIN_BASE_FEE + 1))
    yield case("A nonce of 2^64 - 1", _send(nonce=U64_MAX))
    yield case("A creation with one gas too few", _send(to=b"", data=INITCODE, gas=53_343))
    # The marker adds 2,400 gas for its address and 1,900 for its key to the base of 21,000.
    yield case("A leg that cannot pay for its marker", _bind(make_transaction(gas=25_299)))
    yield case("A gas limit one below the calldata floor", _send(data=CALLDATA, gas=21_499))
    yield case("A maximum fee of 2^96", _send(max_fee=2**96))


def _list_malformed_signatures() -> Iterator[Case]:
    """Yield transactions with a fault in their authorizations (EIP-7702) or in their own signature."""
    authorization = samples.authorize()
    case = partial(_evm_case, reason="MALFORMED", rules="A29.1")
    yield case("A transaction of type 4 without authorizations", _delegate())
    yield case("A transaction of type 4 without a recipient", _delegate(authorization, to=b""))
    yield case("A transaction that cannot pay for its authorization", _delegate(authorization, gas=45_999))
    yield case("An authorization with five fields", _delegate(authorization[:5]))
    yield case("An authorization for an address of 19 bytes", _delegate(samples.authorize(address=bytes(19))))
    yield case("An authorization with a nonce of 2^64", _delegate(samples.authorize(nonce=2**64)))
    yield case("An authorization with a chain id of 2^256", _delegate(samples.authorize(chain_id=2**256)))
    yield case("An authorization with a y parity of 256", _delegate(authorization._replace(y_parity=256)))

    plain = sign_as_sender(BY_ALICE)
    yield case("A signature with a high s", _send(_with_high_s(plain)))
    yield case("A signature with a y parity of 27", _send(replace(plain, v=27)))
    yield case("A signature whose r is not on the curve", _send(replace(plain, r=5)))
    foreign = sign_as_sender(make_transaction(chain_id=1))
    yield case("A malformed leg after one for an unknown chain", _wrap(foreign, _with_high_s(plain)), rules="A29.2")


def _list_unsuitable_transactions() -> Iterator[Case]:
    """Yield well-formed items with a wrong chain, too much gas or too low a fee. A29.2 orders these checks."""
    geth_conditions = (CONDITION._replace(chain_id=903),)
    case = partial(_evm_case, reason="WRONG_CHAIN")
    yield case("A legacy transaction without a chain id", _send(type=LEGACY_TYPE, chain_id=None), rules="A29.1")
    yield case("A transaction for a geth rollup", _send(chain_id=903), rules="A29.1", genesis=GETH_GENESIS)
    yield case("An oversized transaction for an unknown chain", _send(chain_id=1, gas=2**24 + 1), rules="A29.2")
    item = _wrap(sign_as_sender(BY_ALICE), terms=replace(TERMS, conditions=geth_conditions))
    yield case("An unbound leg with a condition on a geth rollup", item, rules="A29.2", genesis=GETH_GENESIS)

    case = partial(_evm_case, reason="OVERSIZE")
    yield case("A bundle with 2^24 + 1 gas", _bind(BY_ALICE, TOO_HEAVY), rules="A29.1")
    yield case("An oversized and underpriced transaction", _send(gas=2**24 + 1, max_fee=1), rules="A29.2")

    case = partial(_evm_case, reason="UNDERPRICED")
    cheap = make_transaction(max_fee=MIN_BASE_FEE - 1)
    yield case("A maximum fee one below the minimum base fee", _send(sign_as_sender(cheap)), rules="A29.1")
    yield case("An underpriced leg before an oversized one", _bind(cheap, TOO_HEAVY), rules="A29.2")
    item = _wrap(sign_as_sender(cheap), terms=EvmTerms(conditions=geth_conditions))
    yield case("An underpriced leg with a condition on a geth rollup", item, rules="A29.2", genesis=GETH_GENESIS)


def _list_bad_bindings() -> Iterator[Case]:
    """Yield transactions that cannot be bound, and bundles that differ from what their senders have signed."""
    delegation = samples.make_delegation(samples.authorize())
    plain = sign_as_sender(BY_ALICE)
    first, second = bind(TERMS, BY_ALICE, BY_BOB)
    case = partial(_evm_case, reason="BAD_BINDING", rules="A30.1")
    yield case("A bundle with a leg of type 4", _bind(delegation), rules="A29.1")
    yield case("A leg of type 4 before an oversized one", _bind(delegation, TOO_HEAVY), rules="A29.2")
    yield case("A sender that repeats a nonce", _bind(BY_ALICE, BY_ALICE), rules="A29.1")
    yield case("A sender that skips a nonce", _bind(BY_ALICE, replace(BY_ALICE, nonce=2)), rules="A29.1")
    yield case("A leg that is lifted out as a plain transaction", _send(first), rules="A30.2")
    yield case("A payer marker in the clear", _send(access_list=((PAYER_MARKER_ADDRESS, ()),)), rules="H5.4")
    yield case("A plain item with two transactions", _send(plain, sign_as_sender(BY_BOB)), rules="A30.2")

    yield case("A bundle without its last leg", _wrap(first))
    yield case("A bundle with reordered legs", _wrap(second, first))
    _, spliced = bind(TERMS, replace(BY_ALICE, value=8), BY_BOB)
    yield case("A leg that is spliced in from another bundle", _wrap(first, spliced))
    yield case("A plain transaction that is wrapped in a bundle", _wrap(plain))
    yield case("A bundle with an extended deadline", _wrap(first, second, terms=EvmTerms(TERMS.valid_until + 1)))
    yield case("A bundle with an added condition", _wrap(first, second, terms=CONDITIONAL_TERMS))
    yield case("A bundle whose condition was removed", _wrap(*bind(CONDITIONAL_TERMS, BY_ALICE, BY_BOB)))
    yield case("A bundle of another network", _wrap(*bind(TERMS, BY_ALICE, BY_BOB, network_id=fill(1))))

    yield case("A leg that its sender signed again with other calldata", _sign_again(data=b"\1"))
    yield case("A leg that its sender signed again with more gas", _sign_again(gas=50_001))
    yield case("A leg that another account signed", _sign_again(sender=make_transaction("carol").sender))
    (marker,) = first.access_list
    _, marker_keys = marker
    yield case("A leg with two markers", _sign_again(access_list=(marker, marker)))
    yield case("A marker with a second key", _sign_again(access_list=((MARKER_ADDRESS, (*marker_keys, fill(1))),)))


_FORMAT = """Input: {genesis, item}, both encoded. Output: {reason (null if the item passes), kind and item_id (as in
    its envelope leaf), legs: [{rollup, digest}] (as in its leg leaves)}. See commitment-roots.md, "Batch root"."""
HANDLERS = [
    Handler(
        "item_check",
        f"""Apply the stateless checks to an item (objects.md, "Stateless checks").\n{_FORMAT}""",
        _check,
        _list_item_cases,
    ),
    Handler(
        "evm_item_check",
        f"""Apply the stateless checks to an item with Ethereum transactions (A29, A30, A36).\n{_FORMAT}""",
        _check,
        _list_evm_cases,
    ),
]
