"""Encrypted Ethereum transactions in the mempool (O11)."""

from typing import Any

import pytest

from sequencer.execution.engine.commitments import matches_commitment
from sequencer.ordering.mempool.queues import TransactionQueues
from sequencer.ordering.mempool.tables import DropReason
from sequencer.protocol.items.bundle import BundleHeader
from sequencer.protocol.items.client_item import ClientItem
from sequencer.protocol.items.extensions.encrypted_bundle import compute_payer_marker, make_encrypted_bundle
from sequencer.protocol.items.extensions.evm_bundle import PAYER_MARKER_ADDRESS
from sequencer.protocol.items.item import CheckedItem
from sequencer.protocol.items.plaintext_checks import check_plaintext
from sequencer.protocol.primitives import Digest, Instant
from sequencer.replica.pipeline import map_consumed_sequences
from tests.support.core import evm
from tests.support.core.committee import at
from tests.support.core.encryption import SEED, DecryptingHarness, add_encryption_keys
from tests.support.core.evm import MAX_ITEM_GAS
from tests.support.core.execution import ALICE, BOB, CAROL, verify_token
from tests.support.core.mempool import CheckedMempool


class Node(DecryptingHarness):
    """The only lane of a committee of four."""

    def __init__(self) -> None:
        super().__init__(add_encryption_keys(evm.make_evm_genesis()))
        self.lane: list[Digest] = []
        self.mempool = CheckedMempool(self.genesis.parameters, 4, 0, self.engine.admission, self._add_to_lane, False)

    def _add_to_lane(self, item_id: Digest, item: bytes, now: Instant) -> bool:
        self.lane.append(item_id)
        return True

    def encrypt_transfer(self, sequence: int, gas: int) -> tuple[ClientItem, ClientItem]:
        """Return a checked encrypted bundle and its plaintext."""
        header = BundleHeader(self.genesis.network_id, ALICE, 0, sequence, 0, 2**40)
        access_list = ((PAYER_MARKER_ADDRESS, (compute_payer_marker(header),)),)
        item = evm.encode_plain(self.make(value=1, access_list=access_list))
        bundle = make_encrypted_bundle(item, header, [self.recipients], SEED, gas)
        outer = self.check(bundle)[1]
        inner = check_plaintext(item, bundle, self.genesis.item_rules, verify_token)
        assert isinstance(outer, ClientItem)
        assert isinstance(inner, ClientItem)
        return outer, inner

    def encrypt_junk(self, nonce_key: int, gas: int) -> ClientItem:
        """Return a checked encrypted bundle that declares gas and has no plaintext that could spend any."""
        header = BundleHeader(
            self.genesis.network_id, (ALICE, BOB, CAROL)[nonce_key // 16], nonce_key % 16, 0, 0, 2**40
        )
        checked = self.check(make_encrypted_bundle(b"", header, [self.recipients], SEED, gas))[1]
        assert isinstance(checked, ClientItem)
        return checked

    def make_plain(self, **fields: Any) -> ClientItem:
        checked = self.check_item(evm.encode_plain(self.make(value=1, **fields)))
        assert isinstance(checked, ClientItem)
        return checked

    def execute_lane(self) -> list[Digest]:
        """Execute the items in the lane as one block, and return their ids."""
        ids = self.lane
        self.lane = []
        items = [item for item in map(self.mempool.get, ids) if item is not None]
        consumers = map_consumed_sequences(items, self.execute_items([(item.item_bytes, item) for item in items]))
        self.mempool.on_executed([key for key, _ in consumers], ids, self.engine.state.height, at(0), consumers)
        return ids

    def add(self, *items: CheckedItem) -> None:
        self.mempool.restore(items, at(0), is_batched=False)


def test_O11_declared_gas_counts_in_full_towards_the_share_of_the_budget() -> None:
    node = Node()
    gas = node.engine.state.meters.get_available_gas(0) // 8 + 1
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


def test_O11_declared_gas_of_encrypted_bundles_does_not_hold_up_plain_transactions() -> None:
    node = Node()
    node.add(*(node.encrypt_junk(nonce_key, MAX_ITEM_GAS) for nonce_key in range(20)))
    plain = [node.make_plain(gas=node.engine.state.meters.get_available_gas(0) // 4) for _ in range(3)]
    node.add(*plain)
    assert {each.id for each in plain} <= set(node.execute_lane())


def test_O11_plain_transactions_do_not_hold_up_encrypted_ones() -> None:
    node = Node()
    node.add(*(node.make_plain(gas=MAX_ITEM_GAS) for _ in range(3)))
    node.add(
        *(node.encrypt_junk(nonce_key, node.engine.state.meters.get_available_gas(0) // 8) for nonce_key in range(3))
    )
    assert [len(node.execute_lane()) for _ in range(3)] == [5, 1, 0]


def test_O11_block_does_not_revisit_every_waiting_nonce_key(monkeypatch: pytest.MonkeyPatch) -> None:
    """Bundles that wait for both gas and decryption capacity must not change lists after every block."""
    node = Node()
    visits = []
    unpark = TransactionQueues.unpark
    node.add(*(node.encrypt_junk(nonce_key, 4_000_000) for nonce_key in range(32)))
    node.add(*(node.encrypt_junk(nonce_key, 0) for nonce_key in range(32, 47)))

    def count(*arguments: Any) -> Any:
        visits.append(arguments)
        return unpark(*arguments)

    monkeypatch.setattr(TransactionQueues, "unpark", count)
    assert len(node.lane) == 16
    del node.lane[1:]
    node.execute_lane()
    assert (len(node.lane), len(visits)) == (1, 1)
    node.mempool.pacers.decryption.rebind(4, 60)  # The next block frees the gas, but leaves no place.
    node.execute_lane()
    assert (len(node.lane), len(visits)) == (0, 1)
