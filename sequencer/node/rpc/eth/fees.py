"""The Ethereum methods that suggest fees and report past ones. All fees are in wei per unit of gas."""

from bisect import bisect_left
from functools import partial
from itertools import accumulate
from typing import Any

from msgspec import Struct

from sequencer.api import ethereum as api
from sequencer.api.encoding import from_json
from sequencer.api.errors import ErrorCode, RpcError
from sequencer.api.methods import NoParams
from sequencer.node.extensions.development.provider import ProviderError
from sequencer.node.http.cpu_budget import cpu_checkpoint
from sequencer.node.rpc.eth.chain import EthChain, make_error
from sequencer.node.rpc.eth.objects import BlockFormatter, Json, run_on_block
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.ethereum.block import MIN_BASE_FEE, Header

MAX_FEE_HISTORY_BLOCKS = 128


def suggest_tip(base_fee: int) -> int:
    """Return a suggested priority fee in wei per gas (A42).

    It is 0 on an uncongested rollup, and otherwise about what the base fee can gain in two seconds.
    """
    return 0 if base_fee <= MIN_BASE_FEE else base_fee // 8


async def get_priority_fee(chain: EthChain, params: NoParams) -> str:
    """Return a priority fee for the next block."""
    return hex(suggest_tip(chain.next_base_fee))


async def get_base_fee(chain: EthChain, params: NoParams) -> str:
    """Return the base fee of the next block."""
    return hex(chain.next_base_fee)


async def get_gas_price(chain: EthChain, params: NoParams) -> str:
    """Return the base fee of the next block plus the suggested priority fee."""
    base_fee = chain.next_base_fee
    return hex(base_fee + suggest_tip(base_fee))


def check_percentiles(percentiles: tuple[float, ...] | None) -> None:
    """Raise `DecodeError` unless the percentiles of `eth_feeHistory` ascend."""
    if percentiles and list(percentiles) != sorted(percentiles):
        raise DecodeError("$.percentiles", "must be in ascending order")


async def get_fee_history(chain: EthChain, params: api.FeeHistoryParams) -> Json:
    """Return the fees of recent blocks. The range is shortened to the limit and to the blocks that the node has."""
    head = chain.head
    newest = chain.resolve_number(params.newest)
    percentiles = params.percentiles
    if newest > head.number:
        raise make_error(f"request beyond head block: requested {newest}, head {head.number}")
    check_percentiles(percentiles)
    headers = list[Header]()
    rewards = list[list[str]]()
    oldest = max(0, newest + 1 - min(params.count, MAX_FEE_HISTORY_BLOCKS))
    for number in reversed(range(max(oldest, chain.first_local_number), newest + 1)):
        await cpu_checkpoint()
        try:
            (block,), _ = await chain.read_blocks(range(number, number + 1))
        except RpcError as error:
            if error.code is not ErrorCode.PRUNED_HISTORY or not (headers or number == head.number):
                raise
            if not headers:  # The state has the head's header, but rewards would need its transactions.
                headers = [head]
                percentiles = ()
            break
        headers.insert(0, block.header)
        if percentiles:
            rewards.insert(0, await run_on_block(block, partial(_compute_rewards, percentiles)))
    fees = [header.base_fee_per_gas for header in headers]
    ratios = [header.gas_used / header.gas_limit for header in headers]
    if oldest < chain.first_local_number == newest + 1 - len(headers):
        try:
            earlier = await _read_upstream_fees(chain, oldest, percentiles or ())
        except ProviderError:
            if not headers:  # Otherwise a shorter range is a valid answer, with which a wallet can still send.
                raise
        else:
            fees[:0] = earlier.base_fee_per_gas[: len(earlier.gas_used_ratio)]
            ratios[:0] = earlier.gas_used_ratio
            rewards[:0] = [list(map(hex, tips)) for tips in earlier.reward or ()]
    if ratios:
        following = await chain.get_block(newest + 1)
        fees.append(chain.next_base_fee if following is None else following.header.base_fee_per_gas)
    history: Json = {
        "oldestBlock": hex(newest + 1 - len(ratios)),
        "baseFeePerGas": list(map(hex, fees)),
        "gasUsedRatio": ratios,
    }
    if percentiles:
        return raise_rewards(history | {"reward": rewards}, chain.pool.suggest_tip())
    return history


class _UpstreamFees(Struct, rename="camel"):
    base_fee_per_gas: tuple[api.Quantity, ...] = ()
    gas_used_ratio: tuple[float, ...] = ()
    reward: tuple[tuple[api.Quantity, ...], ...] | None = None


async def _read_upstream_fees(chain: EthChain, oldest: int, percentiles: tuple[float, ...]) -> _UpstreamFees:
    """Return the upstream's fee history from a block up to the pin. The provider may omit the oldest blocks."""
    assert chain.upstream is not None
    pin = chain.upstream.pin
    count = pin.number + 1 - oldest
    answer = await chain.upstream.provider.forward(
        pin, dict[str, Any], "eth_feeHistory", hex(count), hex(pin.number), percentiles
    )
    try:
        history = from_json(answer, _UpstreamFees)
    except DecodeError as error:
        raise ProviderError(chain.rollup.name, f"the fee history is malformed: {error}; check the provider") from None
    count = len(history.gas_used_ratio)
    if len(history.base_fee_per_gas) < count or (percentiles and len(history.reward or ()) != count):
        raise ProviderError(chain.rollup.name, "the arrays of the fee history differ in length; check the provider")
    return history


def raise_rewards(history: Json, tip: int) -> Json:
    """Return a fee history in which every priority fee is at least `tip`, the one that a gateway asks for.

    cast and other clients choose their priority fee from the history alone.
    """
    if not tip or not isinstance(rewards := history.get("reward"), list):
        return history
    return history | {
        "reward": [[hex(max(int(reward, 16), tip)) for reward in block_rewards] for block_rewards in rewards]
    }


def _compute_rewards(percentiles: tuple[float, ...], formatter: BlockFormatter) -> list[str]:
    """Return the priority fees at percentiles of the block's gas. Forced transactions can pay below the base fee."""
    base_fee = formatter.block.header.base_fee_per_gas
    tips = sorted(
        (max(0, formatter.decode(index).get_gas_price(base_fee) - base_fee), included.gas_used)
        for index, included in enumerate(formatter.block.transactions)
    ) or [(0, 0)]
    totals = list(accumulate(gas for _, gas in tips))
    return [hex(tips[bisect_left(totals, int(totals[-1] * percentile / 100))][0]) for percentile in percentiles]
