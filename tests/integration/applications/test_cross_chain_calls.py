"""`sequencer example flashswap` and the example page for wallets, on a devnet with EVM chains."""

import shutil
from typing import Any

import httpx
import pytest

from sequencer.api.contracts import load_contract
from sequencer.api.encoding import to_hex
from sequencer.api.mnemonic import derive_key
from sequencer.protocol.ethereum.transaction import get_address
from sequencer.sdk.abi import encode_call
from sequencer.sdk.evm import SyncEvmClient
from sequencer.testing import Devnet
from tests.support.browser_wallet import PROVIDER
from tests.support.devnet import COMMAND_TIMEOUT_SECONDS, DevnetProcess, run_json
from tests.support.repository import ROOT
from tests.support.tools import needs_chromium

pytestmark = pytest.mark.release

TIMEOUT_MS = 1_000 * COMMAND_TIMEOUT_SECONDS


def test_flash_swap_earns_a_profit_without_capital_and_passes_its_own_checks(virtual_devnet: Devnet) -> None:
    result = run_json(virtual_devnet, "example", "flashswap")
    assert result["passed"]
    assert int(result["profit"]) // 10**18 == 1_046


@needs_chromium
def test_page_with_only_a_provider_sends_one_transaction_and_shows_both_chains(devnet: DevnetProcess) -> None:
    from playwright.sync_api import expect, sync_playwright

    key = derive_key(5)
    url = devnet.ready["rpc"]
    methods = list[str]()
    owner = get_address(key)
    arguments = encode_call("(string,string,address,uint256,uint256[])", "Wallet", "WLT", owner, 1_000, [901, 902])
    initcode = load_contract("BridgedToken").bytecode + arguments

    def ask_wallet(request: dict[str, Any]) -> Any:
        """Act as a wallet that knows only the first chain. The devnet signs for its unlocked account."""
        methods.append(request["method"])
        if request["method"] == "eth_requestAccounts":
            return {"result": [to_hex(owner)]}
        body = {"jsonrpc": "2.0", "id": 1, **request}
        return httpx.post(f"{url}/evm/evm-a", json=body, timeout=COMMAND_TIMEOUT_SECONDS, trust_env=False).json()

    with SyncEvmClient(url) as client:
        token, _ = [client.deploy(chain_id, initcode, key=key, salt=bytes(32)) for chain_id in (901, 902)]
        with sync_playwright() as playwright:
            page = playwright.chromium.launch(executable_path=shutil.which("chromium")).new_page(offline=True)
            page.set_default_timeout(TIMEOUT_MS)
            page.expose_function("askWallet", ask_wallet)
            page.add_init_script(PROVIDER)
            page.goto((ROOT / "docs/examples/wallet/transfer.html").as_uri())
            page.get_by_label("Token", exact=True).fill(to_hex(token))
            page.get_by_label("Amount").fill("70")
            page.get_by_role("button").click()
            expect(page.get_by_role("status")).to_contain_text("succeeded", timeout=TIMEOUT_MS)
            assert page.locator("tbody td").all_inner_texts() == ["901", "1000", "930", "902", "0", "70"]
        assert client.read(902, token, "balanceOf(address)(uint256)", owner) == 70
    assert methods.count("eth_sendTransaction") == 1
    assert all(method.startswith("eth_") for method in methods)
