"""An executor with a real geth, on a log that the test writes (A37, A38)."""

from __future__ import annotations

import os
import random
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import httpcore
import psutil
import pytest
import trio
from eth_abi.abi import encode
from msgspec import structs

from sequencer.api.contracts import CREATE2_DEPLOYER, compute_create2_address, load_contract
from sequencer.node.executor import geth_process
from sequencer.node.executor.execution_client import ExecutionClient
from sequencer.node.executor.geth import Geth, format_call, list_required_flags
from sequencer.node.executor.geth_genesis import compute_first_block_hash, make_geth_genesis
from sequencer.node.executor.geth_process import PID_FILE, GethProcess
from sequencer.node.executor.payload_transfer import PageSource, download_payloads
from sequencer.node.executor.payloads import PayloadStore, read_page
from sequencer.protocol import codec
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.mailbox import MAILBOX_ADDRESS, Message
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.protocol.host import execution_api as api
from sequencer.protocol.items.wrapper import EthereumLeg, Wrapper
from sequencer.protocol.primitives import RollupId
from sequencer.sdk.transport import Endpoint
from sequencer.vm.geth.contents import BlockContents
from tests.support.core.evm import ALICE, BOB, CAROL, sign
from tests.support.core.executors import DELTA, GAMMA
from tests.support.core.geth_rollup import CHAINS, GAS_LIMIT, GENESIS, Executor, Network, make
from tests.support.geth import needs_geth

pytestmark = [pytest.mark.slow, needs_geth]


class Client:
    """The host's side of an executor."""

    def __init__(self, nursery: trio.Nursery, path: Path, genesis: dict[str, Any], geth: Geth, store: PayloadStore):
        self.path, self.geth, self.store, self.log = path, geth, store, Mock()
        self.sources: dict[str, PageSource] = {}
        process = GethProcess(nursery, path, genesis, geth)
        download, chain_id = partial(download_payloads, store, self.sources), genesis["config"]["chainId"]
        self.perform = ExecutionClient(geth, chain_id, store, process, download, self.log).perform

    async def ask(self, call: api.ExecutionCall) -> Any:
        result = await self.perform(call)
        assert not isinstance(result, api.ExecutionCallError), result
        return result

    async def perform_patiently(self, call: api.ExecutionCall | None) -> api.ExecutionCallResult | None:
        """Let no heights pass while geth restarts, which takes longer on a busy machine."""
        while isinstance(result := await self.perform(call), api.ExecutionCallError):
            if not isinstance(call, api.OpenGeth):
                break
            await trio.lowlevel.checkpoint()
        return result

    async def get_error(self, call: api.ExecutionCall) -> str:
        result = await self.perform(call)
        assert isinstance(result, api.ExecutionCallError)
        return result.message

    async def read_page(self, first: int, last: int) -> list[bytes]:
        return read_page(self.path.with_suffix(".sqlite"), first, last)


@asynccontextmanager
async def run_geth(path: Path, rollup: RollupId = GAMMA) -> AsyncIterator[Client]:
    genesis = make_geth_genesis(GENESIS, GENESIS.get_rollup(rollup))
    with closing(PayloadStore(path.with_suffix(".sqlite"), compute_first_block_hash(genesis))) as store:
        async with Geth(2 * GAS_LIMIT) as geth, trio.open_nursery() as nursery:
            yield Client(nursery, path, genesis, geth, store)
            nursery.cancel_scope.cancel()


def call(signature: str, *arguments: object) -> bytes:
    return keccak(signature.encode())[:4] + encode(signature[signature.index("(") + 1 : -1].split(","), arguments)


