"""Measure what a user gets from `Client.transact`, on real processes with the public profile.

    python -m scripts.benchmarks.ordinary_calls
    python -m scripts.benchmarks.ordinary_calls --parts latency overload --validators 2 --delay-ms 100

A swap has a leg on an embedded rollup and one on an external rollup. It is sent to the executor, which gossips it.

The part `summary` measures the latency of one caller and the throughput of many, for swaps, transfers and data.
`callers` compares 256 concurrent callers that send transfers to one validator. They use the SDK on one client, from one
account and on separate clients, each of which has its own address. The generator in `separate_callers` then makes one
request for each transfer, the SDK's two, and those of an Ethereum wallet.
`latency` offers swaps at a fixed rate through the pipelined sender, through `transact` on one client, and through
`transact` on many clients. `overload` finds the peak, offers three times as much, and measures the latency afterwards.
The overload ends by cancelling the open calls, while the node keeps the bundles that it has accepted. In these two
parts, each swap writes a key of its own, so that a higher rate adds no conflicts. Only the last load of `latency` has
one key for all.

Goodput counts the commits per second from the first to the last. The exit status is 1 if a bundle has not committed,
unless a node has refused it.
"""

import argparse
import gc
import math
import os
import statistics
import sys
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, AsyncExitStack, contextmanager, nullcontext
from dataclasses import dataclass, field
from functools import partial
from itertools import cycle, repeat
from typing import Any, TypeAlias

import trio

from scripts.benchmarks.separate_callers import Caller, connect_callers, use_address
from scripts.support.tables import Row, format_table
from sequencer.api.mnemonic import derive_accounts
from sequencer.cli.output import print_diagnostic
from sequencer.protocol.ethereum.transaction import DYNAMIC_FEE, Transaction, sign_transaction
from sequencer.protocol.items.bundle import MAX_NONCE_KEY
from sequencer.protocol.items.outcome import Status
from sequencer.sdk import Account, BundleBuilder, Client, Completion, SignedBundle, open_sender, operation, sign_bundle
from sequencer.sdk.errors import ClientError, RejectedError
from sequencer.testing import Devnet

ROLLUPS = "alpha,gamma:transfer:executors=1,blobs:data"
EVM_ROLLUP = "evm-a"
GAS_OPTIONS = ("--param", "evm_gas_per_second=100000000", "--param", "evm_gas_burst=100000000")
"""The default budget would raise the price of gas before the wallets have saturated a node."""
EXECUTOR = "gamma-0"
VALIDATOR = "val0"
ENTRY_BYTES = 60_000
SEPARATE_CLIENTS = 100
CALLERS = 256
"""The concurrent calls that saturate the network with small bundles."""
DATA_CALLERS = 16
SEPARATE_KEYS = 10_000
"""Uncontended swaps take turns on this many keys, which is far more than can be undecided at once."""
LIGHT_RATE = 5
WARM_UP_SECONDS = 3
OVERLOAD_FACTOR = 3
RECOVERY_SECONDS = 10
SIGNED_PER_SECOND = 3_000
"""The generator gets so many transactions for each second of a load. If they run out, the load ends early."""
PAYMENT_GAS = 21_000
PRICE_FACTOR = 100
"""A payment is signed in advance, so it offers a multiple of the current price of gas."""

AddLegs: TypeAlias = Callable[[BundleBuilder, Account], BundleBuilder]
Call: TypeAlias = Callable[[], Awaitable[None]]


def add_transfer(builder: BundleBuilder, payer: Account) -> BundleBuilder:
    return builder.add_leg("alpha", payer, [operation("transfer", "gold", payer.address, 1)])


def add_swap(builder: BundleBuilder, payer: Account) -> BundleBuilder:
    return add_transfer(builder, payer).add_leg("gamma", payer, [operation("transfer", "gold", payer.address, 1)])


def add_increments(builder: BundleBuilder, payer: Account, keys: Iterator[int]) -> BundleBuilder:
    """Add the legs of a swap that writes the next of `keys` on both rollups."""
    increment = operation("add", f"kv/{next(keys)}", 1)
    return builder.add_leg("alpha", payer, [increment]).add_leg("gamma", payer, [increment])


