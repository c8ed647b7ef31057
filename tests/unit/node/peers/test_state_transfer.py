"""The download of a rollup's state from another executor, and the latest EVM block that comes with it (A49c)."""

from unittest.mock import Mock

import pytest
from msgspec.structs import replace
from trio.testing import MockClock, wait_all_tasks_blocked

from sequencer.api.methods import RollupStateParams
from sequencer.api.mnemonic import derive_key
from sequencer.api.results.state import RollupStateResponse
from sequencer.node.peers.state_transfer import StateFetcher, StateServer, select_head
from sequencer.protocol.codec import encode
from sequencer.protocol.crypto.signatures import Ed25519Signer
from sequencer.protocol.ethereum.block import EvmBlock, Header, IncludedTransaction
from sequencer.protocol.ethereum.state import list_head_entries
from sequencer.protocol.ethereum.transaction import Transaction, sign_transaction
from sequencer.protocol.ethereum.trie import compute_list_root
from sequencer.protocol.host.events import RollupStateFetched
from sequencer.protocol.state.state_tree import StateTree, build_tree
from sequencer.sdk.connection.transport import Endpoint


def test_A49c_head_that_contradicts_the_state_is_skipped() -> None:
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


async def test_A49c_state_arrives_over_a_link_below_the_first_minimum_rate(
    monkeypatch: pytest.MonkeyPatch, mock_clock: MockClock
) -> None:
    state = StateTree().update({f"kv/{index}": bytes(1_000) for index in range(10_000)})
    server = StateServer(bytes(32), 1, Mock())
    stored: dict[object, bytes] = {}

    async def request(endpoint: Endpoint, method: object, params: RollupStateParams) -> RollupStateResponse:
        response = server.get(height=1, retained=state, heads=(), paths=params.paths, signer=Ed25519Signer(bytes(32)))
        assert response is not None
        mock_clock.jump(sum(map(len, response.nodes)) / 30_000)
        await wait_all_tasks_blocked()
        return response

    monkeypatch.setattr(Endpoint, "request", request)
    monkeypatch.setattr("sequencer.node.peers.state_transfer.RETRY_SECONDS", 0)
    storage = Mock(
        open=lambda rollup, root: state,
        open_partial=lambda rollup: Mock(read=stored.get),
        store_nodes=lambda effect: stored.update(effect.nodes),
    )
    fetcher = StateFetcher(Mock(peers=["http://executor"]), storage, lambda: 0, Mock())
    requirement = Mock(rollup=1, height=1, first_height=1, select=lambda offers, *rules: list(offers))
    assert await fetcher.fetch(requirement) == RollupStateFetched(state)
