"""The README's swap sells once, whatever a stranger does."""

import json
from pathlib import Path

from sequencer.testing import Devnet
from tests.support.devnet import run_cli
from tests.support.repository import ROOT


def test_stranger_cannot_make_the_swap_of_the_readme_commit_again(tmp_path: Path) -> None:
    def send(path: Path) -> str:
        result = json.loads(run_cli(devnet, "bundle", "send", str(path), "--json").stdout)
        return str(result.get("reason") or result["status"])

    def delete(key: str) -> str:
        leg = {"rollup": "gamma", "signer": "carol", "operations": [{"name": "delete", "arguments": [key]}]}
        (tmp_path / "delete.json").write_text(json.dumps({"payer": "carol", "legs": [leg]}))
        return send(tmp_path / "delete.json")

    swap = ROOT / "docs/examples/bundles/swap.json"
    with Devnet(1, "alpha,gamma:transfer:executors=1", time="virtual", seed=1) as devnet:
        bob = json.loads(run_cli(devnet, "account", "balance", "bob", "--json").stdout)["address"]
        assert send(swap) == "committed"
        assert delete(f"nonce/{bob.removeprefix('0x').lower()}").startswith("NO:gamma:BAD_KEY")
        assert send(swap) == "NO:gamma:WRONG_NONCE@legs[1].conditions[0]"
