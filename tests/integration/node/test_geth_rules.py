"""A real geth accepts the extreme blocks that the rules allow, whatever the rollup's genesis holds (A37, A38)."""

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from msgspec import structs

from sequencer.node.extensions.execution_clients.geth.genesis import make_geth_genesis
from sequencer.protocol.chain.kinds import MAX_GETH_GAS_PER_SECOND
from sequencer.protocol.errors import LocalError
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.state import EvmAccount, list_account_entries, make_account_key
from sequencer.protocol.ethereum.transaction import MAX_NONCE, Transaction
from sequencer.protocol.host import execution_api as api
from sequencer.protocol.items.extensions.wrapper import MAX_WRAPPER_GAS
from tests.support.core.evm import ALICE, BOB
from tests.support.core.executors import GAMMA
from tests.support.core.geth_rollup import GENESIS, Network, make
from tests.support.geth import needs_geth
from tests.support.geth_client import run_geth

pytestmark = [pytest.mark.release, needs_geth]

WITHDRAWAL_REQUESTS = bytes.fromhex("00000961ef480eb55e80d19ad83579a64c007002")
CONSOLIDATION_REQUESTS = bytes.fromhex("0000bbddc7ce488642fb579f8b00f3a590007251")
BEACON_ROOTS = bytes.fromhex("000f3df6d732807ef1319fb7b8bb8522d0beac02")
BLOCK_HASHES = bytes.fromhex("0000f90827f1c53a10cb7a02335b175320002935")


def make_fields(*entries: tuple[str, bytes], gas_per_second: int = MAX_GETH_GAS_PER_SECOND) -> dict[str, Any]:
    state = dict(GENESIS.get_rollup(GAMMA).state) | dict(entries)
    return {"state": tuple(sorted(state.items())), "gas_per_second": gas_per_second}


async def check_block(path: Path, fields: dict[str, Any], transactions: Sequence[Transaction]) -> None:
    """Have a new geth try and commit one block, and check that all transactions succeed."""
    network = Network()
    bundles = tuple(network.plain(transaction).bundle for transaction in transactions)
    async with run_geth(path / "geth", **fields) as client:
        head = await client.ask(api.OpenClient())
        block = api.ClientBlock(1, head.hash, 2 * 10**9, b"", bundles)
        await client.ask(api.TryBlock(block, first=0))
        await client.ask(api.CommitBlock(block))
        receipts = await client.geth.call("eth_getBlockReceipts", ["latest"])
    assert [receipt["status"] for receipt in receipts] == ["0x1"] * len(transactions)


async def test_A38e_block_with_the_most_bytes_per_gas_is_imported(tmp_path: Path) -> None:
    # The floor price of the calldata also pays for the access list.
    largest = make(data=bytes(58_000), access_list=((BOB, (bytes(32),) * 181),))
    assert largest.min_gas == largest.floor_gas
    count = 2 * MAX_GETH_GAS_PER_SECOND // largest.min_gas
    transactions = [structs.replace(largest, nonce=nonce, gas=largest.min_gas) for nonce in range(count)]
    await check_block(tmp_path, make_fields(), transactions)


async def test_A37_block_with_hostile_system_accounts_and_highest_nonce_and_gas_is_imported(tmp_path: Path) -> None:
    log_empty_deposit = b"\x7f" + keccak(b"DepositEvent(bytes,bytes,bytes,bytes,bytes)") + bytes.fromhex("5f5fa1")
    halt = b"\xfe"
    return_one_byte = bytes.fromhex("60015ff3")
    default_deposit_contract = bytes(20)
    fields = make_fields(
        *list_account_entries(default_deposit_contract, 0, log_empty_deposit),
        *list_account_entries(WITHDRAWAL_REQUESTS, 0, log_empty_deposit),
        *list_account_entries(CONSOLIDATION_REQUESTS, 0, return_one_byte),
        *list_account_entries(BEACON_ROOTS, 0, halt),
        *list_account_entries(BLOCK_HASHES, 0, halt),
        (make_account_key(BOB), EvmAccount(MAX_NONCE, 10**18).to_bytes()),
        gas_per_second=MAX_WRAPPER_GAS,
    )
    transactions = [
        make(ALICE, 0, to=default_deposit_contract),
        make(ALICE, 1, to=WITHDRAWAL_REQUESTS, value=1),
        make(BOB, MAX_NONCE, gas=MAX_WRAPPER_GAS),
    ]
    await check_block(tmp_path, fields, transactions)


def test_A37_genesis_whose_balances_could_overflow_is_refused() -> None:
    fields = make_fields(*list_account_entries(BOB, 2**256 - 2**200))
    with pytest.raises(LocalError, match="balances of gamma"):
        make_geth_genesis(GENESIS, replace(GENESIS.get_rollup(GAMMA), **fields))
