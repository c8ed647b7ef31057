"""A node takes and serves as much as the documents say."""

import json
from pathlib import Path

import pytest

from sequencer.node.http.limits import RpcLimits
from sequencer.sdk import SyncClient
from sequencer.testing import Devnet
from sequencer.testing.devnet.profile import DEVELOPMENT_LIMITS
from sequencer.testing.rpc import call_batch

VIEM_BATCH_CALLS = 1_000


def test_public_node_serves_a_genesis_above_its_response_limit(tmp_path: Path) -> None:
    entries = {f"kv/{number}": "0x" + "ab" * 1_000 for number in range(RpcLimits().max_response_bytes // 1_000)}
    (tmp_path / "state.json").write_text(json.dumps(entries))
    options = ["--genesis-state", f"alpha={tmp_path / 'state.json'}"]
    with (
        Devnet(1, "alpha", options=options, time="virtual", seed=1, strict=False) as devnet,
        SyncClient(devnet.get_url("val0")) as client,
    ):
        assert client.fetch_genesis().to_bytes() == Path(devnet.ready["genesis"]).read_bytes()


@pytest.mark.parametrize(
    ("profile", "size"), [("development", DEVELOPMENT_LIMITS.max_batch_calls), ("public", VIEM_BATCH_CALLS)]
)
def test_node_takes_its_largest_batch(profile, size: int) -> None:
    with Devnet(1, "alpha", profile=profile, time="virtual", seed=1, strict=False) as devnet:
        responses = call_batch(devnet.get_url("val0"), "seq_getAccount", [{"address": "0x" + "77" * 32}] * size, 300)
    assert sum("result" in response for response in responses) == size
