"""An agent that keeps an account's holdings near target shares, and can be killed at any moment.

`plan_move` is a pure function from proven state to at most one bundle. `Agent` writes that bundle to its journal before
it sends it, and plans nothing else until a proof shows that the bundle was included or has expired.
"""

import enum
import fcntl
import math
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from fractions import Fraction
from itertools import permutations
from numbers import Rational
from pathlib import Path

import anyio
import msgspec

from examples.markets.routing import VALID_SECONDS, Holding, Order, Pool, Route, add_fill, fetch_pools, find_route
from sequencer.node.toolkit import Disk
from sequencer.sdk import (
    MAX_NONCE_KEY,
    U64_MAX,
    Account,
    Address,
    Bundle,
    BundleBuilder,
    Client,
    Genesis,
    Height,
    InRange,
    LocalError,
    NotFinalError,
    RejectedError,
    SignedBundle,
    compute_fee,
    find_standard_operations,
    make_balance_key,
    sign_bundle,
)
from sequencer.sdk.rpc import decode

MAX_HOLDINGS = 8
POLL_SECONDS = 0.1


@dataclass(frozen=True, slots=True)
class Policy:
    """The owner's instructions. A value is an amount multiplied by its asset's price."""

    targets: Mapping[Holding, Fraction]
    """Each holding's share of the total value. The holdings must be on embedded built-in rollups."""
    prices: Mapping[str, int]
    """The value of one unit of each asset that routes may use. Pool prices are not used, as anyone can move them."""
    tolerance: Fraction
    """How far a share may be from its target before the agent acts."""
    max_slippage: Fraction
    """The fraction of its value that one trade may lose."""
    loss_budget: int
    """The value that all trades together may lose."""
    fee_budget: int
    """The fee units that all bundles together may cost."""
    nonce_key: int = MAX_NONCE_KEY
    """The account's nonce key, which nothing else may use."""

    def __post_init__(self) -> None:
        shares = self.targets.values()
        if not all(isinstance(share, Rational) for share in shares):
            raise LocalError("targets: must be exact, such as Fraction(1, 2), and not floats")
        if not 2 <= len(shares) <= MAX_HOLDINGS or sum(shares) != 1 or min(shares) < 0:
            raise LocalError(f"targets: must be 2..{MAX_HOLDINGS} non-negative shares that add up to 1")
        if any(self.prices.get(holding.asset, 0) <= 0 for holding in self.targets):
            raise LocalError("prices: must have a positive price for every asset in targets")
        if not 0 <= self.max_slippage < self.tolerance < 1:
            raise LocalError("tolerance: must be below 1 and above max_slippage, or a trade could trigger the next")
        if not 0 <= self.nonce_key <= MAX_NONCE_KEY:
            raise LocalError(f"nonce_key: must be in 0..{MAX_NONCE_KEY}, not {self.nonce_key}")


@dataclass(frozen=True, slots=True)
class Snapshot:
    """An account's state and the pools, all proven at one height."""

    timestamp: int
    """The time in seconds of that height or of a later one, from which a bundle's validity counts."""
    sequence: int
    balances: Mapping[Holding, int]
    pools: Sequence[Pool]


@dataclass(frozen=True, slots=True)
class Move:
    """An unsigned bundle with upper bounds on its fee and on the value that it loses."""

    bundle: Bundle
    max_fee: int
    max_loss: int


def compute_surpluses(policy: Policy, balances: Mapping[Holding, int]) -> tuple[dict[Holding, Fraction], Fraction]:
    """Return the value by which each holding exceeds its target, and the largest difference that is tolerated."""
    values = {holding: balances[holding] * policy.prices[holding.asset] for holding in policy.targets}
    total = sum(values.values())
    surpluses = {holding: values[holding] - share * total for holding, share in policy.targets.items()}
    tolerated = policy.tolerance * total
    return surpluses, tolerated


def is_balanced(policy: Policy, balances: Mapping[Holding, int]) -> bool:
    """Return whether every share is within the tolerance."""
    surpluses, tolerated = compute_surpluses(policy, balances)
    return all(abs(surplus) <= tolerated for surplus in surpluses.values())


