"""The supplies of a genesis are summed once, without a look at any other genesis."""

from unittest.mock import patch

from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.items import assets
from tests.support.core.executors import GENESIS


def test_each_copy_of_a_genesis_keeps_its_own_sums():
    copies = [Genesis.from_bytes(GENESIS.to_bytes()) for _ in range(5)]
    with patch.object(assets, "sum_assets", wraps=assets.sum_assets) as sum_assets:
        sums = [assets.sum_genesis_assets(copy) for copy in copies * 3]
    assert sum_assets.call_count == len(copies)
    assert all(each == sums[0] for each in sums)
