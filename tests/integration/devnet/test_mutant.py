"""A devnet whose nodes have a deliberate bug."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.support.devnet import start_devnet

pytestmark = pytest.mark.slow


def test_mutant_keeps_half_of_an_aborted_bundle(tmp_path: Path) -> None:
    write = {"name": "set", "arguments": ["kv/half", "1"]}
    overdraft = {"name": "transfer", "arguments": ["gold", "bob", str(2**62)]}
    legs = [
        {"rollup": "alpha", "signer": "alice", "operations": [write]},
        {"rollup": "beta", "signer": "alice", "operations": [overdraft]},
    ]
    draft = tmp_path / "draft.json"
    draft.write_text(json.dumps({"payer": "alice", "legs": legs}))
    options = ("--validators", "1", "--rollups", "alpha,beta", "--mutant", "abort_skips_a_rollup")
    with start_devnet(tmp_path, *options) as devnet:
        result = devnet.run("bundle", "send", str(draft), "--json")
        assert json.loads(result.stdout)["status"] == "aborted"
        url = devnet.ready["validators"][0]["rpc"]
        assert devnet.call(url, "seq_getState", rollup="alpha", key="kv/half")["value"] == "1"
