"""`seq_simulateRawBundle` gives the same answers on embedded, external and geth rollups (A39e)."""

import json
import time
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
import trio

from examples.mixed import HOLDER, KEY
from sequencer.execution.atomicity.evm_bundles import EvmRunner
from sequencer.node.home.home import change_setting
from sequencer.node.rpc.eth.backend import EvmBackend
from sequencer.node.rpc.eth.sources.geth.next_block import NextBlocks
from sequencer.protocol.ethereum import rlp
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.mailbox import MAILBOX_ADDRESS
from sequencer.protocol.ethereum.transaction import Transaction, sign_transaction
from sequencer.sdk.errors import ResponseError
from sequencer.sdk.evm import Call, EvmClient
from sequencer.sdk.evm.signing import bind_and_sign
from sequencer.testing.devnet.virtual.world import World
from sequencer.vm.interface import BlockContext
from tests.support.geth import needs_geth
from tests.support.homes import Homes
from tests.support.waiting import sleep_between_polls

RECIPIENT = bytes([7]) * 20
PENNILESS = bytes([8]) * 20
FOREVER = 2**33
LOG_INITCODE = bytes.fromhex("5f5fa0")
"""Emits a log, which shows the address of the new contract."""


def list_cases(network_id: bytes, chain_id: int, can_impersonate: bool) -> list[tuple[dict[str, Any], str]]:
    """Return bundles and the starts of their answers. The holder's next nonce is 1."""
    call = {"chainId": hex(chain_id), "from": HOLDER, "to": RECIPIENT}
    leg = Transaction(chain_id=chain_id, sender=HOLDER, nonce=1, gas=30_000, max_fee_per_gas=10**11, to=RECIPIENT)
    unbound = sign_transaction(leg, KEY)
    (bound,) = bind_and_sign(network_id, [leg], [KEY], FOREVER).transactions
    creation = call | {"to": None, "input": LOG_INITCODE, "nonce": "0x9"}
    first, second = (keccak(rlp.encode([HOLDER, nonce]))[12:].hex() for nonce in (9, 10))
    return [
        ({"txs": [call, call]}, "committed"),
        ({"txs": [unbound.raw]}, "committed"),
        ({"txs": [bound.raw], "validUntil": hex(FOREVER)}, "committed"),
        ({"txs": [unbound.raw], "validUntil": hex(FOREVER)}, "transaction is not bound"),
        ({"txs": [bound.raw], "validUntil": hex(FOREVER + 1)}, "transaction is not bound"),
        ({"txs": [call], "validUntil": "0x1"}, "bundle expired"),
        ({"txs": [call | {"from": PENNILESS}]}, "insufficient funds"),
        ({"txs": [call | {"from": MAILBOX_ADDRESS}]}, "insufficient funds" if can_impersonate else "sender not an eoa"),
        ({"txs": [call | {"nonce": "0x0"}]}, "nonce too low"),
        ({"txs": [call | {"nonce": "0x9"}, call]}, "committed"),
        ({"txs": [call, call | {"nonce": "0x9"}]}, "has nonce 9, but follows"),
        ({"txs": [call | {"value": hex(10**30)}]}, "aborted NO:a:INSUFFICIENT"),
        ({"txs": [creation, creation | {"nonce": None}]}, f"committed  0x{first} 0x{second}"),
        ({"txs": [call | {"gas": "0x5208"}]}, "intrinsic gas too low"),
        ({"txs": [call | {"gas": hex(10**9)}, call]}, "transaction gas limit too high"),
        ({"txs": [call | {"maxFeePerGas": hex(10**11), "maxPriorityFeePerGas": hex(10**12)}]}, "max priority fee"),
    ]


on_every_kind = pytest.mark.parametrize(
    "kind", ["evm", "evm:executors=1", pytest.param("geth:executors=1", marks=[needs_geth, pytest.mark.release])]
)


@pytest.fixture
def optional_world(kind: str, request: pytest.FixtureRequest) -> World | None:
    """A world, unless the rollup needs geth and therefore real time."""
    return None if kind.startswith("geth") else request.getfixturevalue("world")


@pytest.fixture
async def evm(
    kind: str, optional_world: World | None, nursery: trio.Nursery, tmp_path: Path
) -> AsyncIterator[EvmClient]:
    """A client of a network with the rollup `a` of this kind, and the embedded rollup `b`."""
    homes = Homes(tmp_path, optional_world or nursery, ("val0",), rollups=f"a:{kind},b:evm", is_development=True)
    for name in homes.executor_names:
        await homes.start(name)
        change_setting(homes.get_home("val0"), "rpc.executors", json.dumps([f"a={homes.get_url(name)}"]))
    await homes.start("val0")
    async with EvmClient(homes.client("val0")) as client:
        with trio.fail_after(120):
            while True:  # An execution client needs time to start.
                if (await ask(client, "eth_getBalance", HOLDER, "latest")).startswith("0x"):
                    break
                await sleep_between_polls()
        yield client


@on_every_kind
async def test_simulation_of_each_bundle_has_the_same_answer_on_every_kind_of_rollup(kind: str, evm: EvmClient) -> None:
    await evm.transact(Call("a", RECIPIENT, key=KEY), seconds=120)
    cases = list_cases(evm.client.genesis.network_id, evm.get_rollup("a").chain_id, can_impersonate=kind == "evm")
    answers = []
    for bundle, expected in cases:
        answers.append((await ask(evm, "seq_simulateRawBundle", bundle))[: len(expected)])
    assert answers == [expected for _, expected in cases]


@on_every_kind
async def test_estimate_of_each_leg_still_suffices_when_the_second_has_ended(
    evm: EvmClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    now = int(time.time()) + 3_600
    make_runner = EvmBackend.make_runner

    def make_runner_at_now(self: EvmBackend) -> EvmRunner:
        runner = make_runner(self)
        return EvmRunner(runner.config, BlockContext(runner.block.height, 1_000 * now), runner.system, runner.vms)

    monkeypatch.setattr(EvmBackend, "make_runner", make_runner_at_now)
    monkeypatch.setattr(NextBlocks, "_read_seconds", lambda _: now)
    # SSTORE(0, TIMESTAMP > now). Like a new pair of Uniswap, this fills a slot only in a later second.
    initcode = bytes.fromhex(f"67{now:016x}42115f55")
    calls = [{"chainId": hex(evm.get_rollup(name).chain_id), "from": HOLDER, "input": initcode} for name in "aab"]
    estimated = await evm.request("a", "seq_simulateRawBundle", {"txs": calls})
    limited = [call | {"gas": leg["gasEstimate"]} for call, leg in zip(calls, estimated["legs"], strict=True)]
    plain_gas = await evm.request("a", "eth_estimateGas", calls[0])

    now += 1
    assert (await ask(evm, "seq_simulateRawBundle", {"txs": limited})).strip() == "committed"
    assert await ask(evm, "eth_call", calls[0] | {"gas": plain_gas}, "pending") == "0x"


async def ask(evm: EvmClient, method: str, *arguments: object) -> str:
    try:
        result = await evm.request("a", method, *arguments)
    except ResponseError as error:
        return str(error)
    if isinstance(result, str):
        return result
    emitters = [log["address"] for leg in result["legs"] for log in leg["logs"]]
    return " ".join([result["status"], result["reason"], *emitters])
