"""Follow docs/guides/wallets.md: use the example's page in a browser, and run the guide's programs."""

import json
import secrets
import shutil
from pathlib import Path
from typing import Any

import pytest
from eth_account import Account
from web3 import HTTPProvider, Web3

from sequencer.api.encoding import to_hex
from sequencer.sdk.abi import encode_call
from sequencer.sdk.evm import SyncEvmClient, WalletBundles, WalletCall, derive_key, get_address, load_contract
from tests.support.browser_wallet import PROVIDER
from tests.support.geth import needs_geth
from tests.support.guides import read_blocks
from tests.support.terminal import WAIT_SECONDS, Terminal
from tests.support.tools import NODE_MODULES, needs_chromium, needs_node
from tests.support.typescript import compile_package, run_node

pytestmark = needs_node

BEFORE_GUIDE = """
import { createWalletClient, http, publicActions } from "viem";
const { CONTRACT, TOKEN, BOB, OWNER_KEY, RELAYER, RELAYER_KEY, EAST, FROM_PYTHON, FIRST_ATTEMPT } = process.env;
const wallet = createWalletClient({ account: privateKeyToAccount(OWNER_KEY), transport: http(EAST) });
const options = { relayer: RELAYER };
"""
AFTER_GUIDE = """
const { waitForTransactionReceipt } = wallet.extend(publicActions);
const relay = (signed) => bundles.relay(signed, privateKeyToAccount(RELAYER_KEY));
console.log(account.toLowerCase(), await bundles.getStatus(signed.bundle));
console.log((await relay(JSON.parse(FROM_PYTHON))).status);
const unwanted = await bundles.sign(wallet, [{ rollup: "east", to: BOB }], options);
await waitForTransactionReceipt({ hash: await cancel(unwanted), pollingInterval: 200 });
console.log(await bundles.getStatus(unwanted.bundle), await relay(unwanted).catch((error) => error.name));
await waitForTransactionReceipt({ hash: await takeBack(TOKEN, 30n), pollingInterval: 200 });
const byStranger = bundles.relay(unwanted, wallet.account);
const refusedPath = await byStranger.catch((error) => error.path);
console.log(refusedPath, await bundles.sign(wallet, calls).catch((error) => error.path));
console.log(await new WalletBundles(client, TOKEN).getAccount("east", BOB).catch((error) => error.name));

const attempt = JSON.parse(FIRST_ATTEMPT);
console.log(await bundles.getStatus(attempt.bundle), await relay(attempt).catch((error) => error.name));
const pair = [{ rollup: "west", to: BOB }, { rollup: "east", to: BOB }];
const cancelled = await bundles.sign(wallet, pair, options);
await waitForTransactionReceipt({ hash: await cancel(cancelled), pollingInterval: 200 });
const next = await bundles.sign(wallet, pair, options);
const independent = await bundles.sign(wallet, pair, { ...options, nonce: `0x${"ab".repeat(32)}` });
console.log(next.bundle.nonce.slice(18) === attempt.bundle.nonce.slice(18) ? "same series" : "other series");
console.log((await relay(independent)).status, (await relay(next)).status);

const withData = (bytes) => [{ rollup: "east", to: TOKEN, data: `0x${"01".repeat(bytes)}` }];
const withSixteenMessages = [...pair, ...pair, ...pair, ...pair, pair[0], pair[0]];
const refusing = { account: wallet.account, signTypedData: () => Promise.reject({ path: "asked" }) };
for (const calls of [withData(64_192), withData(64_193), withSixteenMessages, [...withSixteenMessages, pair[0]]]) {
  console.log(await bundles.sign(refusing, calls, options).catch((error) => error.path));
}
"""


