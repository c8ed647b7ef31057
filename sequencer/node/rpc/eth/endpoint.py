"""The method table of one EVM rollup."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, TypeAlias

from msgspec import Struct

from sequencer import __version__
from sequencer.api import ethereum as api
from sequencer.api import ethereum_traces as traces
from sequencer.api import otterscan as ots
from sequencer.api.methods import GET_RAW_BUNDLE, NETWORK_ID, SEND_RAW_BUNDLE, SIMULATE_RAW_BUNDLE, Method, NoParams
from sequencer.node.http.guard import EVM_PATH_PREFIX
from sequencer.node.http.limits import RpcLimits
from sequencer.node.rpc.backend import RpcBackend
from sequencer.node.rpc.dispatch import CallContext, Handler
from sequencer.node.rpc.eth import calls, fees, logs, queries, receipts, submission, txpool
from sequencer.node.rpc.eth.backend import EvmBackend
from sequencer.node.rpc.eth.chain import Chain
from sequencer.node.rpc.eth.development.controls import CLIENT_VERSION, Controls
from sequencer.node.rpc.eth.development.methods import list_development_methods
from sequencer.node.rpc.eth.development.wallet import Wallet
from sequencer.node.rpc.eth.filters import FilterTable
from sequencer.node.rpc.eth.scheduling import ExecutionSlots
from sequencer.node.rpc.eth.simulation import access_lists, blocks, bundles
from sequencer.node.rpc.eth.simulation.completion import fill_transaction
from sequencer.node.rpc.eth.tracing import address_search, debug_traces, otterscan, parity_traces
from sequencer.protocol.ethereum.block import COINBASE
from sequencer.protocol.ethereum.hashing import keccak

_Function: TypeAlias = Callable[[Chain, Any], Awaitable[object]]


class Endpoint:
    """The handlers and filters at `/evm/<name>`."""

    def __init__(self, node: RpcBackend, chain: Chain, slots: ExecutionSlots, controls: Controls) -> None:
        self.node = node
        self.filters = filters = FilterTable()
        self._chain = chain
        constants = {
            "web3_clientVersion": CLIENT_VERSION if node.genesis.is_development else f"sequencer/v{__version__}",
            "net_version": str(chain.rollup.chain_id),
            "net_listening": True,
            "eth_chainId": hex(chain.rollup.chain_id),
            "eth_accounts": (),
            "eth_coinbase": COINBASE,
            "eth_blobBaseFee": "0x1",
            "debug_getBadBlocks": (),
        }
        self.handlers = self.bind(
            *[(name, NoParams, partial(_get_constant, value)) for name, value in constants.items()],
            ("web3_sha3", api.DataParams, _hash_data),
            ("net_peerCount", NoParams, self._count_peers),
            ("eth_syncing", NoParams, queries.get_sync_state),
            ("eth_blockNumber", NoParams, queries.get_block_number),
            ("eth_gasPrice", NoParams, fees.get_gas_price),
            ("eth_baseFee", NoParams, fees.get_base_fee),
            ("eth_maxPriorityFeePerGas", NoParams, fees.get_priority_fee),
            ("eth_feeHistory", api.FeeHistoryParams, fees.get_fee_history),
            ("eth_getBalance", api.AccountParams, queries.get_balance),
            ("eth_getTransactionCount", api.AccountParams, queries.get_nonce),
            ("eth_getCode", api.AccountParams, queries.get_code),
            ("eth_getStorageAt", api.StorageParams, queries.get_storage),
            ("eth_getStorageValues", api.StorageValuesParams, queries.get_storage_values),
            ("eth_getBlockByNumber", api.BlockParams, queries.get_block),
            ("eth_getBlockByHash", api.BlockParams, queries.get_block),
            ("eth_getBlockReceipts", api.BlockParams, queries.get_block_receipts),
            ("eth_getBlockTransactionCountByNumber", api.BlockParams, queries.count_transactions),
            ("eth_getBlockTransactionCountByHash", api.BlockParams, queries.count_transactions),
            ("eth_getUncleCountByBlockNumber", api.BlockParams, queries.count_uncles),
            ("eth_getUncleCountByBlockHash", api.BlockParams, queries.count_uncles),
            ("eth_getTransactionByBlockNumberAndIndex", api.IndexParams, queries.get_transaction_at),
            ("eth_getTransactionByBlockHashAndIndex", api.IndexParams, queries.get_transaction_at),
            ("eth_getTransactionByHash", api.HashParams, queries.get_transaction),
            ("eth_getRawTransactionByHash", api.HashParams, queries.get_raw_transaction),
            ("eth_getTransactionReceipt", api.HashParams, partial(receipts.get_receipt, node)),
            ("eth_call", api.CallParams, partial(calls.call, slots)),
            ("eth_fillTransaction", api.TransactionParams, partial(fill_transaction, slots)),
            ("eth_estimateGas", api.CallParams, partial(calls.estimate_gas, slots)),
            ("eth_createAccessList", api.CallParams, partial(access_lists.create_access_list, slots)),
            ("eth_simulateV1", api.SimulateParams, partial(blocks.simulate_blocks, slots)),
            ("eth_sendRawTransactionSync", api.SyncSendParams, partial(receipts.send_and_wait, node)),
            ("eth_sendRawTransaction", api.DataParams, partial(submission.send_transaction, node)),
            ("eth_sendRawTransactionConditional", api.ConditionalParams, partial(submission.send_conditional, node)),
            ("eth_getLogs", api.LogParams, logs.get_logs),
            ("eth_newFilter", api.LogParams, filters.watch_logs),
            ("eth_newBlockFilter", NoParams, filters.watch_blocks),
            ("eth_newPendingTransactionFilter", api.PendingFilterParams, filters.watch_pending),
            ("eth_getFilterChanges", api.FilterParams, filters.get_changes),
            ("eth_getFilterLogs", api.FilterParams, filters.get_logs),
            ("eth_uninstallFilter", api.FilterParams, filters.uninstall),
            ("txpool_status", NoParams, txpool.get_status),
            ("txpool_content", NoParams, txpool.get_content),
            ("txpool_contentFrom", api.AddressParams, txpool.get_content_from),
            ("txpool_inspect", NoParams, txpool.inspect),
            ("debug_getRawHeader", api.BlockParams, queries.get_raw_header),
            ("debug_getRawBlock", api.BlockParams, queries.get_raw_block),
            ("debug_getRawReceipts", api.BlockParams, queries.get_raw_receipts),
            ("debug_getRawTransaction", api.HashParams, queries.get_raw_transaction),
            ("debug_traceTransaction", traces.DebugTransactionParams, partial(debug_traces.trace_transaction, slots)),
            ("debug_traceBlockByNumber", traces.DebugBlockParams, partial(debug_traces.trace_block, slots)),
            ("debug_traceBlockByHash", traces.DebugBlockParams, partial(debug_traces.trace_block, slots)),
            ("debug_traceCall", traces.DebugCallParams, partial(debug_traces.trace_call, slots)),
            ("trace_transaction", api.HashParams, partial(parity_traces.list_transaction_calls, slots)),
            ("trace_get", traces.TraceGetParams, partial(parity_traces.get_call, slots)),
            ("trace_block", traces.TraceBlockParams, partial(parity_traces.list_block_calls, slots)),
            ("trace_filter", traces.TraceFilterParams, partial(parity_traces.filter_calls, slots)),
            (
                "trace_replayTransaction",
                traces.ReplayTransactionParams,
                partial(parity_traces.replay_transaction, slots),
            ),
            ("trace_replayBlockTransactions", traces.ReplayBlockParams, partial(parity_traces.replay_block, slots)),
            ("trace_call", traces.TraceCallParams, partial(parity_traces.trace_call, slots)),
            ("trace_callMany", traces.TraceCallsParams, partial(parity_traces.trace_calls, slots)),
            ("trace_rawTransaction", traces.TraceRawParams, partial(parity_traces.trace_raw_transaction, slots)),
            ("erigon_getHeaderByNumber", api.BlockParams, otterscan.get_header),
            ("ots_getApiLevel", NoParams, partial(_get_constant, otterscan.API_LEVEL)),
            ("ots_hasCode", api.AccountParams, otterscan.has_code),
            ("ots_getBlockDetails", api.BlockParams, otterscan.get_block_details),
            ("ots_getBlockDetailsByHash", api.BlockParams, otterscan.get_block_details),
            ("ots_getBlockTransactions", ots.BlockPageParams, otterscan.get_block_transactions),
            ("ots_traceTransaction", api.HashParams, partial(otterscan.trace_transaction, slots)),
            ("ots_getInternalOperations", api.HashParams, partial(otterscan.list_operations, slots)),
            ("ots_getTransactionError", api.HashParams, partial(otterscan.get_error, slots)),
            ("ots_searchTransactionsBefore", ots.SearchParams, partial(address_search.search_before, slots)),
            ("ots_searchTransactionsAfter", ots.SearchParams, partial(address_search.search_after, slots)),
            ("ots_getTransactionBySenderAndNonce", ots.NonceParams, address_search.find_by_nonce),
            ("ots_getContractCreator", ots.ContractParams, partial(address_search.find_creator, slots)),
        )
        if node.genesis.is_development:
            self.handlers |= self.bind(*list_development_methods(controls, Wallet(node, slots)))
        network_methods: list[tuple[Method[Any, Any], _Function]] = [
            (NETWORK_ID, partial(_get_constant, node.genesis.chain_id)),
            (SEND_RAW_BUNDLE, partial(submission.send_bundle, node)),
            (SIMULATE_RAW_BUNDLE, partial(bundles.simulate_bundle, slots)),
            (GET_RAW_BUNDLE, partial(submission.get_bundle, node)),
        ]
        self.network_handlers = {each.name: Handler(each, partial(self._run, run)) for each, run in network_methods}
        """The methods that do not depend on the rollup. The node's root endpoint has them too."""
        self.handlers |= self.network_handlers

    def bind(self, *methods: tuple[str, type[Struct], _Function]) -> dict[str, Handler[Any, Any]]:
        """Return a handler for each method name, parameter struct and function."""
        return {name: Handler(Method(name, params, object), partial(self._run, run)) for name, params, run in methods}

    async def _run(self, function: _Function, call: CallContext, params: Struct) -> object:
        return await function(self._chain, params)

    async def _count_peers(self, chain: Chain, params: NoParams) -> str:
        return hex((await self.node.get_status()).peers)


def make_endpoints(node: RpcBackend, backend: EvmBackend, limits: RpcLimits) -> dict[str, Endpoint]:
    """Return the endpoint of each embedded EVM rollup by its path."""
    genesis, slots, controls = node.genesis, ExecutionSlots(), Controls(node)
    rollups = map(genesis.get_rollup, genesis.item_rules.evm_rollups.values())
    chains = [Chain(backend, genesis, rollup, limits) for rollup in rollups]
    return {EVM_PATH_PREFIX + chain.rollup.name: Endpoint(node, chain, slots, controls) for chain in chains}


async def _get_constant(value: object, chain: Chain, params: NoParams) -> object:
    return value


async def _hash_data(chain: Chain, params: api.DataParams) -> bytes:
    return keccak(params.data)
