"""Shared setup and helpers for the examples.

An example is an async function that takes an `ExampleSession`, logs its steps and returns a JSON object. The object's
`passed` field is true if the network behaved as expected.
"""

import sys
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext
from dataclasses import dataclass, field
from typing import TypeAlias

import trio

from examples.reporting import Log, make_log, report_result
from sequencer.sdk import (
    Account,
    BundleBuilder,
    Client,
    LocalError,
    ResponseError,
    Rollup,
    RollupKind,
    Status,
    VerifiedReceipt,
    choose_valid_until,
    explain_abort,
    find_standard_operations,
    make_balance_key,
    sign_bundle,
)
from sequencer.sdk.evm import Call, EvmClient, RevertedError
from sequencer.sdk.rpc import ErrorCode, methods

ACCOUNT_NAMES = ("alice", "bob")
DEVNET_OPTIONS = "--rollups alpha,beta,delta:transfer:executors=3"
"""Options for a devnet that supports every example with built-in VMs."""
DEFAULT_URL = "http://127.0.0.1:8600"
MAX_WAIT_SECONDS = 30.0
POLL_SECONDS = 0.05


def describe_outcome(receipt: VerifiedReceipt) -> str:
    """Say whether and where a bundle committed, or why it aborted."""
    if receipt.status is Status.COMMIT:
        return f"committed at height {receipt.height}"
    return f"aborted at height {receipt.height}. {explain_abort(receipt.reason, receipt.late_rollups)}"


def get_two_chains(evm: EvmClient) -> tuple[Rollup, Rollup]:
    """Return the first two embedded EVM rollups, or raise `LocalError`."""
    if len(evm.rollups) < 2:
        raise LocalError("this example needs two embedded EVM rollups; start a network with `sequencer devnet --evm`")
    return evm.rollups[0], evm.rollups[1]


async def find_error(evm: EvmClient, legs: list[Call]) -> str:
    """Try to send a bundle, and return why it fails, or an empty string if it commits."""
    try:
        await evm.send_bundle(legs)
    except RevertedError as error:
        return str(error)
    return ""


@dataclass(frozen=True, slots=True)
class BundleResult:
    """The verified receipt of a bundle."""

    receipt: VerifiedReceipt
    failures: tuple[str, ...]
    """The node's unverified description of each failed condition or operation."""

    @property
    def outcome(self) -> str:
        """COMMIT, or ABORT with the code of its reason, for `--json`."""
        return f"{self.receipt.status.name} {self.receipt.reason}".rstrip()


