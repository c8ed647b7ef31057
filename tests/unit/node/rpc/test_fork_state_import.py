"""`anvil_loadState` on a forked rollup, whose accounts must first be loaded from the upstream."""

import json
from contextlib import closing, nullcontext
from pathlib import Path
from unittest.mock import AsyncMock, Mock

from sequencer.api.ethereum_controls import LoadParams
from sequencer.node.extensions.development.cache import UpstreamCache, create_cache
from sequencer.node.extensions.development.loader import RemoteUpstream
from sequencer.node.rpc.eth.development.controls import Controls
from sequencer.protocol.ethereum.pin import Pin
from sequencer.protocol.ethereum.state import EvmAccount
from sequencer.protocol.state.state_tree import build_tree
from sequencer.vm.extensions.ethereum.upstream import ForkedJournal


async def test_dump_of_cold_accounts_is_merged_in_one_attempt(tmp_path: Path) -> None:
    """A miss would start the request again, and parsing the dump once for each account takes quadratic time."""
    accounts = {f"0x{n:040x}": {"nonce": n, "balance": "0x1", "code": "0x"} for n in (100, 300)}
    provider = Mock(fetch=AsyncMock(side_effect=lambda pin, key: {key: EvmAccount(200, 0).to_bytes()}))
    miner = Mock(take_turn=nullcontext, apply=AsyncMock())
    create_cache(tmp_path, pin := Pin(1, 1, bytes(32), 1))
    with closing(UpstreamCache(tmp_path, pin)) as cache:
        chain = Mock(upstream=RemoteUpstream(Mock(state=()), pin, cache, provider))
        chain.add_upstream.return_value = ForkedJournal(build_tree({}), chain.upstream)
        await Controls(miner).load_state(chain, LoadParams(json.dumps({"accounts": accounts})))
    assert [edit.nonce for edit in miner.apply.call_args.args[0].edits] == [200, 300]
