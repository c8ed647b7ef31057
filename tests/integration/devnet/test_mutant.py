"""A devnet whose nodes have a deliberate bug."""

import json
from pathlib import Path

import pytest

from sequencer.testing import Devnet
from tests.support.devnet import run_cli

pytestmark = pytest.mark.release


def test_mutant_keeps_half_of_an_aborted_bundle(tmp_path: Path) -> None:
    write = {"name": "set", "arguments": ["kv/half", "1"]}
    overdraft = {"name": "transfer", "arguments": ["gold", "bob", str(2**62)]}
    legs = [
        {"rollup": "alpha", "signer": "alice", "operations": [write]},
        {"rollup": "beta", "signer": "alice", "operations": [overdraft]},
    ]
    draft = tmp_path / "draft.json"
    draft.write_text(json.dumps({"payer": "alice", "legs": legs}))
    with Devnet(1, "alpha,beta", options=["--mutant", "abort_skips_a_rollup"], time="virtual", seed=1) as devnet:
        result = run_cli(devnet, "bundle", "send", str(draft), "--json")
        assert json.loads(result.stdout)["status"] == "aborted"
        assert devnet.call("val0", "seq_getState", rollup="alpha", key="kv/half")["value"] == "1"
