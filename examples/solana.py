"""Swap a Solana token for gold on a built-in rollup, and optionally for assets on geth and on a Cosmos chain as well.

The example starts its own devnet. In one bundle, Alice pays Bob gold, and Bob pays her on every other rollup. The swap
commits, aborts once for a failure on each rollup, and commits again. All balances are checked after each bundle.

Run: `sequencer example solana [--geth] [--wasmd PATH]`.
"""

import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from importlib import import_module
from pathlib import Path
from types import ModuleType
from typing import NamedTuple

import trio

from examples.reporting import Log, make_log, report_result
from sequencer.sdk import (
    Account,
    BundleBuilder,
    LocalError,
    ResponseError,
    UnreachableError,
    explain_abort,
    make_balance_key,
    make_binding,
    operation,
)
from sequencer.sdk.evm import Call, EvmClient, derive_key, get_address
from sequencer.testing import Devnet

BUILT_IN = "alpha"
GOLD = 7
TOKENS = 5
"""What Bob pays on each other rollup. On an Ethereum rollup, the unit is wei."""
OVERDRAFT = 10**15
"""More than anybody has of gold or tokens."""
ETHEREUM_KEYS = {"alice": derive_key(0), "bob": derive_key(1)}
ETHEREUM_GAS = 60_000
REFUSING_ADDRESS = (9).to_bytes(20)
"""The BLAKE2 precompile, which fails unless its input has 213 bytes."""
WAIT_SECONDS = 120.0
POLL_SECONDS = 0.1


class Balances(NamedTuple):
    """What both parties hold on one rollup."""

    alice: int
    bob: int


class Swaps:
    """Sends swaps to a devnet that has the rollup `BUILT_IN`, and tracks the balances that must result.

    Args:
        clients: The `demo` module of each client rollup. Bob must not have sent transactions there yet.
        ethereum: The names of the Ethereum rollups that take part.
    """

    def __init__(self, devnet: Devnet, clients: Mapping[str, ModuleType], ethereum: Sequence[str] = ()) -> None:
        self.rollups = [*clients, *ethereum, BUILT_IN]
        self.expected: dict[str, Balances] = {}
        self._devnet = devnet
        self._clients = clients
        self._ethereum = ethereum
        self._commits = 0
        with devnet.client() as client:
            self._accounts = {entry.name: Account(entry.seed) for entry in client.get_dev_accounts()}

    async def run(self, log: Log = print) -> dict[str, object]:
        """Commit a swap, abort one on each rollup, commit another, and return the result. This can be repeated."""
        aborts = []
        async with EvmClient(self._devnet.list_urls()) as evm:
            self.expected = self.expected or await self.read_balances(evm)
            log(f"In one bundle, Alice pays {GOLD} gold on {BUILT_IN}, and Bob pays {TOKENS} on each other rollup.")
            log(describe_balances(self.expected))
            for failing in (None, *self.rollups, None):
                reason = await self.send(evm, failing)
                if reason:
                    aborts.append(reason)
                log(f"\nThe swap aborted: {explain_abort(reason)}" if reason else "\nThe swap committed.")
                balances = await self.wait_for_balances(evm)
                log(describe_balances(balances))
                is_intended = reason.startswith(f"NO:{failing}:") if failing else not reason
                passed = is_intended and balances == self.expected
                if not passed:
                    break
        log(f"\nAtomicity check: {'passed' if passed else 'FAILED'}.")
        final = {rollup: held._asdict() for rollup, held in balances.items()}
        return {"passed": passed, "aborts": aborts, "balances": final}

    async def send(self, evm: EvmClient, failing: str | None = None) -> str:
        """Send a swap, and return why it has aborted, or an empty string if it has committed.

        If `failing` names a rollup, the leg on that rollup cannot succeed.
        """
        alice = self._accounts["alice"]
        bob = self._accounts["bob"]
        builder = self._make_builder(evm, failing)
        fees: dict[str, int] = {}
        if self._ethereum:
            calls = [make_ether_payment(rollup, fails=rollup == failing) for rollup in self._ethereum]
            item = await evm.sign_wrapper([*calls, builder], alice, [bob])
            await evm.submit(item)
            outcome = await evm.wait(item, WAIT_SECONDS)
            reason = outcome.reason
            if outcome.is_committed:
                fees = await self._read_fees(evm, item.hashes)
        else:
            receipt = await evm.client.transact(builder, payer=alice, signers=[bob], seconds=WAIT_SECONDS)
            reason = receipt.reason
        if not reason:
            self._record_commit(fees)
        return reason

    def _make_builder(self, evm: EvmClient, failing: str | None) -> BundleBuilder:
        """Return a builder with the swap's legs on the built-in rollup and on the client rollups."""
        alice = self._accounts["alice"]
        bob = self._accounts["bob"]
        builder = BundleBuilder(evm.client.genesis)
        gold = OVERDRAFT if failing == BUILT_IN else GOLD
        builder.add_leg(BUILT_IN, alice, [operation("transfer", "gold", bob.address, gold)])
        for rollup, demo in self._clients.items():
            tokens = OVERDRAFT if failing == rollup else TOKENS
            payment = demo.sign_payment("bob", "alice", tokens, sequence=self._commits, memo=make_binding(bob.address))
            builder.add_transactions(rollup, bob, [payment], gas=demo.PAYMENT_GAS)
        return builder

    def _record_commit(self, fees: Mapping[str, int]) -> None:
        """Apply one swap, and Bob's fees for it on each rollup, to the expected balances."""
        self._commits += 1
        for rollup, held in self.expected.items():
            alice_gain = -GOLD if rollup == BUILT_IN else TOKENS
            self.expected[rollup] = Balances(
                alice=held.alice + alice_gain, bob=held.bob - alice_gain - fees.get(rollup, 0)
            )

    async def _read_fees(self, evm: EvmClient, hashes: Sequence[bytes]) -> dict[str, int]:
        """Return the wei that Bob has paid for gas on each Ethereum rollup."""
        fees = {}
        for rollup, transaction_hash in zip(self._ethereum, hashes, strict=True):
            receipt = await evm.request(rollup, "eth_getTransactionReceipt", transaction_hash)
            fees[rollup] = int(receipt["gasUsed"], 16) * int(receipt["effectiveGasPrice"], 16)
        return fees

    async def wait_for_balances(self, evm: EvmClient) -> dict[str, Balances]:
        """Return the balances once they are the expected ones, or after `WAIT_SECONDS`."""
        deadline = trio.current_time() + WAIT_SECONDS
        while trio.current_time() < deadline:
            with suppress(ResponseError, UnreachableError):  # A client may be restarting.
                balances = await self.read_balances(evm)
                if balances == self.expected:
                    return balances
            await trio.sleep(POLL_SECONDS)
        return await self.read_balances(evm)

    async def read_balances(self, evm: EvmClient) -> dict[str, Balances]:
        """Return the balances on each rollup."""
        balances = {}
        for rollup in self.rollups:
            balances[rollup] = Balances(
                alice=await self._read_balance(evm, rollup, "alice"),
                bob=await self._read_balance(evm, rollup, "bob"),
            )
        return balances

    async def _read_balance(self, evm: EvmClient, rollup: str, name: str) -> int:
        """Return how much the named user has of the asset that the swap moves on this rollup."""
        if rollup in self._clients:
            return int(await evm.client.query(rollup, "query_balance", name))
        if rollup in self._ethereum:
            return await evm.get_balance(rollup, get_address(ETHEREUM_KEYS[name]))
        key = make_balance_key("gold", self._accounts[name].address)
        state = await evm.client.call("seq_getState", {"rollup": rollup, "key": key})
        return int(state["value"])


