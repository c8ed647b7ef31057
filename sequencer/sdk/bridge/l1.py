"""Read from and send transactions to the L1 through the standard Ethereum JSON-RPC API."""

from __future__ import annotations

from typing import TypeVar

import anyio
from msgspec import Struct

from sequencer.api.encoding import from_json, to_hex
from sequencer.api.ethereum import Data, Quantity
from sequencer.protocol.ethereum.transaction import Transaction, get_address, sign_transaction
from sequencer.sdk.errors import ClientError, ResponseError, UnreachableError
from sequencer.sdk.transport import Endpoint

DEFAULT_MINING_SECONDS = 120.0
POLL_SECONDS = 0.2
GAS_MARGIN = 40_000
"""Added to an estimate, because another transaction may come first and leave two storage slots empty."""

_T = TypeVar("_T")


class L1Error(ClientError):
    """A request to the L1 failed. `reason` is the name of the contract's error if there is one, as in `WrongEpoch`."""

    def __init__(self, message: str, reason: str) -> None:
        super().__init__(message)
        self.reason = reason


class Log(Struct):
    """An event of a contract."""

    topics: list[Data]
    data: Data


class L1Receipt(Struct, rename="camel"):
    """The result of a mined transaction, which a reorganization can still undo."""

    transaction_hash: Data
    block_number: Quantity
    status: Quantity
    gas_used: Quantity
    logs: list[Log]
    contract_address: Data | None = None


class L1Block(Struct, rename="camel"):
    """The fields of a block header that the bridge uses."""

    number: Quantity
    timestamp: Quantity
    base_fee_per_gas: Quantity


class L1Client(Endpoint):
    """A connection to an Ethereum node, whose answers it trusts. Use it with `async with`."""

    async def query(self, result: type[_T], method: str, *parameters: object) -> _T:
        """Call a method and decode its result. Raises like `call`, or `DecodeError`."""
        return from_json(await self.call(method, list(parameters)), result)

    async def get_chain_id(self) -> int:
        return await self.query(Quantity, "eth_chainId")

    async def get_block(self, tag: str = "latest") -> L1Block:
        return await self.query(L1Block, "eth_getBlockByNumber", tag, False)

    async def get_balance(self, address: bytes) -> int:
        """Return an account's latest balance in wei."""
        return await self.query(Quantity, "eth_getBalance", address, "latest")

    async def send(self, key: bytes, to: bytes, data: bytes, value: int = 0, *, attempt: int | None = None) -> bytes:
        """Sign and send an EIP-1559 transaction, and return its hash. An empty `to` creates a contract.

        By default the transaction follows the sender's pending ones. With an `attempt`, it replaces the first of them
        instead, and its fees are a quarter higher for each attempt above 0.

        Raises:
            ResponseError: The call would revert, or the node refused the transaction.
            L1Error: The sender cannot pay for it.
        """
        sender = get_address(key)
        if (balance := await self.get_balance(sender)) <= value:
            problem = f"{to_hex(sender)} has {balance} wei on the L1, but needs {value} wei and gas"
            raise L1Error(f"{problem}; fund it or use another key", "insufficient_funds")
        call = {"from": sender, "data": data, "value": hex(value)} | ({"to": to} if to else {})
        gas = await self.query(Quantity, "eth_estimateGas", call, "latest") + GAS_MARGIN
        tip = await self.query(Quantity, "eth_maxPriorityFeePerGas")
        base_fee, markup = (await self.get_block()).base_fee_per_gas, 1.25 ** (attempt or 0)
        tag = "pending" if attempt is None else "latest"
        unsigned = Transaction(
            chain_id=await self.get_chain_id(),
            nonce=await self.query(Quantity, "eth_getTransactionCount", sender, tag),
            max_priority_fee_per_gas=int(markup * tip),
            max_fee_per_gas=int(markup * (2 * base_fee + tip)),
            gas=gas,
            to=to,
            value=value,
            data=data,
        )
        transaction = sign_transaction(unsigned, key)
        await self.call("eth_sendRawTransaction", [transaction.raw])
        return transaction.hash

    async def wait(self, transaction_hash: bytes, seconds: float = DEFAULT_MINING_SECONDS) -> L1Receipt:
        """Return the receipt of a transaction once it is mined. Raise `L1Error` if it fails or time runs out."""
        name, problem = f"the L1 transaction {to_hex(transaction_hash)}", ""
        with anyio.move_on_after(seconds):
            while True:
                try:
                    found = await self.call("eth_getTransactionReceipt", [transaction_hash])
                except (ResponseError, UnreachableError) as error:  # Giving up would invite a second payment.
                    found, problem = None, f" ({error})"
                if found is not None:
                    if (receipt := from_json(found, L1Receipt)).status != 1:
                        raise L1Error(f"{name} reverted; another one may have come first", "reverted")
                    return receipt
                await anyio.sleep(POLL_SECONDS)
        raise L1Error(f"{name} was not mined in time{problem}; it may still be", "not_mined")
