"""The latest block that an executor downloads with the state of an EVM rollup (A49)."""

from __future__ import annotations

from msgspec.structs import replace

from sequencer.api.mnemonic import derive_key
from sequencer.node.executor.state_transfer import select_head
from sequencer.protocol.codec import encode
from sequencer.protocol.ethereum.block import EvmBlock, Header, IncludedTransaction
from sequencer.protocol.ethereum.state import list_head_entries
from sequencer.protocol.ethereum.transaction import Transaction, sign_transaction
from sequencer.protocol.ethereum.trie import compute_list_root
from sequencer.protocol.state.state_tree import build_tree


def test_A49_head_that_contradicts_the_state_is_skipped() -> None:
    signed = sign_transaction(Transaction(chain_id=901, gas=21_000, to=bytes(20)), derive_key(0))
    included = IncludedTransaction(signed.raw, signed.sender, bytes(32), True, 21_000, (), b"")
    receipts = EvmBlock(1, b"", (included,)).encode_receipts()
    header = Header(transactions_root=compute_list_root([signed.raw]), receipts_root=compute_list_root(receipts))
    head = EvmBlock(1, header.to_bytes(), (included,), True)
    state = build_tree(list_head_entries(header))
    forged = (
        replace(head, rollup=2),
        replace(head, encoded_header=header._replace(number=1).to_bytes()),
        replace(head, transactions=()),
        replace(head, transactions=(replace(included, is_success=False),)),
        replace(head, transactions=(replace(included, sender=bytes(20)),)),
    )
    assert select_head([b"", *map(encode, forged), encode(head)], 1, state) == head
