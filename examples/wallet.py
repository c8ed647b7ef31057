"""Serve a web page on which a browser wallet swaps across two external rollups with one signature.

The user holds GOLD on `east`, and a pool on `west` sells SILVER. This program starts the network, deploys the
contracts, and is the page's relayer and faucet. `wallet_page/page.js` builds the bundle.
"""

import json
import secrets
import signal
import socket
import subprocess
import sys
from contextlib import chdir
from dataclasses import dataclass
from pathlib import Path

import trio
from starlette.responses import HTMLResponse, Response
from starlette.routing import Route

from sequencer.node.toolkit import JsonRpcServer, Params, RpcConfig, RpcLimits
from sequencer.sdk import Account, DecodeError, LocalError, SequencerError, explain_abort
from sequencer.sdk.abi import encode_call
from sequencer.sdk.evm import (
    Call,
    EvmClient,
    Outcome,
    RevertedError,
    SignedWalletBundle,
    WalletBundles,
    derive_key,
    get_address,
    load_contract,
)
from sequencer.sdk.rpc import Address, ErrorCode, Method, RpcError, StrictStruct, to_hex
from sequencer.testing import Devnet

CHECKOUT = Path(__file__).resolve().parents[1]
PAGE = CHECKOUT / "examples/wallet_page"
EAST = "east"
WEST = "west"
KEY = derive_key(9)
"""The key of the relayer and the faucet. Users tend to import the first of anvil's accounts, so this is the last."""
UNIT = 10**18
POOL_GOLD = 10_000 * UNIT
POOL_SILVER = 20_000 * UNIT
GOLD_SUPPLY = 1_000_000 * UNIT
FAUCET_GOLD = 100 * UNIT
FAUCET_WEI = UNIT // 10
REQUEST_SECONDS = 120
"""A request lasts until its bundle is decided, which can be at the bundle's timeout."""


class FundParams(StrictStruct, frozen=True):
    """The address that is to receive GOLD, and ether for its own transactions."""

    address: Address


class Commit(StrictStruct, frozen=True):
    """A bundle that has committed. Reads that include `height` show its effects."""

    id: bytes
    height: int

    @classmethod
    def from_outcome(cls, outcome: Outcome) -> Commit:
        assert outcome.item is not None
        assert outcome.height is not None
        return cls(outcome.item.id, outcome.height)


FUND = Method("fund", FundParams, Commit)
RELAY = Method("relay", SignedWalletBundle, Commit)


@dataclass(frozen=True, slots=True)
class Market:
    """The addresses of the application's contracts, which know nothing of wallet bundles."""

    gold: bytes
    silver: bytes
    pool: bytes


async def deploy_market(evm: EvmClient, payer: Account) -> Market:
    """Create GOLD on both rollups, and a pool of GOLD and SILVER on `west`."""

    async def deploy(rollup: str, name: str, types: str, *arguments: object) -> bytes:
        initcode = load_contract(name).bytecode + encode_call(types, *arguments)
        return await evm.deploy(rollup, initcode, key=KEY, salt=bytes(32))

    holder = get_address(KEY)
    east_id = evm.get_rollup(EAST).chain_id
    west_id = evm.get_rollup(WEST).chain_id
    gold_arguments = ("Gold", "GOLD", holder, GOLD_SUPPLY, [east_id, west_id])
    for rollup in (EAST, WEST):
        gold = await deploy(rollup, "BridgedToken", "(string,string,address,uint256,uint256[])", *gold_arguments)
    silver = await deploy(WEST, "Token", "(string,string,address,uint256)", "Silver", "SILVER", holder, POOL_SILVER)
    pool = await deploy(WEST, "Pool", "(address,address)", gold, silver)
    liquidity = [
        Call(EAST, gold, encode_call("bridge(uint256,address,uint256)", west_id, pool, POOL_GOLD), key=KEY),
        Call(WEST, gold, encode_call("claim(uint256,address)", east_id, pool), key=KEY),
        Call(WEST, silver, encode_call("transfer(address,uint256)", pool, POOL_SILVER), key=KEY),
    ]
    await evm.send_bundle(liquidity, payer=payer)
    return Market(gold, silver, pool)


