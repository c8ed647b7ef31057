"""Serve a `Matcher` over JSON-RPC."""

from dataclasses import dataclass

import trio

from examples.markets.exchange import SignedOrder
from examples.markets.matcher import Matcher
from sequencer.node.toolkit import JsonRpcServer, Params, RpcConfig
from sequencer.sdk import ClientError, DecodeError, LocalError
from sequencer.sdk.rpc import ErrorCode, Hash, Method, NoParams, RpcError, StrictStruct


class SubmitResponse(StrictStruct, frozen=True):
    """The order's EIP-712 digest."""

    id: Hash


class OrdersResponse(StrictStruct, frozen=True):
    """The open orders, best first, with the signatures that let anyone match them."""

    asks: list[SignedOrder]
    bids: list[SignedOrder]


SUBMIT_ORDER = Method("book_submitOrder", SignedOrder, SubmitResponse)
GET_ORDERS = Method("book_getOrders", NoParams, OrdersResponse)


@dataclass(frozen=True, slots=True)
class MatcherServer:
    """Takes orders from makers, who call it with `Endpoint(url).request`. `Matcher.run` settles them."""

    matcher: Matcher

    async def start(self, nursery: trio.Nursery, config: RpcConfig | None = None) -> str:
        """Serve until `nursery` is cancelled, by default on a free loopback port. Return the URL."""
        return await JsonRpcServer(config or RpcConfig(), {"/": self._invoke}).start(nursery)

    async def _invoke(self, method: str, parameters: Params) -> object:
        try:
            if method == SUBMIT_ORDER.name:
                signed = SUBMIT_ORDER.read_params(parameters)
                order_id = await self.matcher.submit(signed)
                return SubmitResponse(order_id)
            if method == GET_ORDERS.name:
                book = self.matcher.book
                return OrdersResponse(asks=[ask.signed for ask in book.asks], bids=[bid.signed for bid in book.bids])
        except (DecodeError, LocalError) as error:
            raise RpcError(ErrorCode.INVALID_PARAMS, str(error)) from None
        except ClientError as error:  # Its text may contain the URL of a private node.
            raise RpcError(ErrorCode.UNAVAILABLE, "the matcher's node failed; try again") from error
        raise RpcError(ErrorCode.METHOD_NOT_FOUND, f"method: must be {SUBMIT_ORDER.name} or {GET_ORDERS.name}")
