"""`seq_simulateRawBundle` gives the same answers on embedded, external and geth rollups (A39)."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
import trio

from examples.mixed import HOLDER, KEY
from sequencer.node.home.home import change_setting
from sequencer.protocol.ethereum import rlp
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.mailbox import MAILBOX_ADDRESS
from sequencer.protocol.ethereum.transaction import Transaction, sign_transaction
from sequencer.sdk.errors import ResponseError
from sequencer.sdk.evm import Call, EvmClient
from sequencer.sdk.evm.signing import bind_and_sign
from tests.support.geth import needs_geth
from tests.support.node_cluster import NodeCluster

RECIPIENT, PENNILESS = bytes([7]) * 20, bytes([8]) * 20
FOREVER = 2**33
LOG_INITCODE = bytes.fromhex("5f5fa0")
"""Emits a log, which shows the address of the new contract."""


def list_cases(network_id: bytes, chain_id: int, can_impersonate: bool) -> list[tuple[dict[str, Any], str]]:
    """Return bundles and the starts of their answers. The holder's next nonce is 1."""
    call = {"chainId": hex(chain_id), "from": HOLDER, "to": RECIPIENT}
    leg = Transaction(chain_id=chain_id, sender=HOLDER, nonce=1, gas=30_000, max_fee_per_gas=10**11, to=RECIPIENT)
    unbound, (bound,) = sign_transaction(leg, KEY), bind_and_sign(network_id, [leg], [KEY], FOREVER).transactions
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


@pytest.mark.parametrize(
    "kind", ["evm", "evm:executors=1", pytest.param("geth:executors=1", marks=[needs_geth, pytest.mark.slow])]
)
async def test_simulation_of_each_bundle_has_the_same_answer_on_every_kind_of_rollup(
    kind: str, nursery: trio.Nursery, tmp_path: Path
) -> None:
    cluster = NodeCluster(tmp_path, nursery, ("val0",), rollups=f"a:{kind}", is_development=True)
    for name in cluster.executor_names:
        await cluster.start(name)
        addresses = cluster.nodes[name].addresses
        assert addresses is not None
        change_setting(cluster.get_home("val0"), "rpc.executors", json.dumps([f"a={addresses.rpc}"]))
    await cluster.start("val0")
    async with EvmClient(cluster.nodes["val0"].client) as evm:
        with trio.fail_after(120):
            while True:  # An execution client needs time to start.
                if (await ask(evm, "eth_getBalance", HOLDER, "latest")).startswith("0x"):
                    break
        await evm.transact(Call("a", RECIPIENT, key=KEY), seconds=120)
        cases, answers = (
            list_cases(cluster.genesis.network_id, evm.get_rollup("a").chain_id, can_impersonate=kind == "evm"),
            [],
        )
        for bundle, expected in cases:
            answers.append((await ask(evm, "seq_simulateRawBundle", bundle))[: len(expected)])
    assert answers == [expected for _, expected in cases]


async def ask(evm: EvmClient, method: str, *arguments: object) -> str:
    try:
        result = await evm.request("a", method, *arguments)
    except ResponseError as error:
        return str(error)
    if isinstance(result, str):
        return result
    emitters = [log["address"] for leg in result["legs"] for log in leg["logs"]]
    return " ".join([result["status"], result["reason"], *emitters])
