"""Routing of a trade through the pools of several `amm` rollups, or to a solver that quotes a better price.

Either way the trade is one bundle, so it is filled completely or not at all. Amounts are in an asset's smallest unit.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import combinations

from sequencer.sdk import (
    U64_MAX,
    Address,
    Argument,
    Bundle,
    BundleBuilder,
    Client,
    Genesis,
    Height,
    LocalError,
    Operation,
    compute_amount_out,
    find_standard_operations,
    make_reserve_key,
    operation,
)

MAX_HOPS = 3
VALID_SECONDS = 20
"""The validity of a trade. Whoever holds the signed bundle can choose when to send it."""


@dataclass(frozen=True, slots=True, order=True)
class Holding:
    """An asset on a named rollup."""

    rollup: str
    asset: str

    def __str__(self) -> str:
        return f"{self.asset} on {self.rollup}"


@dataclass(frozen=True, slots=True)
class Order:
    """The intent to sell exactly `amount` of `source` for as much of `target` as possible."""

    source: Holding
    target: Holding
    amount: int

    def __post_init__(self) -> None:
        if not 1 <= self.amount <= U64_MAX:
            raise LocalError(f"amount: must be in 1..{U64_MAX}, not {self.amount}")
        if self.source == self.target:
            raise LocalError(f"target: must differ from the source, which is {self.source}")


@dataclass(frozen=True, slots=True)
class Pool:
    """A constant-product pool with its two assets and their reserves."""

    rollup: str
    assets: tuple[str, str]
    reserves: tuple[int, int]


@dataclass(frozen=True, slots=True)
class Hop:
    """One swap of a route, with its predicted output."""

    rollup: str
    asset_in: str
    asset_out: str
    amount_out: int


@dataclass(frozen=True, slots=True)
class Route:
    """The swaps that fill an order. There are none if the order only moves an asset to another rollup."""

    order: Order
    hops: tuple[Hop, ...]

    @property
    def amount_out(self) -> int:
        """The output if no reserve changes before the bundle executes."""
        return self.hops[-1].amount_out if self.hops else self.order.amount


@dataclass(frozen=True, slots=True)
class Quote:
    """A solver's offer to fill an order from its own funds. It is not binding until the solver signs the bundle."""

    order: Order
    solver: Address
    amount_out: int


async def fetch_pools(client: Client, assets: Iterable[str], height: Height | None = None) -> list[Pool]:
    """Return the pools between `assets` on all embedded rollups, with reserves that are proven at a recent `height`.

    The default is the latest certified height.

    Raises:
        VerificationError: The node returned an invalid proof.
    """

    async def fetch_reserve(rollup: str, asset: str, other: str) -> int:
        """Return the proven amount of `asset` in the pool that trades it for `other`, or 0 if there is none."""
        nonlocal height
        proven = await client.get_state_proof("state", rollup=rollup, key=make_reserve_key(asset, other), height=height)
        height = proven.height  # All reserves must belong to one state.
        return proven.value if isinstance(proven.value, int) else 0

    pairs = list(combinations(sorted(set(assets)), 2))
    pools = []
    for rollup in client.genesis.rollups:
        if rollup.is_external or not {"swap", "burn", "mint"} <= find_standard_operations(rollup):
            continue
        for first, second in pairs:
            first_reserve = await fetch_reserve(rollup.name, first, second)
            if first_reserve:
                second_reserve = await fetch_reserve(rollup.name, second, first)
                pools.append(Pool(rollup.name, assets=(first, second), reserves=(first_reserve, second_reserve)))
    return pools


def find_route(order: Order, pools: Iterable[Pool]) -> Route | None:
    """Return the route with the largest output, and among those the shortest, or None if there is no route.

    A route passes the whole amount through at most `MAX_HOPS` distinct pools. Sequencing fees are not considered.
    """
    by_asset: defaultdict[str, list[Pool]] = defaultdict(list)
    for pool in pools:
        if all(pool.reserves):
            for asset in pool.assets:
                by_asset[asset].append(pool)

    def extend(hops: tuple[Hop, ...], asset: str, amount: int) -> Iterator[Route]:
        """Yield every route that begins with `hops`, after which the trader has `amount` of `asset`."""
        if asset == order.target.asset:
            yield Route(order, hops)
        if len(hops) == MAX_HOPS:
            return
        for pool in by_asset[asset]:
            if any(hop.rollup == pool.rollup and {hop.asset_in, hop.asset_out} == set(pool.assets) for hop in hops):
                continue
            side = pool.assets.index(asset)
            asset_out = pool.assets[1 - side]
            amount_out = compute_amount_out(pool.reserves[side], pool.reserves[1 - side], amount)
            if amount_out:
                next_hop = Hop(pool.rollup, asset_in=asset, asset_out=asset_out, amount_out=amount_out)
                yield from extend((*hops, next_hop), asset_out, amount_out)

    routes = extend((), order.source.asset, order.amount)
    return max(routes, key=lambda route: (route.amount_out, -len(route.hops)), default=None)


