"""RLP, tries and ABI data agree with the Ethereum Foundation's libraries."""

from typing import Any

import pytest
import rlp as reference_rlp
from eth_abi.abi import encode as encode_abi
from eth_hash.auto import keccak as reference_keccak
from hypothesis import given
from hypothesis import strategies as st
from trie.hexary import HexaryTrie

from sequencer.protocol.ethereum import rlp
from sequencer.protocol.ethereum.binding import compute_binding
from sequencer.protocol.ethereum.revert import MAX_REASON_BYTES, decode_revert_reason, describe_revert
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.protocol.ethereum.trie import compute_list_root, compute_trie_root

ADDRESSES = st.binary(min_size=20, max_size=20)
HASHES = st.binary(min_size=32, max_size=32)
U64 = st.integers(0, 2**64 - 1)
STRINGS = st.binary(max_size=3) | st.sampled_from([54, 55, 56, 255, 256, 65_536]).map(bytes)
VALUES = STRINGS | st.lists(STRINGS | st.lists(STRINGS | st.lists(STRINGS, max_size=3), max_size=3), max_size=4)
ERROR = bytes.fromhex("08c379a0")
PANIC = bytes.fromhex("4e487b71")


@given(VALUES, st.integers(0, 2**256))
def test_rlp_agrees_with_pyrlp(value: Any, number: int) -> None:
    assert rlp.encode(value) == reference_rlp.encode(value)
    assert rlp.decode(rlp.encode(value)) == value
    assert rlp.encode(number) == reference_rlp.encode(number)


@given(st.lists(st.sampled_from(b"\x00\x01\x38\x7f\x80\x81\x82\xb8\xb9\xbf\xc0\xc1\xc2\xc3\xf8\xff"), max_size=4))
def test_rlp_accepts_the_same_bytes_as_pyrlp(values: list[int]) -> None:
    data = bytes(values)
    try:
        expected = reference_rlp.decode(data)
    except reference_rlp.DecodingError:
        with pytest.raises(rlp.RlpError):
            rlp.decode(data)
    else:
        assert rlp.decode(data) == expected


@pytest.mark.parametrize("data", [b"\x81\x01", b"\xb8\x37" + bytes(55), b"\xb9\x00\x38" + bytes(56), b"\xc1\x81\x80"])
def test_rlp_that_is_not_canonical_or_overruns_its_list_is_rejected(data: bytes) -> None:
    with pytest.raises(rlp.RlpError):
        rlp.decode(data)


def test_deeply_nested_rlp_is_rejected_without_recursing() -> None:
    data = b"\xc0"
    for _ in range(15_000):
        data = rlp.join([data])
    with pytest.raises(rlp.RlpError):
        rlp.decode(data)


@pytest.mark.parametrize("count", [0, 1, 2, 16, 17, 128, 129, 300])
@pytest.mark.parametrize("size", [1, 40])
def test_list_root_agrees_with_py_trie(count: int, size: int) -> None:
    values = [bytes((index % 256,)) * size for index in range(count)]
    trie = HexaryTrie({})
    for index, value in enumerate(values):
        trie[reference_rlp.encode(index)] = value
    assert compute_list_root(values) == trie.root_hash


@given(
    st.dictionaries(st.lists(st.sampled_from(b"\0\1\x10"), min_size=3, max_size=3).map(bytes), st.binary(min_size=1))
)
def test_trie_root_with_shared_prefixes_agrees_with_py_trie(entries: dict[bytes, bytes]) -> None:
    trie = HexaryTrie({})
    for key, value in entries.items():
        trie[key] = value
    assert compute_trie_root(entries.items()) == trie.root_hash


LEGS = st.builds(
    Transaction,
    chain_id=U64,
    sender=ADDRESSES,
    nonce=U64,
    gas=U64,
    to=ADDRESSES | st.just(b""),
    value=st.integers(0, 2**256 - 1),
    data=st.binary(),
)


@given(HASHES, U64, HASHES, st.lists(LEGS, min_size=1, max_size=4))
def test_A30_binding_hashes_the_abi_encoding(network: bytes, until: int, extra: bytes, legs: list[Transaction]) -> None:
    rows = [
        (leg.chain_id, leg.sender, leg.nonce, leg.gas, leg.to, leg.value, reference_keccak(leg.data)) for leg in legs
    ]
    types = ["bytes32", "uint64", "bytes32", "(uint256,address,uint64,uint64,bytes,uint256,bytes32)[]"]
    expected = reference_keccak(encode_abi(types, [network, until, extra, rows]))
    assert compute_binding(network, until, extra, legs) == expected


@given(st.text(max_size=MAX_REASON_BYTES // 4))
def test_revert_reason_is_decoded(reason: str) -> None:
    assert decode_revert_reason(ERROR + encode_abi(["string"], [reason])) == reason


def test_panic_is_named_and_a_custom_error_is_not() -> None:
    assert decode_revert_reason(PANIC + encode_abi(["uint256"], [0x12])) == "division or modulo by zero"
    assert decode_revert_reason(b"abcd" + encode_abi(["string"], ["text"])) is None


@given(st.sampled_from([ERROR, PANIC]), st.lists(st.sampled_from([0, 32, 64, 2**256 - 1]), max_size=3), st.binary())
def test_malformed_revert_data_gives_a_short_valid_text(selector: bytes, words: list[int], rest: bytes) -> None:
    data = selector + b"".join(word.to_bytes(32) for word in words) + rest * 100
    assert len(describe_revert(data).encode()) < 4 * MAX_REASON_BYTES
