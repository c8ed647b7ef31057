"""A geth rollup leaves the network as its guide says, and continues on plain geth."""

from pathlib import Path
from typing import Any

import pytest

from sequencer.api.contracts import MULTICALL_ADDRESS
from sequencer.api.encoding import to_hex
from sequencer.protocol.ethereum.mailbox import MAILBOX_ADDRESS
from sequencer.protocol.ethereum.transaction import Transaction, sign_transaction
from sequencer.protocol.items.extensions.wrapper import COURIER, COURIER_KEY
from sequencer.sdk.abi import encode_call
from sequencer.sdk.evm import Call, SyncEvmClient, derive_key, get_address
from sequencer.testing.devnet.api import Devnet
from sequencer.testing.rpc import call_batch
from tests.support.devnet import SHORT_RETENTION, prune_first_blocks
from tests.support.geth import needs_geth
from tests.support.terminal import WAIT_SECONDS, Terminal
from tests.support.tools import needs_foundry

pytestmark = [pytest.mark.release, needs_geth, needs_foundry]

KEY = derive_key(0)
PAYEE = b"\x77" * 20
NEW_CHAIN_ID = 54321
STORE_SEVEN = bytes.fromhex("600760055560015ff3")
"""Initcode that writes 7 to slot 5, and deploys one byte of code."""


def sign(key: bytes, **fields: Any) -> str:
    transaction = Transaction(chain_id=NEW_CHAIN_ID, gas=100_000, max_fee_per_gas=10**10, **fields)
    return to_hex(sign_transaction(transaction, key).raw)


@pytest.mark.guide("geth", "Leave the network")
def test_chain_that_has_left_keeps_its_state_and_its_courier_cannot_send(terminal: Terminal) -> None:
    def ask_geth(method: str, *parameters: object) -> Any:
        return call_batch(f"http://{terminal.get_address(8545)}", method, [list(parameters)], WAIT_SECONDS)[0]

    def build_block(*transactions: str) -> Any:
        parent = ask_geth("eth_getBlockByNumber", "latest", False)["result"]
        attributes = {
            "timestamp": hex(int(parent["timestamp"], 16) + 1),
            "suggestedFeeRecipient": to_hex(PAYEE),
            "withdrawals": [],
            "prevRandao": to_hex(bytes(32)),
            "parentBeaconBlockRoot": to_hex(bytes(32)),
        }
        return ask_geth("testing_buildBlockV1", parent["hash"], attributes, transactions, "0x")

    options = f"--validators 1 --rollups mychain:geth:executors=1 --home network {SHORT_RETENTION}"
    devnet = terminal.enter(f"sequencer devnet {options}")
    prune_first_blocks(Devnet.attach())
    with SyncEvmClient(terminal.devnet["rpc"]) as evm:
        evm.transact(Call("mychain", PAYEE, key=KEY, value=5))
        evm.transact(Call("mychain", b"", key=KEY, data=STORE_SEVEN))
        (receipt,) = evm.request("mychain", "eth_getBlockReceipts", "latest")
        reads = [
            ("eth_getBalance", to_hex(PAYEE), "latest"),
            ("eth_getBalance", to_hex(get_address(KEY)), "latest"),
            ("eth_getCode", to_hex(MULTICALL_ADDRESS), "latest"),
            ("eth_getStorageAt", receipt["contractAddress"], "0x5", "latest"),
        ]
        expected = [evm.request("mychain", *read) for read in reads]
    assert all(int(value, 16) for value in expected)
    terminal.enter(f"export ETH_RPC_URL={terminal.devnet['rpc']}/evm/mychain")
    terminal.run("cast block")
    terminal.stop(devnet)
    Path("mychain-0").symlink_to("network/mychain-0")
    terminal.follow()

    rpc = f"--http --http.api eth,testing --http.port {terminal.get_port(8545)} --authrpc.port 0"
    terminal.enter(f"geth --datadir new-chain {rpc} --port 0 --nodiscover --maxpeers 0 --nat none --ipcdisable")
    assert [ask_geth(*read)["result"] for read in reads] == expected
    assert ask_geth("eth_getBalance", to_hex(COURIER), "latest")["result"] == "0x0"

    payment = sign(KEY, nonce=2, to=PAYEE, value=1)
    assert build_block(payment)["result"]["executionPayload"]["transactions"] == [payment]
    # A contract that destroys itself can give the courier ether without running the courier's code.
    refill = sign(KEY, nonce=2, to=b"", value=10**18, data=b"\x73" + COURIER + b"\xff")
    theft = sign(COURIER_KEY, to=PAYEE, value=10**17)
    forgery = sign(COURIER_KEY, to=MAILBOX_ADDRESS, data=encode_call("deliver(bytes32,bytes)", b"k" * 32, b""))
    for attack in (theft, forgery):
        assert "sender not an eoa" in build_block(refill, attack)["error"]["message"]
