"""Build encrypted bundles, and chains of blocks that carry their decryption shares."""

from __future__ import annotations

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
    validators = [replace(each, encryption_key=get_encryption_key(i)) for i, each in enumerate(genesis.validators)]
    return replace(genesis, validators=tuple(validators))


def get_recipients(committee: Committee) -> pvss.Recipients:
    """Return the recipients of a committee that has them."""
    allocation = allocate_shares(committee)
    assert allocation is not None
    return allocation.recipients


def make_outer(genesis: Genesis, gas: int = 0, payer: bytes = ALICE, **changes: Any) -> Bundle:
    """Return an encrypted bundle whose only entry is addressed to nobody."""
    leg = Leg(0, payer, (), (Operation("decrypt", (gas,)),), None, (b"?",))
    return replace(Bundle(genesis.network_id, payer, 0, 0, 1, 2**32 - 1, 0, (), (leg,)), **changes)


def set_entries(outer: Bundle, *entries: bytes) -> Bundle:
    """Return the encrypted bundle with these ciphertexts."""
    return replace(outer, legs=(replace(outer.legs[0], entries=entries),))


def encrypt_message(message: bytes, outer: Bundle, *recipients: pvss.Recipients) -> Bundle:
    """Return the encrypted bundle with one ciphertext of a padded item for each of the recipients."""
    return set_entries(outer, *(pvss.encrypt(message, compute_label(outer), each, fill(0x5E)) for each in recipients))


def release_shares(decryption: Decryption, validators: Sequence[int] = (0, 1, 3)) -> list[ValidatorShares]:
    """Return the shares of these validators, or none if the block has no ciphertexts."""
    return [decryption.release(each, get_decryption_key(each)) for each in validators if decryption.ciphertexts]


def record_shares(block: Json, source: ShareSource) -> ShareSource:
    """Return a source that also writes its shares into the input of a case."""

    def record(decryption: Decryption) -> Sequence[ValidatorShares]:
        if shares := source(decryption):
            block["shares"] = [to_hex(encode(each)) for each in shares]
        return shares

    return record


def read_shares(block: Json) -> ShareSource:
    """Return the source of the shares in the input of a case."""
    return lambda _: [decode(from_hex(each), ValidatorShares) for each in block.get("shares", ())]


def check_outcomes(outcomes: Sequence[str], patterns: str) -> None:
    """Fail unless each outcome matches its glob pattern, so that a case cannot miss its point."""
    is_expected = len(outcomes) == len(patterns.split()) and all(map(fnmatchcase, outcomes, patterns.split()))
    assert is_expected, f"expected {patterns}, but got {' '.join(outcomes)}"
