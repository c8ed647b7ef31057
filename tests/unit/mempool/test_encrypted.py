"""Encrypted Ethereum transactions in the mempool (O11)."""

from __future__ import annotations

from sequencer.execution.engine.commitments import matches_commitment
from sequencer.mempool.mempool import Mempool
from sequencer.mempool.tables import DropReason
from sequencer.replica.pipeline import map_consumed_sequences
from sequencer.types.bundle import BundleHeader
from sequencer.types.encrypted_bundle import compute_plaintext_marker, make_encrypted_bundle
from sequencer.types.evm_bundle import PLAINTEXT_MARKER_ADDRESS
from sequencer.types.item import CheckedItem, ClientItem, check_plaintext
from sequencer.types.primitives import Digest, Instant
from tests.support import evm
from tests.support.committee import at
from tests.support.encryption import SEED, DecryptingHarness, add_encryption_keys
from tests.support.execution import ALICE, verify_token


class Node(DecryptingHarness):
    """The only lane of a committee of four."""

    def __init__(self) -> None:
        super().__init__(add_encryption_keys(evm.make_evm_genesis()))
        self.lane: list[Digest] = []
        self.mempool = Mempool(self.genesis.parameters, 4, 0, self.engine, self._add_to_lane, False)

    def _add_to_lane(self, item_id: Digest, item: bytes, now: Instant) -> bool:
        self.lane.append(item_id)
        return True

    def encrypt_transfer(self, sequence: int, gas: int) -> tuple[ClientItem, ClientItem]:
        """Return a checked encrypted bundle and its plaintext."""
        header = BundleHeader(self.genesis.chain_id, ALICE, 0, sequence, 0, 2**40)
        access_list = ((PLAINTEXT_MARKER_ADDRESS, (compute_plaintext_marker(header),)),)
        item = evm.encode_plain(self.make(value=1, access_list=access_list))
        bundle = make_encrypted_bundle(item, header, [self.recipients], SEED, gas)
        outer, inner = self.check(bundle)[1], check_plaintext(item, bundle, self.genesis.item_rules, verify_token)
        assert isinstance(outer, ClientItem)
        assert isinstance(inner, ClientItem)
        return outer, inner

    def add(self, *items: CheckedItem) -> None:
        self.mempool.restore(items, at(0), is_batched=False)


def test_O11_declared_gas_counts_in_full_towards_the_share_of_the_budget() -> None:
    node = Node()
    gas = node.engine.available_gas // 8 + 1
    node.add(*(node.encrypt_transfer(sequence, gas)[0] for sequence in range(5)))
    assert (node.mempool.size, len(node.lane)) == (5, 2)


def test_O11_decrypted_transaction_replaces_a_pending_one_with_its_nonce() -> None:
    node = Node()
    rival = node.check_item(evm.encode_plain(node.make(value=2, nonce=0)))
    assert isinstance(rival, ClientItem)
    outer, inner = node.encrypt_transfer(0, 200_000)
    assert inner.nonces == rival.nonces
    node.add(rival, outer)
    block = node.execute_items([(outer.item_bytes, outer)])
    assert matches_commitment(block)
    consumers = map_consumed_sequences([inner, outer], block)
    node.mempool.on_executed([key for key, _ in consumers], [outer.id], 1, at(0), consumers)
    dropped = node.mempool.dropped.get(rival.id)
    assert dropped is not None
    assert (dropped.reason, dropped.replaced_by, node.mempool.size) == (DropReason.REPLACED, inner.id, 0)
