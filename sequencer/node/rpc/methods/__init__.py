"""The handlers of the JSON-RPC methods. `HANDLERS` binds each to its signature in `sequencer.api.methods`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from sequencer.api import methods
from sequencer.node.rpc.dispatch import Handler
from sequencer.node.rpc.methods import blocks, bridge, bundles, claims, network, proofs, staking, state, transactions

_BINDINGS = (
    Handler(methods.SEND_TRANSACTION, transactions.send_transaction),
    Handler(methods.SEND_BUNDLE, transactions.send_transaction),
    Handler(methods.SEND_TRANSACTIONS, transactions.send_transactions),
    Handler(methods.SIMULATE_BUNDLE, transactions.simulate_bundle),
    Handler(methods.GET_TRANSACTION_RECEIPT, transactions.get_receipt),
    Handler(methods.GET_BUNDLE_RECEIPT, bundles.get_bundle_receipt),
    Handler(methods.GET_BLOCK, blocks.get_block),
    Handler(methods.GET_BLOCKS, blocks.get_blocks),
    Handler(methods.GET_STATE, state.get_state),
    Handler(methods.GET_ACCOUNT, state.get_account),
    Handler(methods.GET_PROOF, proofs.get_proof),
    Handler(methods.GET_CLAIMS, claims.get_claims),
    Handler(methods.GET_SOLVENCY, claims.get_solvency),
    Handler(methods.STATUS, network.get_status),
    Handler(methods.BRIDGE_STATUS, bridge.get_bridge_status),
    Handler(methods.VALIDATORS, network.get_validators),
    Handler(methods.GET_NEXT_COMMITTEE, proofs.get_next_committee),
    Handler(methods.GET_EPOCH_CHANGES, network.get_epoch_changes),
    Handler(methods.GET_STAKES, staking.get_stakes),
    Handler(methods.GET_SLASHINGS, staking.get_slashings),
    Handler(methods.VOTES, network.get_votes),
    Handler(methods.ROLLUPS, network.get_rollups),
    Handler(methods.GENESIS, network.get_genesis),
    Handler(methods.GET_EVIDENCE, network.get_evidence),
    Handler(methods.SUBSCRIBE, network.subscribe),
    Handler(methods.DISCOVER, network.discover),
    Handler(methods.DEV_ACCOUNTS, state.get_dev_accounts),
    Handler(methods.DEV_GET_ENTRIES, state.get_entries),
)
HANDLERS: Mapping[str, Handler[Any, Any]] = {handler.method.name: handler for handler in _BINDINGS}
