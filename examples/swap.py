"""Atomically exchange gold on one rollup for silver on another.

Alice gives Bob 100 gold on alpha, and Bob gives Alice 250 silver on beta. Both sign one bundle with a leg for each
transfer, so neither has to go first. The bundle is then sent again with a false condition. Neither leg takes effect,
and the receipt proves why.

Run: `sequencer example swap`, or `python -m examples.swap http://127.0.0.1:8600`.
"""

import sys
from collections.abc import Mapping, Sequence
from dataclasses import asdict, astuple, dataclass

from examples.session import ExampleSession, describe_outcome, run_as_script, run_example
from sequencer.sdk import (
    AtLeast,
    BundleBuilder,
    NonceIs,
    Status,
    VerifiedReceipt,
    make_account_nonce_key,
    make_balance_key,
    operation,
)

GOLD = 100
SILVER = 250
IMPOSSIBLE_MINIMUM = 10**15
"""More silver than Bob has."""


@dataclass(frozen=True, slots=True)
class Holdings:
    """The state that the exchange changes."""

    alice_gold: int
    alice_silver: int
    bob_gold: int
    bob_silver: int
    alice_nonce: int
    """Alice's nonce on the gold rollup. The `NonceIs` condition increments it when the bundle commits."""

    def after_swap(self) -> Holdings:
        """Return the expected state after a successful exchange."""
        return Holdings(
            alice_gold=self.alice_gold - GOLD,
            alice_silver=self.alice_silver + SILVER,
            bob_gold=self.bob_gold + GOLD,
            bob_silver=self.bob_silver - SILVER,
            alice_nonce=self.alice_nonce + 1,
        )


@dataclass(frozen=True, slots=True)
class Exchange:
    """An exchange between Alice and Bob on two named rollups."""

    session: ExampleSession
    gold_rollup: str
    silver_rollup: str

    async def make_bundle(self, silver_minimum: int) -> BundleBuilder:
        """Return a builder with both legs. The second requires Bob to have at least `silver_minimum`."""
        alice = self.session.alice
        bob = self.session.bob
        holdings = await self.get_holdings()
        builder = self.session.make_builder()
        builder.add_leg(
            self.gold_rollup,
            alice,
            operations=[operation("transfer", "gold", bob.address, GOLD)],
            conditions=[NonceIs(alice.address, holdings.alice_nonce)],
        )
        builder.add_leg(
            self.silver_rollup,
            bob,
            operations=[operation("transfer", "silver", alice.address, SILVER)],
            conditions=[AtLeast(make_balance_key("silver", bob.address), silver_minimum)],
        )
        return builder

    async def get_holdings(self) -> Holdings:
        """Read the balances of both parties, and Alice's nonce."""
        session = self.session
        return Holdings(
            alice_gold=await session.get_balance(self.gold_rollup, "gold", session.alice),
            alice_silver=await session.get_balance(self.silver_rollup, "silver", session.alice),
            bob_gold=await session.get_balance(self.gold_rollup, "gold", session.bob),
            bob_silver=await session.get_balance(self.silver_rollup, "silver", session.bob),
            alice_nonce=await session.get_amount(self.gold_rollup, make_account_nonce_key(session.alice.address)),
        )


@dataclass(frozen=True, slots=True)
class Attempt:
    """The verified receipt of one bundle, and the state before and after it."""

    receipt: VerifiedReceipt
    failures: tuple[str, ...]
    """The node's unverified description of each failed condition or operation."""
    before: Holdings
    after: Holdings
    fee: int
    sequences_used: int


async def attempt(exchange: Exchange, silver_minimum: int) -> Attempt:
    """Send one bundle, wait until it is final, and record its effects."""
    session = exchange.session
    holdings_before = await exchange.get_holdings()
    payer_before = await session.client.get_account(session.alice.address)

    bundle = await exchange.make_bundle(silver_minimum)
    sent = await session.send(bundle, [session.bob])

    holdings_after = await exchange.get_holdings()
    payer_after = await session.client.get_account(session.alice.address)
    return Attempt(
        receipt=sent.receipt,
        failures=sent.failures,
        before=holdings_before,
        after=holdings_after,
        fee=payer_before.fee_balance - payer_after.fee_balance,
        sequences_used=payer_after.sequences[0] - payer_before.sequences[0],
    )


def is_swapped(result: Attempt) -> bool:
    """Return whether the bundle committed and both legs took effect."""
    return result.receipt.status is Status.COMMIT and result.after == result.before.after_swap()


def is_untouched(result: Attempt) -> bool:
    """Return whether the bundle aborted, changed no holdings and used one sequence number."""
    return result.receipt.status is Status.ABORT and result.after == result.before and result.sequences_used == 1


def main(urls: Sequence[str], is_json: bool = False, executors: Mapping[str, str] | None = None) -> int:
    """Run the example and return its exit status."""
    return run_example(run, urls, is_json, executors)


async def run(session: ExampleSession) -> dict[str, object]:
    """Send an exchange that commits and one that aborts, and check the state after each."""
    gold_rollup = session.find_rollup("transfer")
    silver_rollup = session.find_rollup("transfer", exclude=(gold_rollup,))
    exchange = Exchange(session, gold_rollup, silver_rollup)
    session.log(
        f"In one bundle, Alice pays {GOLD} gold on {gold_rollup} and Bob pays {SILVER} silver on {silver_rollup}.\n"
    )
    swapped = await attempt(exchange, SILVER)
    session.log(describe(swapped))
    session.log(f"\nThey try again, but now the bundle requires Bob to have {IMPOSSIBLE_MINIMUM:,} silver.\n")
    aborted = await attempt(exchange, IMPOSSIBLE_MINIMUM)
    session.log(describe(aborted))
    passed = is_swapped(swapped) and is_untouched(aborted)
    session.log(f"\nThe aborted bundle cost Alice a fee of {aborted.fee} and one sequence number.")
    session.log(f"Atomicity check: {'passed' if passed else 'FAILED'}.")
    return {"passed": passed, "swapped": to_json(swapped), "aborted": to_json(aborted)}


def describe(result: Attempt) -> str:
    """Format the state before and after an attempt as a table, followed by its receipt."""
    receipt = result.receipt
    signer_count = len(receipt.signers)
    lines = [
        format_row("", ("alice gold", "alice silver", "bob gold", "bob silver", "alice's nonce")),
        format_row("before", astuple(result.before)),
        format_row("after", astuple(result.after)),
        f"0x{receipt.bundle_id.hex()[:16]}…: {describe_outcome(receipt)}",
        f"receipt verified against {signer_count} signatures on the commitment of height {receipt.certified_height}",
        *result.failures,
    ]
    return "\n".join(f"  {line}" for line in lines)


def format_row(label: str, cells: Sequence[object]) -> str:
    """Return one line of a table, whose cells are aligned to the right."""
    return f"{label:<8}" + "".join(f"{cell:>14}" for cell in cells)


def to_json(result: Attempt) -> dict[str, object]:
    """Return the `--json` form of an attempt."""
    return {
        "id": "0x" + result.receipt.bundle_id.hex(),
        "outcome": result.receipt.status.name,
        "reason": result.receipt.reason,
        "height": result.receipt.height,
        "before": asdict(result.before),
        "after": asdict(result.after),
        "fee": result.fee,
        "sequences_used": result.sequences_used,
    }


if __name__ == "__main__":
    sys.exit(run_as_script(run))
