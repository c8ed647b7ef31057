"""Serve a `Solver` over JSON-RPC. Traders connect with `examples.markets.solver_client.SolverClient`."""

import time
from dataclasses import dataclass

import trio

from examples.markets.routing import Holding, Order
from examples.markets.solver import DeclinedError, Solver
from examples.markets.solver_client import FILL, QUOTE, FillParams, FillResponse, Offer, QuoteParams, QuoteResponse
from sequencer.node.toolkit import JsonRpcServer, Params, RpcConfig
from sequencer.sdk import Bundle, Client, DecodeError, LocalError, RejectedError, SequencerError, Status
from sequencer.sdk.rpc import Amount, ErrorCode, RpcError, decode


@dataclass(frozen=True, slots=True)
class SolverServer:
    """Answers traders, and sends their fills through `client`, whose nodes the solver trusts."""

    solver: Solver
    client: Client

    async def start(self, nursery: trio.Nursery, config: RpcConfig | None = None) -> str:
        """Serve until `nursery` is cancelled, by default on a free loopback port. Return the URL."""
        return await JsonRpcServer(config or RpcConfig(), {"/": self._invoke}).start(nursery)

    async def _invoke(self, method: str, parameters: Params) -> object:
        try:
            if method == QUOTE.name:
                return await self._quote(QUOTE.read_params(parameters))
            if method == FILL.name:
                return await self._fill(FILL.read_params(parameters))
        except DeclinedError as error:
            raise RpcError(ErrorCode.REJECTED, str(error), {"reason": "DECLINED"}) from None
        except (DecodeError, LocalError) as error:
            raise RpcError(ErrorCode.INVALID_PARAMS, str(error)) from None
        except SequencerError as error:  # Its text may contain the URL of a private node.
            raise RpcError(ErrorCode.UNAVAILABLE, "the solver's node failed; a fill may still execute") from error
        raise RpcError(ErrorCode.METHOD_NOT_FOUND, f"method: must be {QUOTE.name} or {FILL.name}")

    async def _quote(self, request: QuoteParams) -> QuoteResponse:
        source = Holding(request.source_rollup, request.source_asset)
        target = Holding(request.target_rollup, request.target_asset)
        order = Order(source, target, request.amount)
        quote = self.solver.quote(order, int(time.time()))
        return QuoteResponse(None if quote is None else Offer(quote.solver, Amount(quote.amount_out)))

    async def _fill(self, request: FillParams) -> FillResponse:
        """Sign and send a fill, and answer once it has committed or aborted, or raise `DeclinedError`.

        A fill that the solver already counts is answered at once.
        """
        bundle = decode(request.bundle, Bundle, "bundle")
        payer = await self.client.get_account(bundle.payer)
        # A node may reject a second copy although the first executes, which must not release the payout.
        if self.solver.is_counted(bundle.id):
            return FillResponse(bundle.id)
        expected = payer.pending_sequences[bundle.nonce_key]
        # After a gap the bundle would wait in the mempool, and the trader could choose whether it executes.
        if bundle.sequence != expected:
            raise DeclinedError(f"sequence: must be the payer's next one, which is {expected}")
        signed = self.solver.sign(bundle, request.signature, int(time.time()))
        try:
            receipt = await self.client.send_and_wait(signed)
        except RejectedError as error:
            self.solver.release(bundle.id)
            raise DeclinedError(f"bundle: the solver's node rejected it with {error.reason}") from None
        if receipt.status is not Status.COMMIT:
            self.solver.release(bundle.id)
        return FillResponse(bundle.id)