def find_best_fill(order: Order, pools: Iterable[Pool], quotes: Sequence[Quote] = ()) -> Route | Quote | None:
    """Return the route or the quote for this order that pays most, or None if there is neither.

    A route wins a tie, because it cannot decline.
    """
    route = find_route(order, pools)
    fills: list[Route | Quote] = [] if route is None else [route]
    fills += [quote for quote in quotes if quote.order == order]
    return max(fills, key=lambda fill: fill.amount_out, default=None)


def build_fill(
    genesis: Genesis,
    trader: Address,
    fill: Route | Quote,
    min_out: int,
    sequence: int,
    timestamp: int,
    nonce_key: int = 0,
) -> Bundle:
    """Return the unsigned bundle of a trade that expires `VALID_SECONDS` after the current `timestamp`, in seconds.

    It aborts rather than wait for another bundle (A26), which could make it execute long after it has expired. Raises
    like `add_fill`.
    """
    builder = add_fill(BundleBuilder(genesis), trader, fill, min_out)
    # It is valid from height 0, because a solver's node may be behind the trader's.
    return builder.build(
        trader, sequence, valid_from=0, nonce_key=nonce_key, valid_until=timestamp + VALID_SECONDS, no_wait=True
    )


def add_fill(builder: BundleBuilder, trader: Address, fill: Route | Quote, min_out: int) -> BundleBuilder:
    """Append the legs of a trade, and return the builder. The bundle aborts if the trader gets less than `min_out`.

    Use this to combine a route with other legs. A solver accepts only the bundle of `build_fill`.

    Raises:
        LocalError: `min_out` is zero or more than the fill pays, or a quote names the trader as its solver.
    """
    if not 1 <= min_out <= fill.amount_out:
        raise LocalError(f"min_out: must be in 1..{fill.amount_out}, which is what the fill pays, not {min_out}")
    if isinstance(fill, Quote):
        _add_quote(builder, trader, fill)
    else:
        _add_route(builder, trader, fill, min_out)
    return builder


def _add_quote(builder: BundleBuilder, trader: Address, quote: Quote) -> None:
    """Append the trader's payment and the solver's payout."""
    if quote.solver == trader:  # The bundle would commit without a second signature, and trade nothing.
        raise LocalError("solver: is the trader's own address; ignore this quote")
    order = quote.order
    payment = operation("transfer", order.source.asset, quote.solver, order.amount)
    builder.add_leg(order.source.rollup, trader, [payment])
    payout = operation("transfer", order.target.asset, trader, quote.amount_out)
    builder.add_leg(order.target.rollup, quote.solver, [payout])


def _add_route(builder: BundleBuilder, trader: Address, route: Route, min_out: int) -> None:
    """Append a leg for each swap, and the legs that move the funds between rollups."""
    held = route.order.source
    amount: Argument = route.order.amount

    def move_to(rollup: str) -> list[Operation]:
        """Burn the funds where they are, and return the mint with which the next leg must start (A20).

        Return no operation if they are already on `rollup`.
        """
        if rollup == held.rollup:
            return []
        builder.add_leg(held.rollup, trader, [operation("burn", held.asset, amount)])
        return [operation("mint", held.asset, trader, amount)]

    for number, hop in enumerate(route.hops, start=1):
        mint = move_to(hop.rollup)
        # Only the last output matters to the trader, so the earlier swaps accept any amount.
        hop_min_out = min_out if number == len(route.hops) else 1
        swap = operation("swap", hop.asset_in, hop.asset_out, amount, hop_min_out)
        builder.add_leg(hop.rollup, trader, [*mint, swap])
        held = Holding(hop.rollup, hop.asset_out)
        amount = builder.get_output("out")
    mint = move_to(route.order.target.rollup)
    if mint:
        builder.add_leg(route.order.target.rollup, trader, mint)
