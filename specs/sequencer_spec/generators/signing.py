"""Vectors for what clients and validators sign: bundles, the binding, certificates and Ed25519 itself."""

from hashlib import sha512
from itertools import count
from typing import Any

from nacl.bindings import crypto_core_ed25519_add, crypto_scalarmult_ed25519_base_noclamp

from sequencer_spec.encoding import U64_MAX, decode, encode, require
from sequencer_spec.ethereum import EvmCondition, EvmTerms, Transaction, compute_binding
from sequencer_spec.execution.evm.items import ConditionKind
from sequencer_spec.generators import samples
from sequencer_spec.generators.case import Case, Handler, Json, from_hex, to_hex
from sequencer_spec.generators.certificates import Draft, list_certificate_rows
from sequencer_spec.generators.examples import Examples
from sequencer_spec.generators.samples import ALICE, BOB, CAROL, GENESIS, fill, make_bundle, make_leg, to_wire
from sequencer_spec.signatures import SignatureKind, compute_signing_bytes, get_public_key, sign, verify
from sequencer_spec.types import bundle as types
from sequencer_spec.types.commitment import CommitmentCertificate
from sequencer_spec.types.vote import Certificate

GROUP_ORDER = 2**252 + 27742317777372353535851937790883648493
IDENTITY = (1).to_bytes(32, "little")
NON_CANONICAL_IDENTITY = (2**255 - 18).to_bytes(32, "little")
ORDER_8_POINT = bytes.fromhex("c7176a703d4dd84fba3c0b760d10670f2a2053fa2c39ccc64ec7fd7792ac037a")


def _sign_bundle(given: Json) -> Json:
    bundle: types.Bundle = decode(from_hex(given["bundle"]), types.Bundle)
    seeds = {get_public_key(seed): seed for seed in map(from_hex, given["seeds"])}
    signatures = [sign(seeds[signer], bundle.signing_bytes) for signer in bundle.signers]
    return {
        "leg_digests": [to_hex(leg.digest) for leg in bundle.legs],
        "bundle_id": to_hex(bundle.id),
        "signers": [to_hex(signer) for signer in bundle.signers],
        "signing_bytes": to_hex(bundle.signing_bytes),
        "item": to_hex(encode((1, bundle, signatures))),
    }


def _list_bundle_cases() -> list[Case]:
    conditions = (
        *(types.Equals("kv/a", value) for value in (None, 7, b"blue")),
        types.AtLeast("kv/b", 0),
        types.InRange("kv/c", 1, U64_MAX),
        types.NonceIs(ALICE, 3),
        types.HeightWindow(1, 2**32),
        types.TimeWindow(0, 1_700_000_000_000),
    )
    integers = types.Operation("put", (127, 128, 255, 256, 65_535, 65_536, 2**32 - 1, 2**53 + 1))
    strings = types.Operation("put", ("", "x" * 31, "x" * 32, "é€😀", b"", bytes(255), bytes(256)))
    reference = types.Operation("transfer", ("usd", BOB, types.OutputReference(0, "amount")))
    access = (("kv/a", types.AccessMode.READ), ("kv/b", types.AccessMode.WRITE))
    bundles = {
        "A bundle of one empty leg has an id and one signature": make_bundle(make_leg(operations=())),
        "A transfer has one signature, because the payer also signs the leg": make_bundle(),
        "The payer signs first, and each other signer once": make_bundle(
            make_leg(signer=BOB), make_leg(2), make_leg(signer=BOB), payer=CAROL
        ),
        "The id covers every kind of condition": make_bundle(make_leg(conditions=conditions)),
        "Integers and strings at each length boundary use the shortest form": make_bundle(
            make_leg(1, integers, strings)
        ),
        "The id covers references and access sets": make_bundle(
            make_leg(access=access), make_leg(3, reference, access=())
        ),
        "The id covers data entries": make_bundle(make_leg(4, operations=(), entries=(b"a", b"bc"))),
        "The id covers deps, no_wait and the largest numbers": make_bundle(
            nonce_key=15, sequence=U64_MAX - 1, valid_until=U64_MAX, deps=(fill(2), fill(1)), no_wait=True
        ),
        "Sixteen legs use the 16-bit array header": make_bundle(*[make_leg()] * 16),
    }
    seeds = [to_hex(seed) for seed in samples.ACCOUNT_SEEDS.values()]
    return [
        Case(name, "A1 encoding#encoding.2", {"bundle": to_wire(bundle), "seeds": seeds})
        for name, bundle in bundles.items()
    ]