class BrowserWallet:
    """A wallet with a new key. Like a browser's, it starts on mainnet and never returns a signed transaction."""

    def __init__(self) -> None:
        self.is_refusing = False
        self.signed_messages: list[Any] = []
        self.transaction_count = 0
        self._account = Account.from_key(secrets.token_bytes(32))
        self._chain_id = "0x1"
        self._urls: dict[str, str] = {}

    def answer(self, request: dict[str, Any]) -> dict[str, object]:
        """Return the result or the error of an EIP-1193 request."""
        if self.is_refusing:
            return {"error": {"code": 4001, "message": "User rejected the request."}}
        match request["method"], request.get("params"):
            case "eth_requestAccounts", _:
                return {"result": [self._account.address.lower()]}
            case "eth_chainId", _:
                return {"result": self._chain_id}
            case "wallet_addEthereumChain", [chain]:
                self._urls[chain["chainId"]] = chain["rpcUrls"][0]
                return {"result": None}
            case "wallet_switchEthereumChain", [chain] if chain["chainId"] in self._urls:
                self._chain_id = chain["chainId"]
                return {"result": None}
            case "eth_signTypedData_v4", [_, text]:
                return {"result": self._sign(json.loads(text))}
            case "eth_sendTransaction", [transaction]:
                return {"result": self._send(transaction)}
            case _:
                return {"error": {"code": 4200, "message": f"The wallet does not support {request['method']}."}}

    def _sign(self, typed_data: Any) -> str:
        self.signed_messages.append(typed_data["message"])
        return to_hex(bytes(self._account.sign_typed_data(full_message=typed_data).signature))

    def _send(self, request: dict[str, str]) -> str:
        eth = Web3(HTTPProvider(self._urls[self._chain_id])).eth
        sender = self._account.address
        transaction: Any = {"from": sender, "to": Web3.to_checksum_address(request["to"]), "data": request["data"]}
        transaction["gas"] = eth.estimate_gas(transaction)
        transaction["gasPrice"] = 2 * eth.gas_price
        transaction["nonce"] = eth.get_transaction_count(sender)
        transaction["chainId"] = int(self._chain_id, 16)
        self.transaction_count += 1
        return eth.send_raw_transaction(self._account.sign_transaction(transaction).raw_transaction).to_0x_hex()


@pytest.mark.release
@needs_chromium
@pytest.mark.parametrize("options", ["", pytest.param("--geth", marks=needs_geth)])
@pytest.mark.guide("wallets", "Try the example")
def test_page_swaps_with_one_signature_at_most_once_and_never_at_an_impossible_price(
    terminal: Terminal, options: str
) -> None:
    from playwright.sync_api import Route, expect, sync_playwright

    def click(button: str, outcome: str) -> None:
        page.get_by_role("button", name=button).click()
        expect(page.locator("#controls")).not_to_have_attribute("disabled", "", timeout=1_000 * WAIT_SECONDS)
        assert outcome in page.locator("output").inner_text()

    def lose_answer(route: Route) -> None:
        route.fetch()
        route.abort()

    def withhold(route: Route) -> None:
        withheld.append(route.request.post_data_json)
        route.abort()

    def swap_without_relayer() -> None:
        page.route("**/relayer", withhold, times=1)
        click("Swap", "has not run")

    def relay_withheld(index: int) -> Any:
        return page.request.post(f"{example['page']}/relayer", data=withheld[index]).json()

    withheld: list[Any] = []
    example = terminal.run("example wallet", options)
    wallet = BrowserWallet()
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium"))
        page = browser.new_page(viewport={"width": 640, "height": 500})
        page.expose_function("askWallet", wallet.answer)
        page.add_init_script(PROVIDER)
        page.goto(example["page"])
        cells = page.locator("td")
        click("Connect wallet", "You are connected")
        click("Get test tokens", "have arrived")
        click("Swap", "committed on both chains")
        assert cells.all_inner_texts() == ["90", "-10", "19.9201", "+19.9201"]
        page.screenshot(path="committed.png")
        (message,) = wallet.signed_messages
        assert len({leg["chainId"] for leg in message["legs"]}) == 2
        assert message["legs"][-1]["method"] == "swap(address,uint256,uint256,address)"

        page.get_by_label("Minimum SILVER").fill("1000")
        click("Swap", "Pool: insufficient output")
        assert cells.all_inner_texts() == ["90", "0", "19.9201", "0"]
        page.set_viewport_size({"width": 390, "height": 700})
        page.screenshot(path="aborted.png")

        page.get_by_label("Minimum SILVER").fill("19")
        page.route("**/relayer", lose_answer)
        click("Swap", "committed on both chains")
        assert cells.all_inner_texts()[:2] == ["80", "-10"]
        assert wallet.transaction_count == 1

        page.unroute("**/relayer")
        swap_without_relayer()
        page.get_by_label("Minimum SILVER").fill("18")
        click("Swap", "The swap has committed")
        assert "replaced" in relay_withheld(0)["error"]["message"]

        swap_without_relayer()
        page.reload()
        click("Connect wallet", "You are connected")
        assert "result" in relay_withheld(1)
        click("Swap", "Your earlier swap has committed")
        assert cells.all_inner_texts()[:2] == ["60", "-10"]

        swap_without_relayer()
        page.get_by_label("Minimum SILVER").fill("17")
        swap_without_relayer()
        assert "result" in relay_withheld(2)
        click("Swap", "was replaced")
        assert cells.all_inner_texts()[:2] == ["50", "-10"]

        wallet.is_refusing = True
        click("Swap", "User rejected")

        page = browser.new_page(viewport={"width": 640, "height": 500})  # This browser has no wallet.
        page.goto(example["page"])
        expect(page.get_by_role("button", name="Connect wallet")).to_be_hidden()
        click("Use a throwaway key", "throwaway key")
        click("Get test tokens", "have arrived")
        for gold in ("90", "80"):
            page.get_by_label("Minimum SILVER").fill("15")
            click("Swap", "committed on both chains")
            page.reload()
            click("Use a throwaway key", "throwaway key")
            assert page.locator("td").first.inner_text() == gold
    terminal.stop(example)


