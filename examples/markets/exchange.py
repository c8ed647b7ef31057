"""The limit orders and transactions of the `Exchange` contract. See examples/README.md.

Chains are EIP-155 ids, and amounts are in the tokens' base units.
"""

import secrets
from typing import NamedTuple

from msgspec import structs

from examples.typed_data import hash_typed_data
from sequencer.sdk import LocalError
from sequencer.sdk.abi import decode_result, encode_call, parse_signature
from sequencer.sdk.evm import (
    CREATE2_DEPLOYER,
    Call,
    EvmClient,
    compute_create2_address,
    get_address,
    load_contract,
    sign_digest,
)
from sequencer.sdk.rpc import Address, Data, Hash, Quantity, Quantity64, StrictStruct

MAX_AMOUNT = 2**128 - 1
MATCH_GAS = 500_000
"""A fixed limit, because a maker could make an estimate too low and have the other order blamed for the failure."""
_ORDER_FIELDS = {
    "maker": "address",
    "sellChain": "uint256",
    "sellToken": "address",
    "sellAmount": "uint128",
    "buyChain": "uint256",
    "buyToken": "address",
    "buyAmount": "uint128",
    "expiry": "uint64",
    "salt": "bytes32",
}
_ORDER = f"({','.join(_ORDER_FIELDS.values())})"
_FILL = f"({_ORDER},bytes,uint128)"
_SELECTOR_BYTES = 4


class Asset(NamedTuple):
    """An ERC-20 token on one chain."""

    chain: int
    token: bytes


class LimitOrder(StrictStruct, frozen=True, rename="camel"):
    """An offer to sell up to `sell_amount`, at the rate of `buy_amount` for all of it."""

    maker: Address
    sell_chain: Quantity
    sell_token: Address
    sell_amount: Quantity
    buy_chain: Quantity
    buy_token: Address
    buy_amount: Quantity
    expiry: Quantity64
    """The last Unix time at which the order is valid."""
    salt: Hash

    @property
    def sold(self) -> Asset:
        return Asset(self.sell_chain, self.sell_token)

    @property
    def bought(self) -> Asset:
        return Asset(self.buy_chain, self.buy_token)


class SignedOrder(StrictStruct, frozen=True):
    """An order with its maker's EIP-712 signature."""

    order: LimitOrder
    signature: Data


class Fill(NamedTuple):
    """An order, and the amount that its maker gives in one match."""

    signed: SignedOrder
    amount: int


class Unfillable(NamedTuple):
    """The contract's error for an order that makes a match fail."""

    order_id: bytes
    reason: str


class Exchange:
    """The contract, which has the same address on every chain."""

    def __init__(self, salt: bytes = bytes(32)) -> None:
        self._salt = salt
        self._initcode = load_contract("Exchange").bytecode
        self.address = compute_create2_address(salt, self._initcode)

    def hash_order(self, order: LimitOrder) -> bytes:
        """Return the digest that the maker signs, which is also the order's id. Raise `LocalError` for a bad amount."""
        if not (0 < order.sell_amount <= MAX_AMOUNT and 0 < order.buy_amount <= MAX_AMOUNT):
            raise LocalError("order: sellAmount and buyAmount must be positive and below 2**128")
        values = dict(zip(_ORDER_FIELDS, structs.astuple(order), strict=True))
        return hash_typed_data(
            name="Exchange",
            chain=order.sell_chain,
            contract=self.address,
            struct="Order",
            fields=_ORDER_FIELDS,
            values=values,
        )

    def sign_order(
        self, sold: Asset, sell_amount: int, bought: Asset, buy_amount: int, *, expiry: int, key: bytes
    ) -> SignedOrder:
        """Return a new order with a random salt."""
        order = LimitOrder(
            maker=get_address(key),
            sell_chain=sold.chain,
            sell_token=sold.token,
            sell_amount=sell_amount,
            buy_chain=bought.chain,
            buy_token=bought.token,
            buy_amount=buy_amount,
            expiry=expiry,
            salt=secrets.token_bytes(32),
        )
        return SignedOrder(order, sign_digest(key, self.hash_order(order)))

    async def fetch_available(self, evm: EvmClient, order: LimitOrder) -> int:
        """Return how much the order can sell now, given its expiry and fills and the maker's balance and allowance."""
        signature = f"getAvailable({_ORDER})(uint256)"
        return int(await evm.read(order.sell_chain, self.address, signature, structs.astuple(order)))

    def make_deployment(self, chain: int, *, key: bytes) -> Call:
        return Call(chain, CREATE2_DEPLOYER, self._salt + self._initcode, key=key)

    def make_approval(self, asset: Asset, amount: int, *, key: bytes) -> Call:
        """Let the sender's orders sell `amount` of an asset in total."""
        return Call(asset.chain, asset.token, encode_call("approve(address,uint256)", self.address, amount), key=key)

    def make_match(self, first: Fill, second: Fill, *, key: bytes) -> Call:
        """Fill two opposite orders in one transaction on the first one's chain. The sender keeps the spread."""
        fills = [(structs.astuple(signed.order), signed.signature, amount) for signed, amount in (first, second)]
        data = encode_call(f"matchOrders({_FILL},{_FILL},address)", *fills, get_address(key))
        return Call(first.signed.order.sell_chain, self.address, data, key=key, gas=MATCH_GAS)

    def make_cancellation(self, order: LimitOrder, *, key: bytes) -> Call:
        return Call(order.sell_chain, self.address, encode_call(f"cancel({_ORDER})", structs.astuple(order)), key=key)


def decode_unfillable(revert_data: bytes) -> Unfillable | None:
    """Return which order made a match fail and why, or None if the match reverted with another error."""
    if revert_data[:_SELECTOR_BYTES] != parse_signature("Unfillable(bytes32,string)").selector:
        return None
    order_id, reason = decode_result("()(bytes32,string)", revert_data[_SELECTOR_BYTES:])
    return Unfillable(order_id, reason)
