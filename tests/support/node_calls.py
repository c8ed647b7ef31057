"""Query the nodes of a test, and send transfers through them."""

import json
from typing import Any

import httpx
import trio

from sequencer.node.monitoring.logs import EVENT_LOG_FILE
from sequencer.node.store.vote_log import read_records
from sequencer.protocol.host.recovery import RecordKind, VoteRecord
from sequencer.protocol.items.assets import make_balance_key
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.light import VerifiedReceipt
from sequencer.sdk.builder import BundleBuilder, operation, sign_bundle
from tests.support.homes import Homes
from tests.support.waiting import sleep_between_polls


async def get_height(homes: Homes, name: str) -> int:
    """Return the height that a node reports, and fail if the node has stopped with an error."""
    if homes.nodes[name].failure is not None:
        raise AssertionError(f"{name} stopped") from homes.nodes[name].failure
    async with homes.client(name) as client:
        return (await client.get_status()).height


async def wait_for_height(homes: Homes, height: int, *names: str, seconds: float = 60) -> None:
    """Wait until these nodes, by default all validators, have reached a height."""
    with trio.fail_after(seconds):
        for name in names or homes.names:
            while await get_height(homes, name) < height:
                await sleep_between_polls()


async def send_transfer(homes: Homes, name: str, amount: int, nonce_key: int = 0) -> VerifiedReceipt:
    """Submit the result of `sign_transfer` through one node, and return the verified receipt."""
    async with homes.client(name) as client:
        return await client.send_and_wait(await sign_transfer(homes, name, amount, nonce_key), seconds=90)


async def sign_transfer(homes: Homes, name: str, amount: int, nonce_key: int = 0) -> SignedBundle:
    """Return a transfer from alice to bob on alpha, with the next sequence number that one node reports."""
    alice = homes.accounts["alice"]
    bob = homes.accounts["bob"]
    async with homes.client(name) as client:
        account = await client.get_account(alice.address)
    builder = BundleBuilder(homes.genesis).add_leg("alpha", alice, [operation("transfer", "gold", bob.address, amount)])
    return sign_bundle(builder.build(alice, account.sequences[nonce_key], account.height, nonce_key=nonce_key), [alice])


async def get_gold(homes: Homes, name: str, account: str) -> int:
    """Return a named account's gold on alpha according to one node."""
    key = make_balance_key("gold", homes.accounts[account].address)
    async with homes.client(name) as client:
        return int((await client.call("seq_getState", {"rollup": "alpha", "key": key}))["value"])


async def get_commitments(homes: Homes, name: str, until: int) -> list[str]:
    """Return the commitment digests of heights 1..until as this node computed them."""
    found: list[str] = []
    async with homes.client(name) as client:
        while len(found) < until:
            blocks = (await client.call("seq_getBlocks", {"from": len(found) + 1, "until": until + 1}))["blocks"]
            found.extend(block["commitment"]["digest"] for block in blocks)
    return found


async def get_metrics(homes: Homes, name: str, text: str) -> list[float]:
    """Return the values of a node's metric samples whose line contains `text`."""
    async with httpx.AsyncClient(verify=False) as client:
        lines = (await client.get(f"{homes.get_url(name)}/metrics")).raise_for_status().text.splitlines()
    return [float(line.rpartition(" ")[2]) for line in lines if text in line and not line.startswith("#")]


def read_log(homes: Homes, name: str) -> list[dict[str, Any]]:
    """Return the entries of a node's event log."""
    return [json.loads(line) for line in (homes.get_home(name) / EVENT_LOG_FILE).read_text().splitlines()]


def read_votes(homes: Homes, name: str) -> set[VoteRecord]:
    """Return the records in a node's vote log, except that of its owner."""
    _, records = read_records(homes.get_home(name) / "votes")
    return {record for record in records if record.kind is not RecordKind.OWNER}