def _compute_binding(given: Json) -> Json:
    conditions = tuple(
        EvmCondition(
            condition["chain_id"],
            condition["kind"],
            *(from_hex(condition[key]) for key in ("value", "address", "slot")),
        )
        for condition in given["conditions"]
    )
    legs = [
        Transaction(
            chain_id=leg["chain_id"],
            sender=from_hex(leg["from"]),
            nonce=int(leg["nonce"]),
            gas=int(leg["gas"]),
            to=from_hex(leg["to"]),
            value=int(leg["value"]),
            data=from_hex(leg["data"]),
        )
        for leg in given["legs"]
    ]
    terms = EvmTerms(int(given["valid_until"]), conditions)
    return {"binding": to_hex(compute_binding(from_hex(given["network_id"]), terms, legs))}


def _list_binding_cases() -> list[Case]:
    first = {"chain_id": 901, "from": "0x" + "aa" * 20, "nonce": "0", "gas": "50000", "to": "0x" + "bb" * 20}
    first |= {"value": "7", "data": "0x"}
    second = {**first, "chain_id": 902, "nonce": str(U64_MAX - 1), "value": str(2**256 - 1), "data": "0xa9059cbb00"}
    storage = {
        "chain_id": 901,
        "kind": ConditionKind.STORAGE.value,
        "value": to_hex(fill(1)),
        "address": "0x" + "cc" * 20,
        "slot": to_hex(fill(2)),
    }
    base = {
        "network_id": to_hex(GENESIS.network_id),
        "valid_until": "1800000000",
        "conditions": [],
        "legs": [first, second],
    }
    changes: dict[str, Json] = {
        "A bundle of one leg has a binding": {"legs": [first]},
        "Two legs without conditions have an extra of zero": {},
        "The order of the legs changes the binding": {"legs": [second, first]},
        "A contract creation has an empty recipient": {"legs": [{**first, "to": "0x", "data": "0x6000"}, second]},
        "The deadline changes the binding": {"valid_until": str(U64_MAX)},
        "The network changes the binding": {"network_id": to_hex(fill(1))},
        "Conditions are hashed into extra": {
            "conditions": [storage, {**storage, "chain_id": 902, "kind": ConditionKind.BALANCE.value}]
        },
    }
    return [Case(name, "A30", {**base, **change}) for name, change in changes.items()]


def _make_certificate_handler(name: str, layout: Any, kind: SignatureKind, rule: str) -> Handler:
    @samples.report_validity
    def run(given: Json) -> Json:
        genesis = samples.read_genesis(given)
        certificate = decode(from_hex(given["certificate"]), layout)
        certificate.verify(genesis.hash, genesis.committee)
        return {"signers": list(certificate.signers)}

    def build(draft: Draft, epoch: int = 0, signed_kind: int = kind) -> Json:
        genesis = draft.set_committee(samples.SMALL_GENESIS)
        prefix = (kind,) if layout is Certificate else ()
        signatures = draft.sign(genesis.hash, epoch, signed_kind, 7, fill(2))
        certificate = layout(*prefix, epoch, 7, fill(2), draft.bitmap, signatures)
        return {"genesis": to_wire(genesis), "certificate": to_wire(certificate)}

    def list_cases() -> list[Case]:
        signed, unsigned = list_certificate_rows(
            "A certificate", quorum_rules=f"{rule} G1", signature_rules=f"{rule} G2", build=build
        )
        examples = Examples(rules=f"{rule} G2")
        examples.extend(signed, unsigned)
        examples.reject("A certificate of epoch 1", build(Draft(), epoch=1))
        examples.reject("A certificate that names epoch 1 but is signed for 0", build(Draft(other="epoch"), epoch=1))
        examples.reject("A certificate of NOTARIZE votes", build(Draft(), signed_kind=SignatureKind.NOTARIZE))
        return examples.to_cases(run)

    description = f"""Decode a {layout.__name__} and verify it for epoch 0.
        A certificate of any other epoch is invalid here, even one of epoch 1, whose committee has the same members.
        Input: {{genesis, certificate}}, both encoded.
        Output: {{valid: false}}, or {{valid: true, signers: [index]}}."""
    return Handler(name, description, run, list_cases)


def _compute_signing_bytes(given: Json) -> Json:
    fields = (int(given["epoch"]), given["kind"], int(given["number"]), from_hex(given["digest"]))
    message = compute_signing_bytes(from_hex(given["genesis_hash"]), *fields)
    return {"signing_bytes": to_hex(message), "signature": to_hex(sign(from_hex(given["seed"]), message))}


def _list_signing_cases() -> list[Case]:
    base = {
        "seed": to_hex(fill(0x66)),
        "genesis_hash": to_hex(fill(0x11)),
        "number": str(2**56 + 7),
        "digest": to_hex(fill(2)),
    }
    return [
        Case(
            f"A {kind.name} signature covers its kind and epoch",
            "G2",
            {**base, "epoch": str(kind - 1), "kind": kind.value},
        )
        for kind in SignatureKind
    ]


@samples.report_validity
def _verify_signature(given: Json) -> Json:
    require(verify(*(from_hex(given[key]) for key in ("public_key", "message", "signature"))), "invalid signature")
    return {}


