"""Transactions agree with eth-account, and no input makes decoding or the stateless checks raise (A29)."""

from contextlib import suppress
from random import Random
from typing import Any
from unittest.mock import patch

import pytest
from eth_account import Account
from hypothesis import given
from hypothesis import strategies as st
from msgspec import structs

from sequencer.protocol.ethereum import rlp
from sequencer.protocol.ethereum.authorization import Authorization
from sequencer.protocol.ethereum.transaction import (
    ACCESS_LIST,
    DYNAMIC_FEE,
    LEGACY,
    MAX_NONCE,
    SET_CODE,
    InvalidTransactionError,
    Transaction,
    decode_transaction,
    sign_transaction,
)
from sequencer.protocol.items.extensions.evm_bundle import (
    EvmBundle,
    EvmCondition,
    EvmConditionKind,
    check_evm_item,
    encode_evm_item,
)
from sequencer.protocol.items.outcome import Rejection
from tests.support.core.evm import (
    ALICE,
    BOB,
    CHAIN_A,
    CHAIN_B,
    KEYS,
    EvmHarness,
    authorize,
    encode_plain,
    make_evm_genesis,
    sign,
)

CURVE_ORDER = 2**256 - 0x14551231950B75FC4402DA1732FC9BEBF
ADDRESSES = st.binary(min_size=20, max_size=20)
WORDS = st.integers(0, 2**256 - 1)
KEY_LISTS = st.lists(st.binary(min_size=32, max_size=32), max_size=2).map(tuple)
VALID = Transaction(chain_id=CHAIN_A, sender=ALICE, gas=900_000, max_fee_per_gas=10**9, to=ALICE)


@st.composite
def transactions(draw: st.DrawFn) -> Transaction:
    kind = draw(st.sampled_from([LEGACY, ACCESS_LIST, DYNAMIC_FEE, SET_CODE]))
    max_fee = draw(st.integers(0, 2**96 - 1))
    unsigned = st.builds(Authorization, WORDS, ADDRESSES, st.integers(0, 2**64 - 1), authority=st.none())
    authorizations = st.lists(unsigned.map(lambda each: each.sign(KEYS[BOB])), min_size=1, max_size=2).map(tuple)
    chain_ids = st.integers(1, 2**64)
    return Transaction(
        type=kind,
        chain_id=draw(chain_ids | st.none() if kind == LEGACY else chain_ids),
        sender=ALICE,
        nonce=draw(st.integers(0, MAX_NONCE)),
        max_priority_fee_per_gas=draw(st.integers(0, max_fee)) if kind >= DYNAMIC_FEE else max_fee,
        max_fee_per_gas=max_fee,
        gas=draw(st.integers(200_000, 2**64 - 1)),
        to=draw(ADDRESSES if kind == SET_CODE else ADDRESSES | st.just(b"")),
        authorizations=draw(authorizations) if kind == SET_CODE else (),
        value=draw(WORDS),
        data=draw(st.binary(max_size=300)),
        access_list=() if kind == LEGACY else tuple(draw(st.lists(st.tuples(ADDRESSES, KEY_LISTS), max_size=2))),
    )


def sign_with_eth_account(transaction: Transaction) -> Any:
    fields: dict[str, Any] = {name: getattr(transaction, name) for name in ("nonce", "gas", "to", "value", "data")}
    if transaction.chain_id is not None:
        fields["chainId"] = transaction.chain_id
    if transaction.type >= DYNAMIC_FEE:
        fields["maxPriorityFeePerGas"] = transaction.max_priority_fee_per_gas
    fields["maxFeePerGas" if transaction.type >= DYNAMIC_FEE else "gasPrice"] = transaction.max_fee_per_gas
    if transaction.type != LEGACY:
        fields["type"] = transaction.type
        fields["accessList"] = [
            {"address": f"0x{address.hex()}", "storageKeys": [f"0x{key.hex()}" for key in keys]}
            for address, keys in transaction.access_list
        ]
    if transaction.authorizations:
        fields["authorizationList"] = [
            Account.sign_authorization({"chainId": chain_id, "address": address, "nonce": nonce}, KEYS[BOB])
            for chain_id, address, nonce, *_ in transaction.authorizations
        ]
    return Account.sign_transaction(fields, KEYS[ALICE])


