"""Use the guest's nodes from the host, and check that they keep every transfer that they acknowledge."""

import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from typing import Any

import httpx
from eth_account import Account

from scripts.check_deployment import guest
from scripts.check_deployment.shell import CheckError, report, require, wait_for

ACCOUNT = Account.from_key("0xac0974bec39a17e36ba4a6b4d238ff944bacb478cbed5efcae784d7bf4f2ff80")
"""Anvil's first account, which the guides fund."""
SEND_INTERVAL_SECONDS = 0.5
TIMEOUT_SECONDS = 60


class Node:
    """The RPC server behind one of the guest's ports."""

    def __init__(self, port: int) -> None:
        self.url = f"http://{guest.ADDRESS}:{port}"
        # A Service chooses a pod for each connection, so an old connection would hide that it has no ready pod.
        self._http = httpx.Client(base_url=self.url, timeout=TIMEOUT_SECONDS, headers={"connection": "close"})

    def call(self, method: str, *parameters: object, rollup: str = "evm-a") -> Any:
        """Return the result of an Ethereum method. Raise `CheckError` if the node refuses it or does not answer."""
        return self._post(f"/evm/{rollup}", method, parameters)

    def get_status(self) -> Any:
        """Return the result of `seq_status`."""
        return self._post("/", "seq_status", {})

    def _post(self, path: str, method: str, parameters: object) -> Any:
        request = {"jsonrpc": "2.0", "id": 1, "method": method, "params": parameters}
        try:
            response = self._http.post(path, json=request).json()
        except httpx.TransportError as error:
            raise CheckError(f"{method} at {self.url}: {error!r}") from None
        require("result" in response, f"{method} at {self.url}: {response}")
        return response["result"]

    def wait_until_healthy(self) -> None:
        """Wait until the node answers and reports no problem."""
        wait_for(f"{self.url} to be healthy", lambda: not self.get_status()["problems"])


class Transfers:
    """Sends transfers through one node. It never repeats one that was acknowledged, so a loss cannot go unnoticed."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._chain_id = int(node.call("eth_chainId"), 16)
        self._nonce = int(node.call("eth_getTransactionCount", ACCOUNT.address, "pending"), 16)
        self._blocks: dict[str, str | None] = {}
        """For each acknowledged transfer's hash, the block hash of the first receipt that was seen."""

    def send_until(self, stop: threading.Event) -> None:
        """Send transfers and collect their receipts, also while the node is unavailable at times."""
        while not stop.wait(SEND_INTERVAL_SECONDS):
            with suppress(CheckError):
                self._collect_receipts()
                self._send()

    def _send(self) -> None:
        fields: Any = {"to": "0x" + "11" * 20, "value": 1, "gas": 21_000, "gasPrice": 10**11}
        signed = ACCOUNT.sign_transaction(fields | {"chainId": self._chain_id, "nonce": self._nonce})
        try:
            self._blocks[self._node.call("eth_sendRawTransaction", signed.raw_transaction.to_0x_hex())] = None
        except CheckError as error:
            if "nonce too low" not in str(error):  # That means that an attempt without an answer has been executed.
                raise
        self._nonce += 1

    def _find_block(self, transaction_hash: str) -> str | None:
        receipt = self._node.call("eth_getTransactionReceipt", transaction_hash)
        return None if receipt is None else str(receipt["blockHash"])

    def _collect_receipts(self) -> None:
        for transaction_hash, block in self._blocks.items():
            self._blocks[transaction_hash] = block or self._find_block(transaction_hash)
            if self._blocks[transaction_hash] is None:
                return

    def wait_for_more(self, count: int) -> None:
        """Wait until the node has acknowledged `count` further transfers."""
        target = len(self._blocks) + count
        wait_for(f"{count} acknowledged transfers", lambda: len(self._blocks) >= target)

    def verify(self) -> None:
        """Require a receipt for every acknowledged transfer, in the block in which it was first seen."""
        last_hash = list(self._blocks)[-1]
        wait_for(f"the receipt of the acknowledged transfer {last_hash}", lambda: self._find_block(last_hash))
        for transaction_hash, first_block in self._blocks.items():
            block = self._find_block(transaction_hash)
            require(block, f"the acknowledged transfer {transaction_hash} has no receipt")
            require(first_block in (None, block), f"the transfer {transaction_hash} has moved to another block")
        report(f"all {len(self._blocks)} acknowledged transfers have their receipts")


@contextmanager
def keep_sending(node: Node) -> Iterator[None]:
    """Send transfers before, during and after the body, and raise `CheckError` if an acknowledged one is lost."""
    node.wait_until_healthy()
    transfers = Transfers(node)
    stop = threading.Event()
    with ThreadPoolExecutor() as executor:
        sender = executor.submit(transfers.send_until, stop)
        try:
            transfers.wait_for_more(5)
            yield
            transfers.wait_for_more(2)
        finally:
            stop.set()
            sender.result()
    transfers.verify()