@dataclass(frozen=True, slots=True)
class Relayer:
    """The page's JSON-RPC methods. It pays for anybody's bundles, which only a test network can afford."""

    url: str
    """The root URL of a node."""
    bundles: WalletBundles
    market: Market
    payer: Account

    async def invoke(self, method: str, parameters: Params) -> object:
        try:
            if method == "describe":
                return self.describe()
            if method == FUND.name:
                return await self._fund(FUND.read_params(parameters).address)
            if method == RELAY.name:
                return await self._relay(RELAY.read_params(parameters))
        except RevertedError as error:
            raise RpcError(ErrorCode.REJECTED, self._explain(error), {"reason": "aborted"}) from None
        except (DecodeError, LocalError) as error:
            raise RpcError(ErrorCode.INVALID_PARAMS, str(error)) from None
        except SequencerError as error:
            raise RpcError(ErrorCode.UNAVAILABLE, str(error)) from error
        raise RpcError(ErrorCode.METHOD_NOT_FOUND, f"method: must be describe, {FUND.name} or {RELAY.name}")

    def describe(self) -> dict[str, str]:
        """Return the node's URL and the addresses of the relayer and the contracts."""
        return {
            "node": self.url,
            "sender": to_hex(get_address(KEY)),
            "contract": to_hex(self.bundles.address),
            "gold": to_hex(self.market.gold),
            "silver": to_hex(self.market.silver),
            "pool": to_hex(self.market.pool),
        }

    def _explain(self, error: RevertedError) -> str:
        """Return why a bundle has aborted, with the rollup's name, because the user does not know its chain id."""
        if error.outcome is None:
            return str(error)
        for leg in error.outcome.legs:
            if leg.error:
                return f"on {self.bundles.evm.get_rollup(leg.chain_id).name}, {leg.error}"
        return explain_abort(error.outcome.reason)

    async def _relay(self, signed: SignedWalletBundle) -> Commit:
        outcome = await self.bundles.relay(signed, key=KEY, payer=self.payer)
        return Commit.from_outcome(outcome)

    async def _fund(self, address: bytes) -> Commit:
        calls = [
            Call(EAST, self.market.gold, encode_call("transfer(address,uint256)", address, FAUCET_GOLD), key=KEY),
            Call(EAST, address, value=FAUCET_WEI, key=KEY),
            Call(WEST, address, value=FAUCET_WEI, key=KEY),
        ]
        outcome = await self.bundles.evm.send_bundle(calls, payer=self.payer)
        return Commit.from_outcome(outcome)


def build_page() -> list[Route]:
    """Return the routes of the page and of its script, which includes viem and the TypeScript client."""
    esbuild = CHECKOUT / "node_modules/.bin/esbuild"
    if not esbuild.exists():
        raise LocalError("this example builds a web page; run `npm install` and then the example in a checkout")
    client = CHECKOUT / "clients/typescript/src/index.ts"
    options = ["--bundle", "--format=esm", f"--alias:sequencer-client={client}"]
    process = subprocess.run([esbuild, PAGE / "page.js", *options], capture_output=True, check=False)
    if process.returncode != 0:
        raise LocalError(f"esbuild could not build the page: {process.stderr.decode()}")
    return [
        Route("/", HTMLResponse((PAGE / "index.html").read_bytes())),
        Route("/page.js", Response(process.stdout, media_type="text/javascript")),
    ]


def make_devnet(page_url: str, uses_geth: bool) -> Devnet:
    """Describe a network whose node the page may call."""
    # A wallet remembers the URL and the nonces of each chain id, so every run needs new ones.
    east_id = 10**9 + secrets.randbelow(10**9)
    east = f"{EAST}:evm:executors=1:chain_id={east_id}"
    west = f"{WEST}:{'geth' if uses_geth else 'evm'}:executors=1:chain_id={east_id + 1}"
    return Devnet(validators=1, rollups=f"{east},{west}", options=["--allow-origin", page_url], strict=False)


async def serve(url: str, listener: socket.socket, page: list[Route], is_json: bool) -> None:
    """Deploy the contracts, and serve the page and the relayer until Ctrl-C or SIGTERM."""
    async with EvmClient(url) as evm:
        payer = Account((await evm.client.get_dev_accounts())[-1].seed)
        with chdir(CHECKOUT):
            bundles = await WalletBundles.deploy(evm, [EAST, WEST], key=KEY)
        relayer = Relayer(url=url, bundles=bundles, market=await deploy_market(evm, payer), payer=payer)
        config = RpcConfig(limits=RpcLimits(max_request_seconds=REQUEST_SECONDS))
        async with trio.open_nursery() as nursery:
            page_url = await JsonRpcServer(config, {"/relayer": relayer.invoke}, page).start(nursery, listener)
            with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM) as signals:
                announce({"page": page_url, "relayer": f"{page_url}/relayer", **relayer.describe()}, is_json)
                await anext(signals)
            nursery.cancel_scope.cancel()


def announce(addresses: dict[str, str], is_json: bool) -> None:
    """Print the URLs and the addresses of the contracts."""
    if is_json:
        print(json.dumps(addresses), flush=True)
        return
    for name, address in addresses.items():
        print(f"{name:<10}{address}")
    print("Open the page in a browser. Press Ctrl-C to stop.", flush=True)


def main(is_json: bool = False, uses_geth: bool = False) -> int:
    """Run the example until it is stopped, and return its exit status."""
    page = build_page()
    print("Starting the network and deploying the contracts.", file=sys.stderr)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        host, port = listener.getsockname()
        with make_devnet(f"http://{host}:{port}", uses_geth) as devnet:
            trio.run(serve, devnet.ready["rpc"], listener, page, is_json)
    return 0


if __name__ == "__main__":
    sys.exit(main(uses_geth="--geth" in sys.argv))
