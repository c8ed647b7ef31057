"""The errors of `sequencer prove` that precede building the prover. The example validity runs the rest."""

import pytest
import trio

from sequencer.node.http.config import RpcConfig
from sequencer.node.rpc.server import serve_rpc
from sequencer.testing.devnet.network import DevnetConfig, generate_network
from tests.integration.cli.conftest import InstantNode, Shell


async def test_network_without_a_validity_rollup_is_refused(shell: Shell) -> None:
    result = await shell.run_json("prove", "--key", "alice")
    assert (result.status, result.result["error"]) == (2, "usage")


@pytest.mark.parametrize(("name", "error"), [("alpha", "usage"), ("vault", "unfunded")])
async def test_other_rollup_or_account_without_the_deposit_is_refused(
    shell: Shell, nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch, name: str, error: str
) -> None:
    node = InstantNode(generate_network(DevnetConfig(4, "alpha,vault:executors=1:security=validity", 5)))
    port = await nursery.start(serve_rpc, node, RpcConfig())
    monkeypatch.setenv("SEQUENCER_KEYRING", str(shell.directory / "keyring"))
    monkeypatch.setenv("SEQUENCER_PASSPHRASE", "secret")
    assert (await shell.run("account", "new", "poor")).status == 0
    result = await shell.run("prove", name, "--key", "poor", "--rpc", f"http://127.0.0.1:{port}", "--json")
    assert (result.status, result.result["error"]) == (2, error)
