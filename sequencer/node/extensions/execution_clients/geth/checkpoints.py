"""Turn a block's first transactions into state overrides with the same effect, and verify them by their state root."""

import secrets
from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple, TypeAlias

from sequencer.api.encoding import to_hex
from sequencer.node.extensions.execution_clients.geth.connection import (
    MAX_BLOCK_TIMEOUT_SECONDS,
    ZERO_HASH,
    Geth,
    format_call,
    format_header,
)
from sequencer.protocol.ethereum import rlp
from sequencer.protocol.ethereum.block import Header
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.vm.extensions.ethereum.execution import PRECOMPILES

Json: TypeAlias = dict[str, Any]
Overrides: TypeAlias = dict[str, Json]
"""geth's state overrides by address."""

_PRECOMPILES = frozenset(map(to_hex, PRECOMPILES))
_PAYER = to_hex(secrets.token_bytes(20))
"""The account that pays precompiles in simulations. It is secret, so that no contract can observe it."""
_PAYMENT_GAS = 100_000
_TIMEOUT = {"timeout": f"{MAX_BLOCK_TIMEOUT_SECONDS}s"}
_DIFF_TRACER = {"tracer": "prestateTracer", "tracerConfig": {"diffMode": True}}
_ACCESS_TRACER = {"tracer": "prestateTracer", "tracerConfig": {"disableCode": True, "includeEmpty": True}}
_CHANGE_TRACER = """{
    setup: function (config) { this.config = config; },
    fault: function () {},
    result: function (context, state) {
        if (context.txIndex !== %d) return null;
        var overrides = {};
        for (const [name, before] of Object.entries(JSON.parse(this.config))) {
            const address = toAddress(name);
            const balance = "0x" + state.getBalance(address).toString(16);
            const nonce = state.getNonce(address);
            const changes = overrides[name] = {stateDiff: {}};
            if (balance !== before.balance) changes.balance = balance;
            if (nonce !== (before.nonce || 0)) changes.nonce = "0x" + nonce.toString(16);
            if (changes.nonce && !before.codeHash) changes.code = toHex(state.getCode(address));
            for (const slot in before.storage) {
                const value = toHex(state.getState(address, toWord(slot)));
                if (value !== before.storage[slot]) changes.stateDiff[slot] = value;
            }
        }
        return overrides;
    }
}"""
"""Compares the state after the transaction with the given index to the accounts in its configuration."""


class Checkpoint(NamedTuple):
    """The effects of a block's first `length` transactions."""

    length: int
    overrides: Overrides
    payments: dict[str, int]
    """The wei that precompiles have received. geth disables a precompile even if only its balance is overridden."""

    def format_block(self, header: Header, transactions: Sequence[Transaction], *, pays_fees: bool = True) -> Json:
        """Return a block of `eth_simulateV1` with one call for each payment, and then the remaining transactions."""
        overrides = _omit_precompiles(self.overrides)
        fee = header.base_fee_per_gas if pays_fees else 0
        calls: list[Json] = []
        for address, wei in self.payments.items():
            # The new contract destroys itself, which pays the precompile without running it.
            call = {"from": _PAYER, "input": f"0x73{address[2:]}ff", "value": hex(wei)}
            calls.append(call | {"gas": hex(_PAYMENT_GAS), "gasPrice": hex(fee)})
        if calls:
            overrides[_PAYER] = {"balance": hex(sum(self.payments.values()) + len(calls) * _PAYMENT_GAS * fee)}
        calls += map(format_call, transactions[self.length :])
        return {"blockOverrides": format_header(header), "stateOverrides": overrides, "calls": calls}


BLOCK_START = Checkpoint(0, {}, {})