def make_ether_payment(rollup: str, *, fails: bool) -> Call:
    """Return Bob's payment to Alice, or one to an address that refuses it."""
    recipient = REFUSING_ADDRESS if fails else get_address(ETHEREUM_KEYS["alice"])
    return Call(rollup, recipient, key=ETHEREUM_KEYS["bob"], value=TOKENS, gas=ETHEREUM_GAS)


def describe_balances(balances: Mapping[str, Balances]) -> str:
    """Return a line for each rollup."""
    return "\n".join(f"  {rollup:<8}alice {held.alice:>9,}  bob {held.bob:>9,}" for rollup, held in balances.items())


def load_demo(chain: str) -> ModuleType:
    """Import the `demo` module of "solana" or "cosmos", or raise a `LocalError` that says what to install."""
    try:
        return import_module(f"examples.clients.{chain}.demo")
    except ModuleNotFoundError as error:
        remedy = f"use `uv run --extra {chain}` in a checkout, or install with that extra (docs/installation.md)"
        raise LocalError(f"the {chain} rollup needs the module {error.name}; {remedy}") from None


def main(is_json: bool = False, uses_geth: bool = False, wasmd: Path | None = None) -> int:
    """Run the example and return its exit status."""
    log = make_log(is_json)
    clients = {"solana": load_demo("solana")}
    commands = {"solana": clients["solana"].make_command()}
    if wasmd is not None:
        clients["cosmos"] = load_demo("cosmos")
        commands["cosmos"] = clients["cosmos"].make_command(wasmd)
    ethereum = ["geth"] if uses_geth else []
    rollups = [BUILT_IN]
    rollups += [f"{name}:client:executors=1" for name in clients]
    rollups += [f"{name}:geth:executors=1" for name in ethereum]
    with Devnet(validators=1, rollups=",".join(rollups), clients=commands, strict=False) as devnet:
        result = trio.run(Swaps(devnet, clients, ethereum).run, log)
    return report_result(result, is_json)


if __name__ == "__main__":
    sys.exit(main())