@pytest.mark.release
@pytest.mark.guide("wallets", "Deploy the contract")
def test_programs_of_the_guide_sign_relay_cancel_and_take_tokens_back(terminal: Terminal, tmp_path: Path) -> None:
    def read_program(language: str, *sections: str) -> str:
        blocks = [block for section in sections for block in read_blocks("wallets", section, language)]
        return "\n".join(blocks).replace("http://127.0.0.1:8600", url)

    terminal.start_pruned_devnet("--validators 1")
    url = terminal.devnet["rpc"]
    Path("node_modules").symlink_to(NODE_MODULES)
    names: dict[str, Any] = {}
    exec(read_program("python", "Deploy the contract", "From Python"), names)
    contract = names["bundles"].address
    owner_key = derive_key(1)
    relayer_key = derive_key(2)
    relayer = get_address(relayer_key)
    owner = get_address(owner_key)
    bob = b"\x77" * 20
    rollups = ("east", "west")
    with SyncEvmClient(url) as evm:
        account = evm.run(lambda client: WalletBundles(client, contract).get_account("east", owner))
        initcode = load_contract("Token").bytecode + encode_call(
            "(string,string,address,uint256)", "T", "T", account, 100
        )
        (token,) = {evm.deploy(rollup, initcode, key=relayer_key, salt=bytes(32)) for rollup in rollups}
        evm.run(names["pay_on_both"], contract, token, bob, owner_key, relayer_key)
        calls = [WalletCall(rollup, token, "transfer(address,uint256)", [bob, 1]) for rollup in rollups]
        signed = evm.run(
            lambda client: WalletBundles(client, contract).sign(calls, key=owner_key, relayer=relayer, nonce=bytes(32))
        )
        attempt = evm.run(lambda client: WalletBundles(client, contract).sign(calls, key=owner_key, relayer=relayer))

        package = compile_package(tmp_path)
        program = read_program("js", "Sign in the page", "Relay on your server", "Cancel, or take assets back")
        (package / "guide.js").write_text(BEFORE_GUIDE + program + AFTER_GUIDE)
        output = run_node(
            package,
            "guide.js",
            CONTRACT=to_hex(contract),
            TOKEN=to_hex(token),
            BOB=to_hex(bob),
            OWNER_KEY=to_hex(owner_key),
            RELAYER=to_hex(relayer),
            RELAYER_KEY=to_hex(relayer_key),
            EAST=f"{url}/evm/east",
            FROM_PYTHON=json.dumps(signed.to_json()),
            FIRST_ATTEMPT=json.dumps(attempt.to_json()),
        )
        assert output.splitlines() == [
            "committed",
            f"{to_hex(account)} executed",
            "committed",
            "cancelled SimulationError",
            "account options.relayer",
            "MalformedError",
            "replaced SimulationError",
            "same series",
            "committed committed",
            *["asked", "calls"] * 2,
        ]
        balance_of = "balanceOf(address)(uint256)"
        assert [evm.read(rollup, token, balance_of, bob) for rollup in rollups] == [11, 13]
        assert evm.read("east", token, balance_of, owner) == 30