@dataclass(slots=True)
class ExampleSession:
    """A connection to a devnet, with the keys of its accounts. Alice pays all fees."""

    client: Client
    accounts: Mapping[str, Account]
    log: Log
    executors: Mapping[str, str] = field(default_factory=dict)
    """Maps an external rollup to the URL of one of its executors, because validators do not have its state."""

    @property
    def alice(self) -> Account:
        return self.accounts["alice"]

    @property
    def bob(self) -> Account:
        return self.accounts["bob"]

    def make_builder(self) -> BundleBuilder:
        return BundleBuilder(self.client.genesis)

    def make_evm_client(self) -> AbstractAsyncContextManager[EvmClient]:
        """Return a client for the EVM rollups, which shares the session's connections. Use it with `async with`."""
        return nullcontext(EvmClient(self.client))

    def find_rollup(self, operation: str, kind: RollupKind | None = None, exclude: Collection[str] = ()) -> str:
        """Return a rollup that supports the operation, preferring embedded ones, or raise `LocalError`."""
        for rollup in sorted(self.client.genesis.rollups, key=lambda rollup: rollup.is_external):
            is_wanted = kind in (None, rollup.kind) and rollup.name not in exclude
            if is_wanted and operation in find_standard_operations(rollup):
                return rollup.name
        quantity = "another" if exclude else "one"
        noun = f"{kind.value} rollup" if kind else "rollup"
        raise LocalError(
            f"this example needs {quantity} {noun} that supports {operation!r}; run: sequencer devnet {DEVNET_OPTIONS}"
        )

    async def get_amount(self, rollup: str, key: str) -> int:
        """Return the amount under a key, or 0 if the key is absent."""
        return int(await self.get_value(rollup, key) or 0)

    async def get_value(self, rollup: str, key: str) -> str | None:
        """Return the JSON form of a key's value after the session's bundles, or None if the key is absent.

        Raises:
            ResponseError: The node is behind, or it does not execute the rollup and no executor is known.
        """
        params = methods.StateParams(rollup, key)
        try:
            return (await self.client.request(methods.GET_STATE, params)).value
        except ResponseError as error:
            if error.code != ErrorCode.NOT_EXECUTED or rollup not in self.executors:
                raise
        async with Client(self.executors[rollup]) as executor:
            executor.min_heights = self.client.min_heights
            return (await executor.request(methods.GET_STATE, params)).value

    async def get_balance(self, rollup: str, asset: str, account: Account) -> int:
        return await self.get_amount(rollup, make_balance_key(asset, account.address))

    async def send(
        self, builder: BundleBuilder, signers: Sequence[Account] = (), url: str | None = None
    ) -> BundleResult:
        """Build the bundle with Alice as payer, sign it for her and `signers`, and wait until it is final.

        The bundle goes to the node at `url`, or by default to the session's node.
        """
        account = await self.client.get_account(self.alice.address)
        bundle = builder.build(
            self.alice, account.sequences[0], account.height, valid_until=choose_valid_until(account.time_ms)
        )
        async with nullcontext(self.client) if url is None else Client(url) as client:
            if url is not None:
                await client.fetch_genesis(self.client.genesis.hash)
                # That node would reject the bundle until it has reached this height, for which a read waits.
                client.min_heights.include(account.height)
                await client.get_account(self.alice.address)
            receipt = await client.send_and_wait(sign_bundle(bundle, [self.alice, *signers]))
            details = await client.get_receipt(receipt.bundle_id)
        failures = [f"{leg.rollup}: expected {leg.expected}, actual {leg.actual}" for leg in details.failures]
        self.client.min_heights.include(receipt.decided_height, receipt.rollups)
        return BundleResult(receipt, tuple(failures))

    async def wait_until(self, condition: Callable[[], Awaitable[bool]]) -> None:
        """Poll until the condition holds, or raise `trio.TooSlowError`."""
        with trio.fail_after(MAX_WAIT_SECONDS):
            while True:
                if await condition():
                    return
                await trio.sleep(POLL_SECONDS)

    def report(self, sent: BundleResult) -> None:
        """Log a bundle's outcome and the certificate that proves it."""
        receipt = sent.receipt
        self.log(f"  0x{receipt.bundle_id.hex()[:16]}…: {describe_outcome(receipt)}")
        self.log(
            f"  receipt verified against {len(receipt.signers)} signatures"
            f" on the commitment of height {receipt.certified_height}"
        )
        for failure in sent.failures:
            self.log(f"  {failure}")


Example: TypeAlias = Callable[[ExampleSession], Awaitable[Mapping[str, object]]]


def run_example(
    example: Example, urls: Sequence[str], is_json: bool = False, executors: Mapping[str, str] | None = None
) -> int:
    """Run an example and return its exit status. With `is_json`, print only the result object."""
    result = trio.run(_run, example, urls, is_json, executors or {})
    return report_result(result, is_json)


def run_as_script(example: Example) -> int:
    """Run an example against the URLs in the command-line arguments, and return its exit status."""
    return run_example(example, sys.argv[1:] or [DEFAULT_URL])


async def _run(
    example: Example, urls: Sequence[str], is_json: bool, executors: Mapping[str, str]
) -> Mapping[str, object]:
    async with Client(urls) as client:
        await client.fetch_genesis()
        accounts = {entry.name: Account(entry.seed, entry.name) for entry in await client.get_dev_accounts()}
        if not set(ACCOUNT_NAMES) <= accounts.keys():
            raise LocalError("the examples need the accounts alice and bob; start a network with `sequencer devnet`")
        session = ExampleSession(client=client, accounts=accounts, log=make_log(is_json), executors=executors)
        return await example(session)