async def test_A38_bridged_token_keeps_its_supply_whatever_the_messages_claim(tmp_path: Path) -> None:
    types = ["string", "string", "address", "uint256", "uint256[]"]
    initcode = load_contract("BridgedToken").bytecode + encode(types, ["G", "G", ALICE, 100, list(CHAINS.values())])
    token, (here, there) = compute_create2_address(bytes(32), initcode), CHAINS.values()
    deploy = make(to=CREATE2_DEPLOYER, data=bytes(32) + initcode, gas=2_000_000)
    burn = make(nonce=1, to=token, data=call("bridge(uint256,address,uint256)", there, BOB, 7))
    mint = make(BOB, chain_id=there, to=token, data=call("claim(uint256,address)", here, BOB), gas=150_000)
    message = Message(token, there, token, BOB.rjust(32, b"\0"), (7).to_bytes(32))
    forged = structs.replace(message, payload=(99).to_bytes(32))
    large = Message(BOB, here, BOB, bytes(32), b"\xff" * 4_096)
    send = call("send(uint256,address,bytes32,bytes)", here, BOB, large.topic, large.payload)
    take = call("take(uint256,address,bytes32)", here, BOB, large.topic)
    async with run_geth(tmp_path / "a") as a, run_geth(tmp_path / "b", DELTA) as b:
        network = Network(Executor(a.ask), Executor(b.ask, DELTA))
        assert await network.settle(network.bundle(deploy, structs.replace(deploy, chain_id=there))) == [""]
        (estimate,) = await a.geth.simulate([burn])
        assert estimate["status"] == "0x1"
        reasons = await network.settle(
            network.bundle(burn, mint, messages={0: [forged]}),
            network.bundle(burn, make(BOB, chain_id=there)),
            network.bundle(burn, make(BOB, chain_id=there), messages={0: [message]}),
            network.bundle(make(BOB, to=MAILBOX_ADDRESS, data=call("permit(uint256)", 1))),
            network.bundle(burn, mint, messages={0: [message]}),
            network.plain(structs.replace(burn, nonce=2)),
        )
        codes = [reason.split(":")[-1].partition("@")[0] for reason in reasons]
        assert codes == ["MESSAGE_MISMATCH", "MESSAGE_MISMATCH", "UNTAKEN_MESSAGE", "REVERT", "", ""]
        supply = [{"to": token, "input": keccak(b"totalSupply()")[:4]}, "latest"]
        assert [int(await each.geth.call("eth_call", supply), 16) for each in (a, b)] == [93, 7]
        assert await a.geth.call("eth_getTransactionCount", [ALICE, "latest"]) == "0x3"
        legs = [make(BOB, nonce, to=MAILBOX_ADDRESS, data=data, gas=900_000) for nonce, data in enumerate((send, take))]
        assert await network.settle(network.bundle(*legs, messages={0: [large]})) == [""]
        assert [each.cursor.certified for each in network.members] == [3, 2]


def make_random_transaction(chance: random.Random, nonces: dict[bytes, int], base_fee: int) -> Transaction:
    """Return a creation whose code stores and logs what it can observe, or a payment. Many are invalid."""
    code = b""
    for slot in range(chance.randrange(6)):
        environment = [bytes([each]) for each in bytes.fromhex("30323334383a41424344454647484a5a")]
        observed = chance.choice([*environment, *map(bytes.fromhex, ("3231", "4131", "5f49", "6001430340"))])
        code += observed + bytes([0x80, 0x60, slot, 0x55, 0x5F, 0x5F, 0xA1])
    code += bytes.fromhex(chance.choice(["", "", "5f5ffd", "fe", "33ff", "60015ff3"]))
    sender, kind = chance.choice([ALICE, ALICE, BOB, BOB, CAROL]), chance.randrange(3)
    fee = chance.choice([base_fee - 1, base_fee, base_fee + 1, 3 * base_fee, 9 * base_fee, 2**256 - 1])
    transaction = make(
        sender,
        nonces[sender] + (chance.random() < 0.1),
        type=kind,
        to=chance.choice([b"", b"", b"", ALICE, BOB, (9).to_bytes(20)]),
        data=code,
        value=chance.choice([0, 0, 1, 3 * 10**21, 2**256 - 1]),
        max_fee_per_gas=fee,
        max_priority_fee_per_gas=chance.randrange(fee + 1) if kind == 2 else fee,
        access_list=((BOB, (bytes(32),)),) * chance.randrange(2) if kind else (),
    )
    return sign(structs.replace(transaction, gas=transaction.intrinsic_gas + chance.choice([0, 30_000, 150_000])))


async def test_A38_geth_accepts_what_is_admitted_and_its_simulation_equals_the_block(tmp_path: Path) -> None:
    chance, statuses = random.Random(1), []
    async with run_geth(tmp_path / "a") as client:
        head = await client.ask(api.OpenGeth())
        for timestamp in range(2 * 10**9, 2 * 10**9 + 12):
            accounts = (await client.ask(api.ReadAccounts(head.hash, (ALICE, BOB, CAROL)))).accounts
            contents = BlockContents(GAMMA, accounts, head.next_base_fee, timestamp)
            nonces = {address: account.nonce for address, account in accounts.items()}
            while sum(each.gas for each in contents.transactions) < chance.choice([GAS_LIMIT - 250_000, 6_000_000]):
                transaction = make_random_transaction(chance, nonces, head.next_base_fee)
                contents.add(Wrapper((EthereumLeg(0, GAMMA, transaction),), 0))
                nonces[transaction.sender] += transaction in contents.transactions[-1:]
            transactions = tuple(contents.transactions)
            simulated = await client.ask(api.SimulateBlock(head.hash, timestamp, transactions))
            block = {"blockOverrides": {"time": hex(timestamp)}, "calls": [format_call(t, True) for t in transactions]}
            (whole,) = await client.geth.call("eth_simulateV1", [{"blockStateCalls": [block], "validation": True}])
            head = await client.ask(api.SealBlock(head.hash, timestamp, b"x", tuple(t.raw for t in transactions), True))
            assert [each[:3] for each in simulated.receipts] == [each[:3] for each in head.receipts]
            payload = client.store.get(head.number).to_json()
            assert (whole["stateRoot"], whole["gasUsed"]) == (payload["stateRoot"], payload["gasUsed"])
            statuses += [each.is_success for each in head.receipts]
    assert min(statuses.count(True), statuses.count(False)) > 100