def _list_orders(policy: Policy, balances: Mapping[Holding, int]) -> Iterator[Order]:
    """Yield the orders that would correct a share outside the tolerance, starting with the largest value."""
    surpluses, tolerated = compute_surpluses(policy, balances)
    candidates = []
    for source, target in permutations(policy.targets, 2):
        surplus = surpluses[source]
        deficit = -surpluses[target]
        if max(surplus, deficit) > tolerated:
            value = min(surplus, deficit)
            candidates.append((value, source, target))
    for value, source, target in sorted(candidates, reverse=True):
        amount = value // policy.prices[source.asset]
        if amount >= 1:
            yield Order(source, target, amount)


def plan_move(genesis: Genesis, owner: Address, policy: Policy, snapshot: Snapshot) -> Move | None:
    """Return the largest trade that corrects a share outside the tolerance and meets the price limit, or None."""
    for order in _list_orders(policy, snapshot.balances):
        sold_value = order.amount * policy.prices[order.source.asset]
        target_price = policy.prices[order.target.asset]
        min_out = math.ceil(sold_value * (1 - policy.max_slippage) / target_price)
        route = find_route(order, snapshot.pools)
        if route is None or route.amount_out < min_out:
            continue
        bundle = _build_bundle(genesis, owner, policy, snapshot, route, min_out)
        max_growth = sum(leg.max_growth for leg in bundle.legs)
        max_fee = compute_fee(bundle, genesis.parameters) + genesis.parameters.fee_per_state_byte * max_growth
        max_loss = max(sold_value - min_out * target_price, 0) if route.hops else 0
        return Move(bundle, max_fee, max_loss)
    return None


def _build_bundle(
    genesis: Genesis, owner: Address, policy: Policy, snapshot: Snapshot, route: Route, min_out: int
) -> Bundle:
    """Return a bundle that follows the route, provided that every balance is still near that of the snapshot."""
    # A quarter of the trade excludes the state after the move, but is enough that a tiny gift cannot abort the bundle.
    slack_value = route.order.amount * policy.prices[route.order.source.asset] // 4
    guards: dict[str, list[InRange]] = {}
    for holding in sorted(policy.targets):
        balance = snapshot.balances[holding]
        slack = slack_value // policy.prices[holding.asset]
        guard = InRange(make_balance_key(holding.asset, owner), max(balance - slack, 0), min(balance + slack, U64_MAX))
        guards.setdefault(holding.rollup, []).append(guard)
    builder = BundleBuilder(genesis)
    for rollup, conditions in guards.items():
        builder.add_leg(rollup, owner, [], conditions)
    add_fill(builder, owner, route, min_out)
    # With `no_wait`, the block that consumes the sequence number also decides the outcome (A26).
    return builder.build(
        payer=owner,
        sequence=snapshot.sequence,
        valid_from=0,
        nonce_key=policy.nonce_key,
        valid_until=snapshot.timestamp + VALID_SECONDS,
        no_wait=True,
    )