@given(transactions())
def test_A29_signing_and_decoding_agree_with_eth_account(transaction: Transaction) -> None:
    expected = sign_with_eth_account(transaction)
    signed = sign(transaction)
    assert (signed.raw, signed.hash) == (expected.raw_transaction, expected.hash)
    assert f"0x{signed.sender.hex()}" == Account.recover_transaction(signed.raw).lower()
    assert decode_transaction(bytes(expected.raw_transaction)) == signed


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"type": 3}, "transaction type not supported"),
        ({"type": 4}, "EIP-7702 transaction with empty auth list"),
        ({"to": b"", **authorize(BOB, ALICE, 0)}, "EIP-7702 transaction cannot be used to create contract"),
        ({"data": b"\xff" * 100, "gas": 24_999}, "insufficient gas for floor data gas cost"),
        ({"max_fee_per_gas": 2**96}, "max fee per gas higher than"),
        ({"gas": 20_999}, "intrinsic gas too low"),
        ({"to": b"", "data": bytes(32), "gas": 53_129}, "intrinsic gas too low"),
        ({"max_priority_fee_per_gas": 10**9 + 1}, "max priority fee per gas higher than max fee per gas"),
        ({"nonce": MAX_NONCE + 1}, "nonce has max value"),
        ({"value": 2**256}, "rlp: value"),
        ({"to": bytes(19)}, "rlp: to"),
    ],
)
def test_A29_invalid_field_is_rejected_with_geths_message(fields: dict[str, Any], message: str) -> None:
    with pytest.raises(InvalidTransactionError, match=f"^{message}"):
        decode_transaction(sign_transaction(structs.replace(VALID, **fields), KEYS[ALICE]).raw)


def test_A29_signature_with_the_upper_s_is_rejected() -> None:
    signed = sign(VALID)
    fields = rlp.decode(signed.raw[1:])[:-3]
    with pytest.raises(InvalidTransactionError, match=r"^invalid sender"):
        decode_transaction(b"\2" + rlp.encode([*fields, 1 - signed.v, signed.r, CURVE_ORDER - signed.s]))


@given(st.sampled_from([b"", b"\1", b"\2", b"\4"]), st.binary(max_size=200))
def test_A29_arbitrary_bytes_are_an_invalid_transaction(prefix: bytes, data: bytes) -> None:
    with pytest.raises(InvalidTransactionError):
        decode_transaction(prefix + data)


def replace_field(raw: bytes, rng: Random) -> bytes:
    """Return well-formed RLP in which one field of a transaction has a boundary value or the wrong shape."""
    prefix = raw[:1] if raw[0] < 0x80 else b""
    fields: list[Any] = list(rlp.decode(raw[len(prefix) :]))
    values = [0, 1, 2, 27, 29, 35, 2**64 - 1, 2**64, CURVE_ORDER, 2**256 - 1, 2**256, b"\0", ALICE]
    fields[rng.randrange(len(fields))] = rng.choice([*values, [], [[]], [[ALICE, [[]]]], [[ALICE, b""]], [[[], []]]])
    return prefix + rlp.encode(fields)


def replace_bytes(data: bytes, rng: Random) -> bytes:
    start = rng.randrange(len(data))
    return data[:start] + rng.randbytes(rng.randrange(3)) + data[start + rng.randrange(3) :]


@given(transactions(), st.randoms(use_true_random=False))
def test_A29_changed_transaction_is_invalid_or_has_another_sender(transaction: Transaction, rng: Random) -> None:
    raw = sign(transaction).raw
    for changed in (replace_field(raw, rng), replace_bytes(raw, rng)):
        with suppress(InvalidTransactionError):
            assert (decode_transaction(changed).sender == ALICE) == (changed == raw)


def test_A29_mutated_items_are_checked_without_an_exception() -> None:
    harness = EvmHarness()
    rng = Random(0)
    conditions = [EvmCondition(CHAIN_A, EvmConditionKind.STORAGE, bytes(32))]
    legs = harness.bind(harness.make(CHAIN_A), harness.make(CHAIN_B, to=b""), valid_until=9, conditions=conditions)
    bundle = encode_evm_item(legs, 9, conditions)
    legacy = harness.make(type=LEGACY)
    assert isinstance(harness.check_item(bundle), EvmBundle)
    reasons = set()
    for _ in range(1_000):
        for item in (
            replace_bytes(bundle, rng),
            replace_bytes(encode_plain(legacy, conditions), rng),
            encode_evm_item([legs[0], replace_field(legs[1], rng)], 9, conditions),
            encode_evm_item([replace_field(sign(legacy).raw, rng)]),
        ):
            if isinstance(checked := harness.check_item(item), Rejection):
                reasons.add(checked.reason.name)
    assert {"MALFORMED", "BAD_BINDING", "WRONG_CHAIN", "OVERSIZE", "UNDERPRICED"} <= reasons


@pytest.mark.parametrize(("gas", "recoveries"), [(100_000, 2), (2**24 + 1, 0)])
def test_A29_authorities_are_recovered_only_if_the_item_passes_the_other_checks(gas: int, recoveries: int) -> None:
    authorizations = (Authorization(CHAIN_A, ALICE, 0).sign(KEYS[BOB]),) * 2
    item = encode_plain(structs.replace(VALID, type=SET_CODE, gas=gas, authorizations=authorizations))
    with patch.object(Authorization, "recover", autospec=True, side_effect=Authorization.recover) as recover:
        checked = check_evm_item(item, make_evm_genesis().item_rules)
    assert recover.call_count == recoveries
    assert isinstance(checked, Rejection) or checked.transactions[0].authorizations == authorizations
