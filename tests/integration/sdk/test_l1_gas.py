"""The gas of the bridge's transactions on a real geth, under the rules of Osaka and of Amsterdam."""

from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from sequencer.protocol.chain.l1 import BridgeState
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.transaction import get_address
from sequencer.protocol.items.extensions.inbox import MAX_FORCED_ITEM_BYTES
from sequencer.protocol.results.claims import Claim, ClaimKind, ClaimProof
from sequencer.sdk.bridge import L1Client, L1Error, PaymentJournal, SettlementContract
from sequencer.sdk.bridge.transactions import GAS_MARGIN, prepare_transaction, transact
from tests.support.checkpoints import make_validators, sign_epoch_change
from tests.support.geth import needs_geth
from tests.support.geth_l1 import AMSTERDAM_BLOCKS, FUNDED_KEYS, run_geth_l1

pytestmark = [pytest.mark.release, needs_geth]

KEY = FUNDED_KEYS[0]
CLAIM = Claim(ClaimKind.WITHDRAWAL, keccak(b"id"), keccak(b"an account that does not exist")[:20], 600)
DOCUMENTED_GAS = {
    ("osaka", 4): {"deployment": 2_200_000, "deposit": 113_000, "checkpoint": 135_000, "withdrawal": 93_000},
    ("osaka", 100): {"checkpoint": 700_000},
    ("amsterdam", 4): {"deployment": 15_500_000, "deposit": 386_000, "checkpoint": 329_000, "withdrawal": 344_000},
    ("amsterdam", 100): {"checkpoint": 893_000},
}
"""The table in docs/guides/bridge.md, by fork and number of validators."""


async def deposit(contract: SettlementContract) -> None:
    await contract.deposit(KEY, 7, CLAIM.payee, CLAIM.amount)


async def anchor(contract: SettlementContract, size: int = 4) -> None:
    """Post the most expensive checkpoint, which everyone signs, and which changes the committee and earns fees."""
    inbox_hash, _ = await contract.read("inboxAt(uint64)(bytes32,uint64)", 1)
    change = sign_epoch_change(contract.config, 0, BridgeState(*CLAIM.node, 1, inbox_hash), range(size), size)
    await contract.post_checkpoint(KEY, change, make_validators(0, size))


async def withdraw(contract: SettlementContract) -> None:
    assert await contract.withdraw(KEY, ClaimProof(CLAIM, ())) == CLAIM.amount


async def force(contract: SettlementContract) -> None:
    await contract.force(KEY, b"\xff" * MAX_FORCED_ITEM_BYTES)


async def read_latest_gas(l1: L1Client) -> int:
    (transaction_hash,) = (await l1.get_head()).transactions
    receipt = await l1.get_receipt(transaction_hash)
    assert receipt is not None
    return receipt.gas_used


@pytest.mark.parametrize(("fork", "size"), DOCUMENTED_GAS)
async def test_transactions_cost_the_documented_gas(tmp_path: Path, fork: str, size: int) -> None:
    with run_geth_l1(tmp_path, AMSTERDAM_BLOCKS[fork]) as url:
        async with L1Client(url) as l1:
            contract = await SettlementContract.deploy(l1, KEY, make_validators(0, size))
            used = {"deployment": await read_latest_gas(l1)}
            await deposit(contract)
            used["deposit"] = await read_latest_gas(l1)
            await anchor(contract, size)
            used["checkpoint"] = await read_latest_gas(l1)
            await withdraw(contract)
            used["withdrawal"] = await read_latest_gas(l1)
    documented = DOCUMENTED_GAS[fork, size]
    assert {name: used[name] for name in documented} == pytest.approx(documented, rel=0.02)


@pytest.mark.parametrize("steps", [[deposit], [force], [deposit, anchor], [deposit, anchor, withdraw]])
async def test_transaction_that_is_estimated_under_osaka_succeeds_in_the_first_block_of_amsterdam(
    tmp_path: Path, steps: list[Callable[[SettlementContract], Awaitable[None]]]
) -> None:
    fork_block = 1 + len(steps)
    with run_geth_l1(tmp_path, fork_block) as url:
        async with L1Client(url) as l1:
            contract = await SettlementContract.deploy(l1, KEY, make_validators(0))
            for step in steps:
                assert "slotNumber" not in await l1.call("eth_getBlockByNumber", ["latest", False])
                await step(contract)
            head = await l1.call("eth_getBlockByNumber", ["latest", False])
    assert (head["number"], "slotNumber" in head) == (hex(fork_block), True)


async def test_sender_needs_ether_for_the_estimated_gas_but_not_for_the_margin(tmp_path: Path) -> None:
    poor_key = keccak(b"poor")
    with run_geth_l1(tmp_path, AMSTERDAM_BLOCKS["amsterdam"]) as url:
        async with L1Client(url) as l1:

            async def pay(key: bytes, to: bytes, wei: int) -> None:
                await transact(l1, key, lambda: prepare_transaction(l1, key, to, b"", wei), PaymentJournal(), "pay")

            max_fee = (await prepare_transaction(l1, KEY, get_address(KEY), b"")).max_fee_per_gas
            await pay(KEY, get_address(poor_key), balance := GAS_MARGIN // 4 * max_fee)
            with pytest.raises(L1Error) as refusal:
                await pay(poor_key, get_address(KEY), balance - 1)
            assert refusal.value.reason == "insufficient_funds"
            await pay(poor_key, get_address(KEY), 1)
