"""Build encrypted bundles, and chains of blocks that carry their decryption shares."""

from collections.abc import Callable, Sequence
from dataclasses import replace
from fnmatch import fnmatchcase
from typing import Any, TypeAlias

from sequencer_spec import pvss
from sequencer_spec.encoding import decode, encode
from sequencer_spec.execution.decryption import Decryption
from sequencer_spec.generators.case import Json, from_hex, to_hex
from sequencer_spec.generators.samples import ALICE, fill, get_decryption_key, get_encryption_key
from sequencer_spec.types.bundle import Bundle, Leg, Operation
from sequencer_spec.types.committee import Committee
from sequencer_spec.types.encryption import ValidatorShares, allocate_shares, compute_label
from sequencer_spec.types.genesis import Genesis

ShareSource: TypeAlias = Callable[[Decryption], Sequence[ValidatorShares]]
"""Gives the shares for a block whose encrypted bundles have been admitted."""


def add_encryption_keys(genesis: Genesis) -> Genesis:
    """Return the genesis in which validator i has the key `get_encryption_key(i)`."""
    validators = [
        replace(validator, encryption_key=get_encryption_key(index))
        for index, validator in enumerate(genesis.validators)
    ]
    return replace(genesis, validators=tuple(validators))


def get_recipients(committee: Committee) -> pvss.Recipients:
    """Return the recipients of a committee that has them."""
    allocation = allocate_shares(committee)
    assert allocation is not None
    return allocation.recipients


def make_outer(genesis: Genesis, gas: int = 0, payer: bytes = ALICE, **changes: Any) -> Bundle:
    """Return an encrypted bundle whose only entry is addressed to nobody."""
    leg = Leg(0, payer, (), (Operation("decrypt", (gas,)),), None, (b"?",))
    return replace(
        Bundle(
            network_id=genesis.network_id,
            payer=payer,
            nonce_key=0,
            sequence=0,
            valid_from=1,
            valid_until=2**32 - 1,
            deps=(),
            legs=(leg,),
        ),
        **changes,
    )


def set_entries(outer: Bundle, *entries: bytes) -> Bundle:
    """Return the encrypted bundle with these ciphertexts."""
    return replace(outer, legs=(replace(outer.legs[0], entries=entries),))


def encrypt_message(message: bytes, outer: Bundle, *recipients: pvss.Recipients) -> Bundle:
    """Return the encrypted bundle with one ciphertext of a padded item for each of the recipients."""
    label = compute_label(outer)
    ciphertexts = [pvss.encrypt(message, label, recipient_set, fill(0x5E)) for recipient_set in recipients]
    return set_entries(outer, *ciphertexts)


def release_shares(decryption: Decryption, validators: Sequence[int] = (0, 1, 3)) -> list[ValidatorShares]:
    """Return the shares of these validators, or none if the block has no ciphertexts."""
    if not decryption.ciphertexts:
        return []
    return [decryption.release(validator, get_decryption_key(validator)) for validator in validators]


def record_shares(block: Json, source: ShareSource) -> ShareSource:
    """Return a source that also writes its shares into the input of a case."""

    def record(decryption: Decryption) -> Sequence[ValidatorShares]:
        shares = source(decryption)
        if shares:
            block["shares"] = [to_hex(encode(released)) for released in shares]
        return shares

    return record


def read_shares(block: Json) -> ShareSource:
    """Return the source of the shares in the input of a case."""
    return lambda _: [decode(from_hex(encoded), ValidatorShares) for encoded in block.get("shares", ())]


def check_outcomes(outcomes: Sequence[str], patterns: str) -> None:
    """Fail unless each outcome matches its glob pattern, so that a case cannot miss its point."""
    is_expected = len(outcomes) == len(patterns.split()) and all(
        map(fnmatchcase, outcomes, patterns.split(), strict=True)
    )
    assert is_expected, f"expected {patterns}, but got {' '.join(outcomes)}"
