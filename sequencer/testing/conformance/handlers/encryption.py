"""The handlers for ciphertexts, decryption shares and their allocation (H1-H3)."""

from collections.abc import Callable

from sequencer.api.encoding import to_hex
from sequencer.protocol.committee import Committee, Validator
from sequencer.protocol.crypto import pvss
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.share_allocation import allocate_shares
from sequencer.testing.conformance.vectors import Json, from_hex


def _read_recipients(given: Json) -> pvss.Recipients:
    return pvss.Recipients(tuple(map(from_hex, given["keys"])), given["threshold"])


def _verify(given: Json, data: bytes) -> pvss.Ciphertext | None:
    return pvss.Ciphertext.verify(data, from_hex(given["label"]), _read_recipients(given))


def _run_encryption(given: Json) -> Json:
    message, label, seed = (from_hex(given[field]) for field in ("message", "label", "seed"))
    data = pvss.encrypt(message, label, _read_recipients(given), seed)
    ciphertext = _verify(given, data)
    assert ciphertext is not None
    shares = [ciphertext.create_share(index, from_hex(key)) for index, key in enumerate(given["secret_keys"])]
    return {"ciphertext": to_hex(data), "shares": list(map(to_hex, shares))}


def _run_verification(given: Json) -> Json:
    return {"valid": _verify(given, from_hex(given["ciphertext"])) is not None}


def _run_decryption(given: Json) -> Json:
    ciphertext = _verify(given, from_hex(given["ciphertext"]))
    assert ciphertext is not None
    shares = {share["index"]: from_hex(share["share"]) for share in given["shares"]}
    verdicts = [ciphertext.is_valid_share(index, share) for index, share in shares.items()]
    if all(verdicts) and len(shares) >= given["threshold"]:
        message = ciphertext.decrypt(shares)
    else:
        message = None
    return {"valid": verdicts, "message": None if message is None else to_hex(message)}


def _run_allocation(given: Json) -> Json:
    keys = list(map(from_hex, given["keys"]))
    validators = tuple(
        Validator(f"v{index}", index.to_bytes(32), power, index, encryption_key=keys[index % len(keys)])
        for index, power in enumerate(given["powers"])
    )
    if (allocation := allocate_shares(Committee(0, validators, ZERO_DIGEST))) is None:
        return {"valid": False}
    counts = " ".join(str(len(index)) for index in allocation.indices)
    recipients = allocation.recipients
    return {"valid": True, "counts": counts, "threshold": recipients.threshold, "digest": to_hex(recipients.digest)}


HANDLERS: dict[str, Callable[[Json], Json]] = {
    "pvss_encryption": _run_encryption,
    "pvss_verification": _run_verification,
    "pvss_decryption": _run_decryption,
    "share_allocation": _run_allocation,
}