def _multiply_base(scalar: int) -> bytes:
    return crypto_scalarmult_ed25519_base_noclamp(scalar.to_bytes(32, "little"))


SECRET = 12_345
NONCE = 67_890
KEY = _multiply_base(SECRET)
NONCE_POINT = _multiply_base(NONCE)


def _sign_with(
    *, key: bytes = KEY, secret: int = SECRET, point: bytes = NONCE_POINT, nonce: int = NONCE, remainder: int = 0
) -> dict[str, bytes]:
    """Sign with any `key` as A and any `point` as R. The message gives the challenge this remainder modulo 8."""
    for number in count():
        message = str(number).encode()
        challenge = int.from_bytes(sha512(point + key + message).digest(), "little") % GROUP_ORDER
        if challenge % 8 == remainder:
            break
    scalar = (nonce + challenge * secret) % GROUP_ORDER
    return {"public_key": key, "message": message, "signature": point + scalar.to_bytes(32, "little")}


def _list_signature_cases() -> list[Case]:
    """Return signatures on which implementations of Ed25519 can disagree."""
    rules = "encoding#signatures.1 G3.1"
    mixed_key = crypto_core_ed25519_add(KEY, ORDER_8_POINT)
    mixed_point = crypto_core_ed25519_add(NONCE_POINT, ORDER_8_POINT)
    good = _sign_with()
    examples = Examples(rules=rules)
    examples.accept("An ordinary signature", good)
    examples.accept(
        "A signature of the empty message",
        {"public_key": get_public_key(fill(1)), "message": b"", "signature": sign(fill(1), b"")},
    )
    examples.accept("A mixed-order key that satisfies the cofactorless equation", _sign_with(key=mixed_key))
    examples.accept(
        "A mixed-order key and R whose torsion cancels", _sign_with(key=mixed_key, point=mixed_point, remainder=7)
    )

    examples.reject("A signature of another message", good | {"message": b"other"})
    unreduced = int.from_bytes(good["signature"][32:], "little") + GROUP_ORDER
    examples.reject("A signature with S + L", good | {"signature": NONCE_POINT + unreduced.to_bytes(32, "little")})
    examples.reject(
        "A mixed-order key that satisfies only the cofactored equation", _sign_with(key=mixed_key, remainder=1)
    )
    examples.reject("A mixed-order R that satisfies only the cofactored equation", _sign_with(point=mixed_point))
    examples.reject("The identity as the key", _sign_with(key=IDENTITY, secret=0))
    examples.reject("A key of order 8", _sign_with(key=ORDER_8_POINT, secret=0))
    examples.reject("A non-canonical key", _sign_with(key=NON_CANONICAL_IDENTITY, secret=0))
    examples.reject("The identity as R", _sign_with(point=IDENTITY, nonce=0), rules=f"{rules} encoding#signatures.2")
    examples.reject("An R of order 8", _sign_with(key=mixed_key, point=ORDER_8_POINT, nonce=0, remainder=7))
    examples.reject("A non-canonical R", _sign_with(point=NON_CANONICAL_IDENTITY, nonce=0))
    return examples.to_cases(_verify_signature, lambda parts: {name: to_hex(part) for name, part in parts.items()})


HANDLERS = [
    Handler(
        "bundle_signing",
        """Compute a bundle's id and sign it (objects.md, "Bundles and items").
        Input: {bundle (encoded), seeds (Ed25519 seeds in any order, which include those of all signers)}.
        Output: {leg_digests, bundle_id, signers (public keys in signing order), signing_bytes, item (encoded)}.""",
        _sign_bundle,
        _list_bundle_cases,
    ),
    Handler(
        "evm_binding",
        """Compute the binding of a bundle of Ethereum transactions (A30).
        Input: {network_id, valid_until (decimal), conditions: [{chain_id, kind, value, address, slot}],
        legs: [{chain_id, from, to (0x for a creation), data, and the decimal nonce, gas and value}]}.
        Output: {binding}.""",
        _compute_binding,
        _list_binding_cases,
    ),
    _make_certificate_handler("vote_certificate", Certificate, SignatureKind.FINALIZE, "C2"),
    _make_certificate_handler("commitment_certificate", CommitmentCertificate, SignatureKind.COMMITMENT, "E2"),
    Handler(
        "protocol_signing",
        """Compute the 85 signing bytes of a validator or executor and sign them (encoding.md, "Signatures").
        Input: {seed, genesis_hash, epoch (decimal), kind, number (decimal), digest}.
        Output: {signing_bytes, signature}.""",
        _compute_signing_bytes,
        _list_signing_cases,
    ),
    Handler(
        "signature_verification",
        """Verify a signature under the scheme ed25519-libsodium-1 (encoding.md, "Signatures").
        Input: {public_key, message, signature}. Output: {valid}.""",
        _verify_signature,
        _list_signature_cases,
    ),
]
