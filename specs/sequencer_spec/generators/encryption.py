"""Vectors for ciphertexts, decryption shares and their allocation (H1-H3)."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from sequencer_spec import pvss
from sequencer_spec.encoding import U32_MAX, InvalidError
from sequencer_spec.ethereum import CURVE_ORDER as Q
from sequencer_spec.generators.case import Case, Handler, Json, from_hex, to_hex
from sequencer_spec.generators.choices import Choice
from sequencer_spec.generators.examples import Examples
from sequencer_spec.generators.samples import fill, get_decryption_key, get_encryption_key
from sequencer_spec.hashing import ZERO_DIGEST, Tag
from sequencer_spec.types.committee import Committee, Validator
from sequencer_spec.types.encryption import allocate_shares

HOLDERS = (0, 1, 1, 2)
"""The second validator holds two shares."""
RECIPIENTS = pvss.Recipients(tuple(map(get_encryption_key, HOLDERS)), 3)
LABEL = fill(0x1A)
MESSAGE = b"a secret"
SEED = fill(0x5E)
VALID = pvss.encrypt(MESSAGE, LABEL, RECIPIENTS, SEED)
CHALLENGE_START = 32 + 33 * len(HOLDERS)
BODY_START = CHALLENGE_START + 32 * (1 + RECIPIENTS.threshold)
OFF_CURVE = b"\2" + (5).to_bytes(32)
FIELD_MODULUS = 2**256 - 2**32 - 977


def _describe(label: bytes = LABEL, recipients: pvss.Recipients = RECIPIENTS) -> Json:
    return {"keys": list(map(to_hex, recipients.keys)), "threshold": recipients.threshold, "label": to_hex(label)}


def _read_recipients(given: Json) -> pvss.Recipients:
    return pvss.Recipients(tuple(map(from_hex, given["keys"])), given["threshold"])


def _verify(given: Json) -> pvss.Ciphertext:
    return pvss.verify_ciphertext(from_hex(given["ciphertext"]), from_hex(given["label"]), _read_recipients(given))


def _run_encryption(given: Json) -> Json:
    message, label, seed = (from_hex(given[field]) for field in ("message", "label", "seed"))
    data = pvss.encrypt(message, label, _read_recipients(given), seed)
    ciphertext = pvss.verify_ciphertext(data, label, _read_recipients(given))
    shares = [pvss.create_share(ciphertext, index, from_hex(key)) for index, key in enumerate(given["secret_keys"])]
    return {"ciphertext": to_hex(data), "shares": list(map(to_hex, shares))}


def _list_encryption_cases() -> Iterator[Case]:
    def case(name: str, *, holders: Sequence[int], threshold: int, message: bytes) -> Case:
        given = _describe(recipients=pvss.Recipients(tuple(map(get_encryption_key, holders)), threshold))
        keys = [to_hex(get_decryption_key(holder)) for holder in holders]
        return Case(name, "H1 H2", given | {"message": to_hex(message), "seed": to_hex(SEED), "secret_keys": keys})

    yield case("A single share decrypts an empty message", holders=[0], threshold=1, message=b"")
    yield case("Three of four shares decrypt, and one key holds two", holders=HOLDERS, threshold=3, message=MESSAGE)


def _run_verification(given: Json) -> Json:
    try:
        _verify(given)
    except InvalidError:
        return {"valid": False}
    return {"valid": True}


def _patch(data: bytes, start: int, part: bytes) -> bytes:
    return data[:start] + part + data[start + len(part) :]


def _deal(p: Sequence[int], body: bytes = b"", r: Sequence[int] = (7, 8, 9)) -> bytes:
    """Return the ciphertext for the polynomials that H1 calls p and r, given by their coefficients."""
    return pvss.deal(p, r, body, LABEL, RECIPIENTS)


def _deal_unreduced() -> bytes:
    """Return a ciphertext that would be valid if the last coefficient of z, which is q + 5, were reduced."""
    data = _deal((1, 2, 0), r=(7, 8, 5))
    return _patch(data, BODY_START - 32, (Q + 5).to_bytes(32))


def _deal_infinite_commitment() -> bytes:
    """Return a ciphertext with z = e·p, for which every commitment is the point at infinity."""
    return _deal((1, 2, 3))[:CHALLENGE_START] + b"".join(scalar.to_bytes(32) for scalar in (2, 2, 4, 6))


def _list_verification_cases() -> list[Case]:
    def make(data: bytes, label: bytes = LABEL, recipients: pvss.Recipients = RECIPIENTS) -> Json:
        return _describe(label, recipients) | {"ciphertext": to_hex(data)}

    lower = replace(RECIPIENTS, threshold=2)
    cubic = _deal((1, 2, 3, 4), r=(7, 8, 9, 10))
    valid = {
        "A ciphertext": make(VALID),
        "A ciphertext with an empty body": make(_deal((1, 2, 3))),
        "A polynomial of a lower degree, with a zero among the coefficients of z": make(_deal((1, 2, 0), r=(7, 8, 0))),
        "A polynomial with p(0) = 0": make(_deal((0, 2, 3))),
    }
    invalid = {
        "A ciphertext under another label": make(VALID, label=fill(2)),
        "A ciphertext for another threshold": make(VALID, recipients=lower),
        "A ciphertext with the digest of other recipients": make(_patch(VALID, 0, lower.digest)),
        "A ciphertext that is readdressed": make(_patch(VALID, 0, lower.digest), recipients=lower),
        "A changed body": make(VALID[:-1] + bytes([VALID[-1] ^ 1])),
        "An extended body": make(VALID + b"\0"),
        "A polynomial of too high a degree": make(cubic),
        "A polynomial of too high a degree, without the last coefficient of z": make(cubic[:BODY_START]),
        "A ciphertext with two shares of one key swapped": make(_patch(VALID, 65, VALID[98:131] + VALID[65:98])),
        "A negated share": make(_patch(VALID, 32, bytes([VALID[32] ^ 1]))),
        "A share that is not on the curve": make(_patch(VALID, 32, OFF_CURVE)),
        "A share of zero bytes": make(_patch(VALID, 32, bytes(33))),
        "A share with the prefix of an uncompressed point": make(_patch(VALID, 32, b"\4")),
        "A share whose x is not reduced": make(_patch(VALID, 33, (FIELD_MODULUS + 1).to_bytes(32))),
        "A challenge of zero": make(_patch(VALID, CHALLENGE_START, bytes(32))),
        "A challenge of q": make(_patch(VALID, CHALLENGE_START, Q.to_bytes(32))),
        "A response of zero": make(_patch(VALID, CHALLENGE_START + 32, bytes(96))),
        "A coefficient of z that is not reduced": make(_deal_unreduced()),
        "A commitment at infinity": make(_deal_infinite_commitment()),
        "A ciphertext that ends within z": make(VALID[: BODY_START - 1]),
        "A ciphertext that is only a digest": make(VALID[:32]),
    }
    examples = Examples(rules="H1.1")
    for subject, given in valid.items():
        examples.accept(subject, given)
    for subject, given in invalid.items():
        examples.reject(subject, given)
    return examples.to_cases(_run_verification)


def _run_decryption(given: Json) -> Json:
    ciphertext = _verify(given)
    shares = {share["index"]: from_hex(share["share"]) for share in given["shares"]}
    verdicts = [pvss.is_valid_share(ciphertext, index, share) for index, share in shares.items()]
    is_enough = all(verdicts) and len(shares) >= given["threshold"]
    message = pvss.decrypt(ciphertext, shares) if is_enough else None
    return {"valid": verdicts, "message": None if message is None else to_hex(message)}


def _release(data: bytes, *indices: int, label: bytes = LABEL) -> dict[int, bytes]:
    ciphertext = pvss.verify_ciphertext(data, label, RECIPIENTS)
    return {index: pvss.create_share(ciphertext, index, get_decryption_key(HOLDERS[index])) for index in indices}


def _prove(point: bytes, *, secret_key: int) -> bytes:
    """Return share 0 of `VALID` with any point, and with a proof that follows the protocol for any key."""
    nonce = 11
    statement = pvss.make_statement(pvss.verify_ciphertext(VALID, LABEL, RECIPIENTS), 0, point)
    challenge = pvss.hash_to_scalar(
        Tag.PVSS_SHARE, statement, pvss.combine((nonce, pvss.G)), pvss.combine((nonce, point))
    )
    response = (nonce + challenge * secret_key) % Q
    return point + challenge.to_bytes(32) + response.to_bytes(32)


def _make_decryption_case(
    name: str,
    *,
    rules: str,
    shares: Mapping[int, bytes],
    ciphertext: bytes = VALID,
    are_valid: bool = True,
    has_message: bool = True,
) -> Case:
    """Return a case, after checking whether its shares are valid and whether they give `MESSAGE`."""
    listed = [{"index": index, "share": to_hex(share)} for index, share in shares.items()]
    given = _describe() | {"ciphertext": to_hex(ciphertext), "shares": listed}
    found = _run_decryption(given)
    expected = (are_valid, to_hex(MESSAGE) if has_message else None)
    assert (all(found["valid"]), found["message"]) == expected, f"the specification contradicts the case: {name}"
    return Case(name, rules, given, is_negative=not has_message)


def _list_decryption_cases() -> Iterator[Case]:
    """Yield valid shares of ciphertexts with and without a message, and then invalid shares."""
    yield _make_decryption_case("An empty list of shares gives no message", rules="H2", shares={}, has_message=False)
    yield _make_decryption_case(
        "A single share is valid but gives no message", rules="H2.1", shares=_release(VALID, 0), has_message=False
    )
    for indices in ((0, 1, 2), (3, 1, 0), (1, 2, 3), (0, 1, 2, 3)):
        shares = _release(VALID, *indices)
        yield _make_decryption_case(f"The shares {indices} decrypt", rules="H2.1 H2.2", shares=shares)
    shares = _release(VALID, 0, 1, 2)
    shares[0] = _prove(shares[0][:33], secret_key=int.from_bytes(get_decryption_key(0)))
    yield _make_decryption_case("A proof with another nonce is valid", rules="H2.1 H2.2", shares=shares)
    without_message = {
        "p(0) = 0": _deal((0, 2, 3), bytes(24)),
        "a body under another key": _deal((1, 2, 3), pvss.encrypt_body(MESSAGE, LABEL, pvss.combine((2, pvss.G)))),
        "a body under the key of another label": _deal((1, 2, 3), pvss.encrypt_body(MESSAGE, fill(2), pvss.G)),
        "a body of 15 bytes": _deal((1, 2, 3), bytes(15)),
    }
    for fault, ciphertext in without_message.items():
        yield _make_decryption_case(
            f"A ciphertext with {fault} has no message",
            rules="H2.3",
            ciphertext=ciphertext,
            shares=_release(ciphertext, 0, 1, 3),
            has_message=False,
        )
    yield from _list_invalid_shares()


def _list_invalid_shares() -> Iterator[Case]:
    """Yield single shares with a false point, challenge or response."""

    def case(subject: str, *, share: bytes, index: int = 0, ciphertext: bytes = VALID) -> Case:
        return _make_decryption_case(
            f"{subject} is invalid",
            rules="H2.1",
            ciphertext=ciphertext,
            shares={index: share},
            are_valid=False,
            has_message=False,
        )

    # The same polynomial under another label gives the same points, so only the proofs differ.
    other_ciphertext = _deal((1, 2, 3))
    relabelled = pvss.deal((1, 2, 3), (7, 8, 9), b"", fill(2), RECIPIENTS)
    share = _release(relabelled, 0, label=fill(2))[0]
    yield case("A share that was proven under another label", share=share, ciphertext=other_ciphertext)

    secret_key = int.from_bytes(get_decryption_key(0))
    good = _release(VALID, 0)[0]
    point, challenge, response = good[:33], good[33:65], good[65:]
    yield case("Another point with a proof by the share's key", share=_prove(pvss.G, secret_key=secret_key))
    halved = pvss.combine((pow(2, -1, Q), VALID[32:65]))
    yield case("A point that another key decrypted and proved", share=_prove(halved, secret_key=2))
    yield case("A negated point", share=bytes([point[0] ^ 1]) + good[1:])
    yield case("The share of another index of the same key", share=_release(VALID, 2)[2], index=1)
    yield case("The share of another ciphertext", share=_release(other_ciphertext, 0)[0])
    yield case("A point that is not on the curve", share=OFF_CURVE + challenge + response)
    yield case("A challenge of zero", share=point + bytes(32) + response)
    yield case("A response of zero", share=point + challenge + bytes(32))
    yield case("A response of q", share=point + challenge + Q.to_bytes(32))
    without_nonce = int.from_bytes(challenge) * secret_key % Q
    yield case("A proof whose commitments are at infinity", share=point + challenge + without_nonce.to_bytes(32))
    yield case("A share of 96 bytes", share=good[:-1])
    yield case("A share of 98 bytes", share=good + b"\0")


def _run_allocation(given: Json) -> Json:
    keys = [from_hex(given["keys"][index % len(given["keys"])]) for index in range(len(given["powers"]))]
    validators = (
        Validator(f"v{index}", index.to_bytes(32), power, index, encryption_key=key)
        for index, (power, key) in enumerate(zip(given["powers"], keys, strict=True))
    )
    if (allocation := allocate_shares(Committee(0, tuple(validators), ZERO_DIGEST))) is None:
        return {"valid": False}
    counts = " ".join(str(allocation.holders.count(index)) for index in range(len(keys)))
    recipients = allocation.recipients
    return {"valid": True, "counts": counts, "threshold": recipients.threshold, "digest": to_hex(recipients.digest)}


def _list_allocation_cases() -> Iterator[Case]:
    keys = [to_hex(get_encryption_key(index)) for index in range(3)]

    def case(name: str, *, powers: list[int]) -> Case:
        return Case(name, "H3.2", {"powers": powers, "keys": keys})

    yield case("A single validator holds the only share", powers=[5])
    yield case("Three equal validators are all needed", powers=[1, 1, 1])
    yield case("Four equal validators have one share each", powers=[1, 1, 1, 1])
    yield case("The largest powers are rounded exactly", powers=[U32_MAX] * 3 + [U32_MAX - 1])
    yield case("The scale grows until the faulty validators hold less than half", powers=[4, 1, 1, 1])
    yield case("Validators with little power get no share", powers=[100, 90, 80, 1, 2, 3])
    yield case("A fraction of exactly two thirds is rounded up", powers=[2, 2, 4, 4])
    yield case("The bound counts part of a validator that is too large to be faulty", powers=[10, 10])
    yield case("128 equal validators have one share each", powers=[2] * 128)
    yield case("128 validators have skewed powers", powers=[1 + 99 // (1 + index) for index in range(128)])
    yield case("128 validators have two powers", powers=[2] * 100 + [9] * 28)
    unusable_keys = {"no key": b"", "a key off the curve": OFF_CURVE, "a short key": pvss.G[:32]}
    for subject, key in unusable_keys.items():
        given = {"powers": [100, 100, 100, 1], "keys": [*keys, to_hex(key)]}
        yield Case(f"A committee in which a validator has {subject} has no recipients", "H3.1", given, is_negative=True)


_RECIPIENTS = "`keys` has the public key of each share, `threshold` is t, and `label` has 32 bytes."
HANDLERS = [
    Handler(
        "pvss_encryption",
        f"""Encrypt a message and create all decryption shares, with the recommended derivations of H1 and H2.
        Input: {{keys, threshold, label, message, seed, secret_keys (one for each share)}}.
        {_RECIPIENTS}
        Output: {{ciphertext, shares}}.""",
        _run_encryption,
        _list_encryption_cases,
        choice=Choice.ENCRYPTION,
    ),
    Handler(
        "pvss_verification",
        f"""Verify a ciphertext (H1). Input: {{keys, threshold, label, ciphertext}}.
        {_RECIPIENTS}
        Output: {{valid}}.""",
        _run_verification,
        _list_verification_cases,
    ),
    Handler(
        "pvss_decryption",
        f"""Verify decryption shares of a valid ciphertext, and decrypt it (H2).
        Input: {{keys, threshold, label, ciphertext, shares: [{{index, share}}]}}.
        {_RECIPIENTS}
        Output: {{valid (one boolean for each share), message}}. The message is null if a share is invalid, if there
        are fewer than the threshold, or if the ciphertext has no message.""",
        _run_decryption,
        _list_decryption_cases,
    ),
    Handler(
        "share_allocation",
        """Allocate the shares of a committee (H3).
        Input: {powers, keys}. Validator i has the encryption key keys[i mod the number of keys].
        Output: {valid (whether the committee has recipients)}, and if so {counts (the number of shares of each
        validator, separated by spaces), threshold, digest (the recipients digest)}.""",
        _run_allocation,
        _list_allocation_cases,
    ),
]