async def take_checkpoint(
    geth: Geth, header: Header, transactions: Sequence[Transaction], previous: Checkpoint, *, is_incremental: bool
) -> Checkpoint | None:
    """Return the checkpoint after these transactions, or None if geth's tracers misstate their effects.

    geth traces either a whole block, or one transaction on top of overrides. An incremental checkpoint needs a request
    for each transaction after the `previous` checkpoint, but does not run the earlier ones.
    """
    if is_incremental:
        overrides = await _trace_calls(geth, header, transactions[previous.length :], previous.overrides)
    else:
        overrides = _apply_diffs({}, await _trace_block(geth, header, transactions, _DIFF_TRACER))
    expected_root = await _compute_root(geth, header, previous.format_block(header, transactions, pays_fees=False))

    async def is_exact(overrides: Overrides) -> bool:
        payer = {_PAYER: {"nonce": hex(len(previous.payments))}} if previous.payments else {}
        block = {"blockOverrides": format_header(header), "stateOverrides": overrides | payer}
        return await _compute_root(geth, header, block) == expected_root

    if not await is_exact(overrides):
        # The fast tracer can be misled, for example by a `SELFDESTRUCT` that is reverted.
        overrides = await _compare_states(geth, header, transactions)
        if not await is_exact(overrides):
            return None
    payments = {}
    for address in sorted(_PRECOMPILES.intersection(overrides)):
        before = await geth.rpc.call("eth_getBalance", [address, header.parent_hash])
        payments[address] = int(overrides[address]["balance"], 16) - int(before, 16)
    return Checkpoint(len(transactions), overrides, payments)


async def _compute_root(geth: Geth, header: Header, block: Json) -> str:
    (simulated,) = await geth.rpc.call("eth_simulateV1", [{"blockStateCalls": [block]}, header.parent_hash])
    return str(simulated["stateRoot"])


async def _trace_block(geth: Geth, header: Header, transactions: Sequence[Transaction], tracer: Json) -> list[Any]:
    # A block holds a typed transaction as a string, and a legacy one as a list (EIP-2718).
    body = [rlp.encode(transaction.raw) if transaction.type else transaction.raw for transaction in transactions]
    block = rlp.join([header.to_bytes(), rlp.join(body), rlp.encode(()), rlp.encode(())])
    return [trace["result"] for trace in await geth.rpc.call("debug_traceBlock", [block, tracer | _TIMEOUT])]


async def _trace_calls(
    geth: Geth, header: Header, transactions: Iterable[Transaction], overrides: Overrides
) -> Overrides:
    for transaction in transactions:
        changes = {"blockOverrides": format_header(header), "stateOverrides": _omit_precompiles(overrides)}
        parameters = [format_call(transaction), header.parent_hash, _DIFF_TRACER | _TIMEOUT | changes]
        overrides = _apply_diffs(overrides, [await geth.rpc.call("debug_traceCall", parameters)])
    return overrides


async def _compare_states(geth: Geth, header: Header, transactions: Sequence[Transaction]) -> Overrides:
    """List everything that the transactions access, and then run them again to read what has changed."""
    before: dict[str, Json] = {}
    for accessed in reversed(await _trace_block(geth, header, transactions, _ACCESS_TRACER)):
        for address, account in accessed.items():
            storage = before.get(address, {}).get("storage", {})
            storage |= account.get("storage", {})
            before[address] = account | {"storage": storage}
    tracer = {"tracer": _CHANGE_TRACER % (len(transactions) - 1), "tracerConfig": before}
    return _omit_unchanged((await _trace_block(geth, header, transactions, tracer))[-1])


def _apply_diffs(overrides: Overrides, diffs: Iterable[Json]) -> Overrides:
    """Return a copy of the overrides with the effects of further transactions, given their traces by `_DIFF_TRACER`."""
    result = {address: account | {"stateDiff": dict(account["stateDiff"])} for address, account in overrides.items()}
    for diff in diffs:
        for address in diff["pre"].keys() | diff["post"].keys():
            account = result.setdefault(address, {"stateDiff": {}})
            before = diff["pre"].get(address, {})
            # The tracer omits a destroyed account, which had nothing but a balance before the transaction (EIP-6780).
            after = diff["post"].get(address, {"balance": "0x0"})
            account |= {name: after[name] for name in ("balance", "code") if name in after}
            if "nonce" in after:
                account["nonce"] = hex(after["nonce"])
            account["stateDiff"] |= dict.fromkeys(before.get("storage", ()), ZERO_HASH)
            account["stateDiff"] |= after.get("storage", {})
    return _omit_unchanged(result)


def _omit_unchanged(overrides: Overrides) -> Overrides:
    return {address: account for address, account in overrides.items() if any(account.values())}


def _omit_precompiles(overrides: Overrides) -> Overrides:
    return {address: account for address, account in overrides.items() if address not in _PRECOMPILES}