async def test_A37_lost_blocks_come_from_the_store_or_from_another_executor(tmp_path: Path) -> None:
    async with run_geth(tmp_path / "a") as a, run_geth(tmp_path / "b") as b:
        network = Network(executor := Executor(a.perform_patiently))
        for nonce in range(2):
            await network.settle(network.plain(make(nonce=nonce)))
        os.kill(int((a.path / PID_FILE).read_text()), signal.SIGKILL)
        assert await network.settle(network.bundle(make(nonce=2))) == [""]
        assert any(isinstance(each, api.OpenGeth) for each in executor.calls[1:])
        assert (await a.ask(api.OpenGeth())).number == 3
        a.log.info.assert_called_with("execution_client_opened", block=3, imported=0)

        async def forge(first: int, last: int) -> list[bytes]:
            return [codec.encode(structs.replace(a.store.get(last), transactions=()))]

        fetch = api.FetchBlocks(3, executor.cursor.certified_hash)
        await b.ask(api.OpenGeth())
        b.sources["forger"] = forge
        assert "executor.peers; forger: blocks: do not lead to the certified hash" in await b.get_error(fetch)
        b.sources["honest"] = a.read_page
        assert (await b.ask(fetch)).hash == fetch.hash


async def test_A37_geth_that_has_kept_its_blocks_but_lost_its_whole_state_imports_again(tmp_path: Path) -> None:
    async with run_geth(tmp_path / "a") as client:
        network = Network(executor := Executor(client.perform_patiently))
        for nonce in range(2):
            await network.settle(network.plain(make(nonce=nonce)))
        # SIGKILL has this effect only if geth has flushed the blocks, and has not yet moved final ones to its freezer.
        first, *_, last = client.store.list_hashes(0, 2)
        heads = {"headBlockHash": last, "safeBlockHash": first, "finalizedBlockHash": first}
        await client.geth.engine.call("engine_forkchoiceUpdatedV3", [heads, None])
        geth = psutil.Process(int((client.path / PID_FILE).read_text()))
        geth.terminate()
        await trio.to_thread.run_sync(geth.wait)
        (client.path / "geth/triedb/merkle.journal").unlink()
        assert await network.settle(network.bundle(make(nonce=2))) == [""]
        assert executor.cursor.certified == 3
        assert "Switching from full-sync to snap-sync" in (client.path / "geth.log").read_text()


@pytest.mark.parametrize(
    ("flag", "value"), [("--miner.gaslimit", "9000000"), ("--rpc.gascap", "7000000"), ("--rpc.http-body-limit", "1")]
)
async def test_A37_wrong_flag_is_named(flag: str, value: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    flags = list_required_flags(2 * GAS_LIMIT)
    flags[flags.index(flag) + 1] = value
    monkeypatch.setattr(geth_process, "list_required_flags", lambda _: flags)
    async with run_geth(tmp_path / "a") as client:
        assert f"restart it with {flag} " in await client.get_error(api.OpenGeth())


async def test_A37_timeout_of_a_large_request_blames_no_flag(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    post = Endpoint._post

    async def post_small_requests(endpoint: Endpoint, body: bytes, path: str) -> tuple[int, bytearray]:
        if len(body) > 1 << 20:
            raise httpcore.ReadTimeout
        return await post(endpoint, body, path)

    monkeypatch.setattr(Endpoint, "_post", post_small_requests)
    async with run_geth(tmp_path / "a") as client:
        assert "ReadTimeout" in await client.get_error(api.OpenGeth())


async def test_A37_wrong_genesis_version_or_secret_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with run_geth(tmp_path / "a") as client:
        monkeypatch.setattr(client.store, "_first_hash", bytes(32))
        assert "sequencer rollup genesis" in await client.get_error(api.OpenGeth())
        monkeypatch.setattr(client.geth, "version", "1.0.0")
        assert "geth@v1.0.0`, or set executor.geth_version" in await client.get_error(api.OpenGeth())
        await client.geth.connect(client.geth.rpc._base, client.geth.engine._base, lambda: bytes(32))
        assert "executor.jwt_secret_file" in await client.get_error(api.OpenGeth())


async def test_A37_secret_is_read_again_only_after_geth_has_refused_it(tmp_path: Path) -> None:
    async with run_geth(tmp_path / "a") as client:
        await client.ask(api.OpenGeth())
        secret_file = tmp_path / "secret"
        secret_file.write_bytes(bytes(32))
        await client.geth.connect(client.geth.rpc._base, client.geth.engine._base, secret_file.read_bytes)
        secret_file.write_bytes(bytes.fromhex((client.path / "jwt.hex").read_text()))
        assert "refuses the JWT secret" in await client.get_error(api.OpenGeth())
        await client.ask(api.OpenGeth())
        secret_file.write_bytes(bytes(32))
        await client.ask(api.OpenGeth())