def add_data(builder: BundleBuilder, payer: Account) -> BundleBuilder:
    return builder.add_data("blobs", payer, [os.urandom(ENTRY_BYTES)])


@dataclass(frozen=True)
class Setup:
    """The options of the command."""

    parts: Sequence[str] = ("summary", "callers", "latency", "overload")
    validators: int = 4
    delay_ms: int = 0
    rate: float = 40
    seconds: float = 20


@dataclass
class Outcomes:
    """What has become of the bundles of one load."""

    latencies: list[float] = field(default_factory=list)
    commit_times: list[float] = field(default_factory=list)
    refused: int = 0

    @property
    def median_ms(self) -> int | None:
        return round(1_000 * statistics.median(self.latencies)) if self.latencies else None

    @property
    def goodput(self) -> float:
        if len(self.commit_times) < 2:
            return 0
        return (len(self.commit_times) - 1) / (self.commit_times[-1] - self.commit_times[0])

    def add_commit(self, due_at: float) -> None:
        self.commit_times.append(trio.current_time())
        self.latencies.append(trio.current_time() - due_at)

    def to_row(self, load: str, rate: float | None) -> Row:
        return {
            "Load": load,
            "Offered/s": rate,
            "Goodput/s": self.goodput,
            "p50 in ms": self.median_ms,
            "Committed": len(self.latencies),
            "Refused": self.refused,
        }


@dataclass
class Users:
    """Clients of one node, which send one kind of bundle. Consecutive bundles use different nonce keys."""

    clients: Sequence[Client]
    accounts: Sequence[Account]
    add_legs: AddLegs
    problems: list[str]

    def _choose_payer(self, number: int) -> tuple[Client, Account, int]:
        """Return the client, the payer and the nonce key of a bundle. A nonce key always has the same client."""
        position = number % (len(self.accounts) * (MAX_NONCE_KEY + 1))
        nonce_key, account_index = divmod(position, len(self.accounts))
        return self.clients[position % len(self.clients)], self.accounts[account_index], nonce_key

    def _record(self, outcomes: Outcomes, due_at: float, status: Status | None, reason: str) -> None:
        if status is Status.COMMIT:
            outcomes.add_commit(due_at)
        else:
            self.problems.append(f"a bundle has not committed: {reason}")

    async def _transact(self, number: int, due_at: float, outcomes: Outcomes) -> None:
        client, payer, nonce_key = self._choose_payer(number)
        builder = self.add_legs(BundleBuilder(client.genesis), payer)
        try:
            with _use_own_address(self.clients, client):
                receipt = await client.transact(builder, payer, nonce_key=nonce_key)
        except RejectedError:
            outcomes.refused += 1
        except ClientError as error:
            self._record(outcomes, due_at, None, str(error))
        else:
            self._record(outcomes, due_at, receipt.status, receipt.reason)

    async def start_calls(self, nursery: trio.Nursery, rate: float, seconds: float) -> Outcomes:
        """Start calls of `transact` at a fixed rate. The result is complete once the nursery has ended."""
        outcomes = Outcomes()
        for number, due_at in enumerate(_list_due_times(rate, seconds)):
            if due_at > trio.current_time():  # Yielding before each call would lower the rate of a busy client.
                await trio.sleep_until(due_at)
            nursery.start_soon(self._transact, number, due_at, outcomes)
        return outcomes

    async def offer(self, rate: float, seconds: float) -> Outcomes:
        """Call `transact` at a fixed rate, and wait for all calls."""
        async with trio.open_nursery() as nursery:
            return await self.start_calls(nursery, rate, seconds)

    async def offer_to_sender(self, rate: float, seconds: float) -> Outcomes:
        """Give bundles to a pipelined sender at a fixed rate, and wait for all of them."""
        outcomes = Outcomes()
        client = self.clients[0]
        height = (await client.get_status()).height
        sequences = {payer.address: list((await client.get_account(payer)).sequences) for payer in self.accounts}

        def record(completion: Completion) -> None:
            self._record(outcomes, completion.tag, completion.status, completion.reason)

        async with open_sender(client, record) as sender:
            for number, due_at in enumerate(_list_due_times(rate, seconds)):
                await trio.sleep_until(due_at)
                _, payer, nonce_key = self._choose_payer(number)
                builder = self.add_legs(BundleBuilder(client.genesis), payer)
                bundle = builder.build(payer, sequences[payer.address][nonce_key], height, nonce_key=nonce_key)
                sequences[payer.address][nonce_key] += 1
                await sender.send(sign_bundle(bundle, [payer]), due_at)
            await sender.drain()
        return outcomes

    async def call_repeatedly(self, callers: int, seconds: float) -> Outcomes:
        """Let each caller start its next call of `transact` as soon as its last one has returned."""
        outcomes = Outcomes()

        async def call(caller: int) -> None:
            await self._transact(caller, trio.current_time(), outcomes)

        await _repeat([repeat(partial(call, caller)) for caller in range(callers)], seconds)
        return outcomes

    async def pay_from_first_account(self) -> None:
        """Make the most obvious call, which names no nonce key."""
        client = self.clients[0]
        payer = self.accounts[0]
        receipt = await client.transact(self.add_legs(BundleBuilder(client.genesis), payer), payer)
        if receipt.status is not Status.COMMIT:
            self.problems.append(f"a bundle has not committed: {receipt.reason}")

    async def sign_in_advance(self, caller: int, count: int) -> list[SignedBundle]:
        """Return the next `count` bundles of a caller."""
        client, payer, nonce_key = self._choose_payer(caller)
        account = await client.get_account(payer)
        builder = self.add_legs(BundleBuilder(client.genesis), payer)
        first = account.pending_sequences[nonce_key]
        return [
            sign_bundle(builder.build(payer, sequence, account.height, nonce_key=nonce_key), [payer])
            for sequence in range(first, first + count)
        ]


