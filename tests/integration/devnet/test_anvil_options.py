"""A devnet with its own mnemonic, a port for each chain, an external rollup and an L1."""

import json
from collections.abc import Iterator
from urllib.parse import urlsplit

import httpx
import psutil
import pytest
from websockets.exceptions import InvalidStatus
from websockets.sync.client import connect

from sequencer.api.mnemonic import derive_accounts
from sequencer.testing.devnet.api import Devnet
from sequencer.testing.rpc import call, call_batch, send
from tests.support.devnet import COMMAND_TIMEOUT_SECONDS as SECONDS
from tests.support.tools import TOOL_PATH, needs_foundry

pytestmark = [pytest.mark.release, needs_foundry]
MNEMONIC = "abandon " * 11 + "about"
CHAIN_ID = json.dumps({"jsonrpc": "2.0", "id": 1, "method": "eth_chainId"})
ALLOWED = "https://ide.example"
FOREIGN = "https://evil.example"


@pytest.fixture(scope="module")
def network() -> Iterator[Devnet]:
    options = ("--l1", "anvil", "--allow-origin", ALLOWED)
    rollups = "a:evm,b:evm:executors=1"
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PATH", TOOL_PATH)
        with Devnet(
            1, rollups, options=options, profile="development", mnemonic=MNEMONIC, accounts=12, balance=7, evm_port=0
        ) as devnet:
            yield devnet


def list_chains(network: Devnet) -> dict[str, str]:
    """Return the chain id at the URL of each rollup and of the L1."""
    chains = [*network.ready["rollups"], network.ready["l1"]]
    return {each.get("eth_rpc") or each["rpc"]: hex(each["chain_id"]) for each in chains}


def ask_websocket(url: str, origin: str) -> str:
    with connect(url.replace("http", "ws"), additional_headers={"origin": origin}, proxy=None) as socket:
        socket.send(CHAIN_ID)
        return str(json.loads(socket.recv(SECONDS))["result"])


def test_accounts_are_funded_on_every_chain_and_stay_unlocked_after_a_restart(network: Devnet) -> None:
    addresses = [each["address"] for each in network.ready["ethereum"]["accounts"]]
    embedded, _, l1 = chains = list_chains(network)
    for url in chains:
        assert [call(url, "eth_getBalance", each, "latest") for each in addresses] == [hex(7 * 10**18)] * 12
        assert {call(url, "eth_getBalance", "0x" + each.hex(), "latest") for each in derive_accounts()} == {hex(10**22)}
    (sent,) = call_batch(embedded, "eth_sendTransaction", [[{"from": addresses[-1], "to": addresses[0]}]], SECONDS)
    assert call(embedded, "eth_getTransactionReceipt", sent["result"])["status"] == "0x1"
    network.restart("val0")
    assert call(embedded, "eth_accounts") == addresses
    assert sorted(call(l1, "eth_accounts")) == sorted(addresses)
    assert call(l1, "eth_sendTransaction", {"from": addresses[-1], "to": addresses[0]})


def test_no_other_user_can_read_the_mnemonic_or_a_key(network: Devnet) -> None:
    commands = [" ".join(child.cmdline()) for child in psutil.Process().children(recursive=True)]
    assert any("--slots-in-an-epoch" in command for command in commands)
    assert not any("abandon" in command for command in commands)
    secrets = (MNEMONIC, network.ready["ethereum"]["accounts"][0]["private_key"][2:], "PRIVATE KEY")
    files = [path for path in network.directory.rglob("*") if path.is_file()]
    modes = {
        path: path.stat().st_mode & 0o777
        for path in files
        if any(text.encode() in path.read_bytes() for text in secrets)
    }
    assert {"ready.json", "devnet.json", "config.toml"} <= {path.name for path in modes}
    assert modes == dict.fromkeys(modes, 0o600)


@pytest.mark.parametrize("origin", [ALLOWED, "http://localhost:5173"])
def test_each_chain_answers_an_allowed_page_at_the_root_of_its_port(network: Devnet, origin: str) -> None:
    headers = {"origin": origin, "content-type": "application/json", "access-control-request-method": "POST"}
    with httpx.Client(verify=False, headers=headers, trust_env=False, timeout=SECONDS) as http:
        for url, chain_id in list_chains(network).items():
            assert not urlsplit(url).path
            preflight = http.options(url)
            response = http.post(url, content=CHAIN_ID)
            assert {each.headers["access-control-allow-origin"] for each in (preflight, response)} == {origin}
            assert response.json()["result"] == ask_websocket(url, origin) == chain_id


def test_every_port_refuses_a_foreign_origin_or_host(network: Devnet) -> None:
    others = network.ready["control"], network.ready["l1"]["provider"], *map(network.get_url, network.nodes)
    for url in (*list_chains(network), *others):
        for headers in ({"origin": FOREIGN}, {"origin": "null"}, {"host": "evil.example"}):
            assert send(url, CHAIN_ID, SECONDS, headers)[0] == 403
        with pytest.raises(InvalidStatus, match="403"):
            ask_websocket(url, FOREIGN)
