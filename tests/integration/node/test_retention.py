"""A node prunes according to its own settings, and its errors say so."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
import trio

from sequencer.cli.main import main
from sequencer.node.home.home import change_setting
from tests.support.node_cluster import NodeCluster


async def test_L7_queries_for_pruned_data_report_the_oldest_height(
    tmp_path: Path, nursery: trio.Nursery, capsys: pytest.CaptureFixture[str]
) -> None:
    cluster = NodeCluster(tmp_path, nursery, ("val0",))
    await cluster.start()
    item_id = "0x" + (await cluster.transfer("val0", 1)).bundle_id.hex()
    await cluster.kill()  # With this retention from the start, the receipt could be pruned before it is fetched.
    change_setting(cluster.get_home("val0"), "storage.retain_heights", "4")
    await cluster.start()
    node = cluster.nodes["val0"]
    async with node.client as client:
        with trio.fail_after(60):
            while (await client.call("seq_getBundleReceipt", {"id": item_id}))["status"] != "unknown":
                await trio.lowlevel.checkpoint()
    assert node.addresses is not None
    out = ("--out", str(tmp_path / "proof"))
    for command in (
        ("proof", "receipt", item_id, *out),
        ("bundle", "trace", item_id),
        ("proof", "get", "outcome", "--id", item_id, *out),
        ("proof", "get", "inclusion", "--id", item_id, *out),
        ("proof", "get", "list", "--rollup", "alpha", "--height", "1", *out),
    ):
        assert await trio.to_thread.run_sync(main, [*command, "--rpc", node.addresses.rpc]) == 2
        assert re.search(r"pruned.*oldest height.* \d+", capsys.readouterr().err)