def _use_own_address(clients: Sequence[Client], client: Client) -> AbstractContextManager[None]:
    """Keep separate clients from sharing the limits of one address, as real users would not."""
    return use_address(clients.index(client)) if len(clients) > 1 else nullcontext()


async def _sign_payments(client: Client, count: int) -> list[list[Transaction]]:
    """Return the first `count` Ethereum transactions of each caller, who pays herself."""
    price = int(await client.call("eth_gasPrice", [], path=f"evm/{EVM_ROLLUP}"), 16)

    def sign(address: bytes, key: bytes, nonce: int) -> Transaction:
        payment = Transaction(
            type=DYNAMIC_FEE,
            chain_id=client.genesis.get_rollup_by_name(EVM_ROLLUP).chain_id,
            sender=address,
            nonce=nonce,
            gas=PAYMENT_GAS,
            max_priority_fee_per_gas=1,
            max_fee_per_gas=PRICE_FACTOR * price,
            to=address,
            value=1,
            data=b"",
        )
        return sign_transaction(payment, key)

    keys = derive_accounts(count=CALLERS)
    return [[sign(address, key, nonce) for nonce in range(count)] for address, key in keys.items()]


async def _repeat(callers: Sequence[Iterable[Call]], seconds: float) -> Outcomes:
    """Run the callers concurrently. Each makes its calls one after another, and each return counts as a commit."""
    outcomes = Outcomes()
    gc.freeze()  # An application would not have the test tools and the other clients in its heap.
    deadline = trio.current_time() + seconds

    async def make_calls(calls: Iterable[Call]) -> None:
        for call in calls:
            called_at = trio.current_time()
            if called_at >= deadline:
                return
            await call()
            outcomes.add_commit(called_at)

    async with trio.open_nursery() as nursery:
        for calls in callers:
            nursery.start_soon(make_calls, calls)
    return outcomes


async def generate_load[Signed](
    url: str,
    send: Callable[[Caller, Signed], Awaitable[None]],
    transactions: Sequence[Sequence[Signed]],
    seconds: float,
) -> Outcomes:
    """Give each list of `transactions` to a separate caller, which commits them one after another with `send`."""
    async with connect_callers(url, len(transactions)) as callers:
        calls = [
            [partial(send, caller, transaction) for transaction in own]
            for caller, own in zip(callers, transactions, strict=True)
        ]
        outcomes = await _repeat(calls, seconds)
    outcomes.refused = sum(caller.refusals for caller in callers)
    return outcomes