class Journal(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The agent's durable state. Budgets are charged for the worst case when a bundle is signed."""

    identity: str
    """The network id, account and nonce key."""
    pending: bytes | None = None
    """The signed bundle that may still be included."""
    min_height: Height = 0
    """A height at which all earlier bundles had been included or had expired."""
    fees: int = 0
    losses: int = 0


class Progress(enum.Enum):
    """The result of one step."""

    WAITING = "a bundle or a newer proof is outstanding"
    BALANCED = "every share is within the tolerance"
    NO_ROUTE = "no trade meets the price limit"
    OVER_BUDGET = "the next trade could exceed a budget"


class Agent:
    """Rebalances one account. Create it with `open_agent`."""

    def __init__(self, client: Client, account: Account, policy: Policy, path: Path) -> None:
        # On an external rollup, a bundle would wait for a verdict and pay fees that the budget does not count.
        usable = {
            rollup.name
            for rollup in client.genesis.rollups
            if not rollup.is_external and {"burn", "mint"} <= find_standard_operations(rollup)
        }
        for holding in policy.targets:
            if holding.rollup not in usable:
                raise LocalError(
                    f"targets: cannot trade {holding}; choose from the rollups {', '.join(sorted(usable))}"
                )
        self._client = client
        self._account = account
        self._policy = policy
        self._path = path
        identity = f"{client.genesis.network_id.hex()}/{account.address.hex()}/{policy.nonce_key}"
        try:
            self.journal = msgspec.json.decode(path.read_bytes(), type=Journal)
        except FileNotFoundError:
            self.journal = Journal(identity)
        except msgspec.DecodeError as error:
            raise LocalError(f"{path}: is damaged ({error}); restore it, or delete it to reset the budgets") from error
        if self.journal.identity != identity:
            raise LocalError(f"{path}: belongs to another network, account or nonce key; use another file")

    async def run(self) -> Progress:
        """Step until the result is not `WAITING`, and return it. After any exception it is safe to reopen the agent."""
        while True:
            progress = await self.step()
            if progress is not Progress.WAITING:
                return progress
            await anyio.sleep(POLL_SECONDS)

    async def step(self) -> Progress:
        """Send at most one bundle.

        Returns:
            `WAITING` if a bundle was sent or the node's state is too old, and otherwise the reason for sending none.

        Raises:
            VerificationError: The node returned a false proof. Nothing has been signed.
        """
        client = self._client
        owner = self._account.address
        policy = self._policy
        proven = await client.get_state_proof("sequence", address=owner, nonce_key=policy.nonce_key)
        height = proven.height
        sequence = int(proven.value or 0)
        if self.journal.pending is not None:
            signed = decode(self.journal.pending, SignedBundle, "pending")
            is_included = sequence > signed.bundle.sequence
            is_expired = proven.time_ms // 1_000 > signed.bundle.valid_until
            if not is_included and not is_expired:
                with suppress(RejectedError, NotFinalError):  # Neither is proven, and a copy may be included anyway.
                    await client.send(signed)
                return Progress.WAITING
            self._save(pending=None, min_height=height)

        balances = await self._fetch_balances(height)
        if balances is None:
            return Progress.WAITING
        if is_balanced(policy, balances):
            return Progress.BALANCED
        pools = await fetch_pools(client, policy.prices, height)
        # The proofs can take longer than a bundle is valid, and an expired bundle would use up the budgets for nothing.
        latest = await client.get_state_proof("sequence", address=owner, nonce_key=policy.nonce_key)
        timestamp = max(proven.time_ms, latest.time_ms) // 1_000
        snapshot = Snapshot(timestamp=timestamp, sequence=sequence, balances=balances, pools=pools)
        move = plan_move(client.genesis, owner, policy, snapshot)
        if move is None:
            return Progress.NO_ROUTE
        return await self._send(move)

    async def _fetch_balances(self, height: Height) -> dict[Holding, int] | None:
        """Return the proven balances at a height, or None if they may lack the effects of an earlier bundle."""
        balances = {}
        for holding in self._policy.targets:
            key = make_balance_key(holding.asset, self._account.address)
            proven = await self._client.get_state_proof("state", rollup=holding.rollup, key=key, height=height)
            if proven.resolved_height < self.journal.min_height:
                return None
            balances[holding] = int(proven.value or 0)
        return balances

    async def _send(self, move: Move) -> Progress:
        """Sign, store and send a move, and return `WAITING`. Return `OVER_BUDGET` instead if it could cost too much."""
        fees = self.journal.fees + move.max_fee
        losses = self.journal.losses + move.max_loss
        if fees > self._policy.fee_budget or losses > self._policy.loss_budget:
            return Progress.OVER_BUDGET
        signed = sign_bundle(move.bundle, [self._account])
        self._save(pending=signed.item_bytes, fees=fees, losses=losses)
        await self._client.send(signed)
        return Progress.WAITING

    def _save(self, **changes: object) -> None:
        journal = msgspec.structs.replace(self.journal, **changes)
        Disk().replace(self._path, msgspec.json.encode(journal))
        self.journal = journal


@contextmanager
def open_agent(client: Client, account: Account, policy: Policy, path: Path) -> Iterator[Agent]:
    """Lock and load the journal at `path`, or start a new one.

    Raises:
        LocalError: The journal is in use or invalid, or a target is not on an embedded rollup with assets.
    """
    with path.with_name(path.name + ".lock").open("a") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            raise LocalError(f"{path}: is in use by another agent; stop that one first") from error
        yield Agent(client, account, policy, path)