def _list_due_times(rate: float, seconds: float) -> list[float]:
    start = trio.current_time()
    return [start + number / rate for number in range(round(rate * seconds))]


class Benchmark:
    """The parts of the benchmark, on a running network. Each returns the rows of a table."""

    def __init__(self, devnet: Devnet, setup: Setup, problems: list[str]) -> None:
        self._devnet = devnet
        self._setup = setup
        self._problems = problems
        self._clients = AsyncExitStack()
        self._add_uncontended = partial(add_increments, keys=cycle(range(SEPARATE_KEYS)))

    async def run(self, part: str) -> list[Row]:
        parts = {
            "summary": self._summarize,
            "callers": self._compare_callers,
            "latency": self._compare_latencies,
            "overload": self._overload,
        }
        async with self._clients:
            users = await self._connect(EXECUTOR, self._add_uncontended)
            await users.offer(self._setup.rate, min(WARM_UP_SECONDS, self._setup.seconds))
            return await parts[part]()

    def _wait_until_current(self, node: str) -> None:
        """Wait until a node has the blocks of the earlier loads, so that new clients get no used sequence numbers."""
        height = max(self._devnet.get_height(name) for name in self._devnet.nodes)
        self._devnet.wait_for_height([node], height)

    async def _connect(self, node: str, add_legs: AddLegs, client_count: int = 1) -> Users:
        await trio.to_thread.run_sync(self._wait_until_current, node)
        clients = [Client(self._devnet.get_url(node)) for _ in range(client_count)]
        for client in clients:
            await self._clients.enter_async_context(client)
            with _use_own_address(clients, client):
                await client.fetch_genesis()
        funded = await clients[0].get_dev_accounts()
        accounts = [Account(account.seed) for account in funded if account.name.startswith("load")]
        return Users(clients, accounts, add_legs, self._problems)

    async def _summarize(self) -> list[Row]:
        rows: list[Row] = []
        for name, node, add_legs in (
            ("A swap, by gossip", EXECUTOR, add_swap),
            ("A transfer, to a validator", VALIDATOR, add_transfer),
            ("60 kB of data, by gossip", EXECUTOR, add_data),
            ("60 kB of data, to a validator", VALIDATOR, add_data),
        ):
            users = await self._connect(node, add_legs)
            is_data = add_legs is add_data
            light = await users.call_repeatedly(1, self._setup.seconds / 4)
            heavy = await users.call_repeatedly(DATA_CALLERS if is_data else CALLERS, self._setup.seconds)
            megabytes = f"{heavy.goodput * ENTRY_BYTES / 1e6:.2f}" if is_data else None
            rows.append(
                {
                    "Bundle": name,
                    "p50 in ms": light.median_ms,
                    "Most per second": heavy.goodput,
                    "MB/s": megabytes,
                    "Refused": heavy.refused,
                }
            )
        return rows

    async def _compare_callers(self) -> list[Row]:
        seconds = self._setup.seconds
        single = await self._connect(VALIDATOR, add_transfer)
        separate = await self._connect(VALIDATOR, add_transfer, CALLERS)
        obvious_calls = [repeat(single.pay_from_first_account) for _ in range(CALLERS)]
        loads = {
            "SDK, one client": await single.call_repeatedly(CALLERS, seconds),
            "SDK, one account with default arguments": await _repeat(obvious_calls, seconds),
            "SDK, separate clients": await separate.call_repeatedly(CALLERS, seconds),
        }
        url = self._devnet.get_url(VALIDATOR).rstrip("/")
        loads["Generator, one request"] = await self._generate_transfers(single, Caller.send_and_wait)
        loads["Generator, the SDK's two requests"] = await self._generate_transfers(single, Caller.send_as_sdk)
        payments = await _sign_payments(single.clients[0], self._signed_per_caller)
        loads["Generator, Ethereum wallets"] = await generate_load(
            f"{url}/evm/{EVM_ROLLUP}", Caller.pay_as_wallet, payments, seconds
        )
        return [outcomes.to_row(name, None) for name, outcomes in loads.items()]

    @property
    def _signed_per_caller(self) -> int:
        return math.ceil(SIGNED_PER_SECOND * self._setup.seconds / CALLERS)

    async def _generate_transfers(
        self, users: Users, send: Callable[[Caller, SignedBundle], Awaitable[None]]
    ) -> Outcomes:
        transfers = [await users.sign_in_advance(caller, self._signed_per_caller) for caller in range(CALLERS)]
        return await generate_load(self._devnet.get_url(VALIDATOR), send, transfers, self._setup.seconds)

    async def call_validators(self) -> Outcomes:
        """Let the generator commit transfers with one request each."""
        async with self._clients:
            users = await self._connect(VALIDATOR, add_transfer)
            return await self._generate_transfers(users, Caller.send_and_wait)

    async def _compare_latencies(self) -> list[Row]:
        rate = self._setup.rate
        seconds = self._setup.seconds
        single = await self._connect(EXECUTOR, self._add_uncontended)
        separate = await self._connect(EXECUTOR, self._add_uncontended, SEPARATE_CLIENTS)
        loads = {
            "The pipelined sender": await single.offer_to_sender(rate, seconds),
            "`transact`": await single.offer(rate, seconds),
            f"`transact` on {SEPARATE_CLIENTS} clients": await separate.offer(rate, seconds),
        }
        contending = await self._connect(EXECUTOR, partial(add_increments, keys=repeat(0)))
        loads["`transact`, all on one key"] = await contending.offer(rate, seconds)
        return [outcomes.to_row(name, rate) for name, outcomes in loads.items()]

    async def _overload(self) -> list[Row]:
        seconds = self._setup.seconds
        users = await self._connect(EXECUTOR, self._add_uncontended)
        alone = await users.call_repeatedly(1, seconds / 2)
        before = await users.offer(LIGHT_RATE, seconds / 4)
        peak = await users.call_repeatedly(CALLERS, seconds)
        rate = OVERLOAD_FACTOR * peak.goodput
        async with trio.open_nursery() as nursery:
            overload = await users.start_calls(nursery, rate, seconds)
            nursery.cancel_scope.cancel()  # Refused calls would otherwise prolong the load with their retries.
        await trio.sleep(RECOVERY_SECONDS)
        after = await users.offer(LIGHT_RATE, seconds / 4)
        return [
            alone.to_row("One caller", None),
            before.to_row("Before", LIGHT_RATE),
            peak.to_row("Peak", None),
            overload.to_row("Overload", rate),
            after.to_row(f"{RECOVERY_SECONDS} s later", LIGHT_RATE),
        ]


@contextmanager
def _start_network(setup: Setup, rollups: str, **options: Any) -> Iterator[Devnet]:
    with Devnet(setup.validators, rollups, time="real", strict=False, **options) as devnet:
        if setup.delay_ms:
            for node in devnet.nodes:
                devnet.delay(node, setup.delay_ms)
        yield devnet


def measure_validators(setup: Setup) -> Outcomes:
    """Give a network without executors the load that its peers get."""
    with _start_network(setup, "alpha") as devnet:
        return trio.run(Benchmark(devnet, setup, []).call_validators)


def measure_calls(setup: Setup, problems: list[str]) -> Iterator[str]:
    """Yield the table of each part, which gets a new network, and add missing or wrong outcomes to `problems`."""
    for part in setup.parts:
        if part == "callers":
            network = _start_network(setup, f"{ROLLUPS},{EVM_ROLLUP}:evm", accounts=CALLERS, options=GAS_OPTIONS)
        else:
            network = _start_network(setup, ROLLUPS)
        with network as devnet:
            rows = trio.run(Benchmark(devnet, setup, problems).run, part)
        yield format_table(rows)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--parts", choices=Setup.parts, nargs="+", default=Setup.parts)
    parser.add_argument("--validators", type=int, default=Setup.validators)
    parser.add_argument("--delay-ms", type=int, default=Setup.delay_ms, help="one way, between nodes")
    parser.add_argument("--rate", type=float, default=Setup.rate, help="swaps per second in the part `latency`")
    parser.add_argument("--seconds", type=float, default=Setup.seconds, help="the duration of each load")
    problems: list[str] = []
    for table in measure_calls(Setup(**vars(parser.parse_args())), problems):
        print(table, end="\n\n", flush=True)
    if problems:
        print_diagnostic(f"{len(problems)} bundles had a problem, such as this: {problems[0]}", "red")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
