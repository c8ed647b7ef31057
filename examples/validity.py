"""Prove the payments of two validity rollups, while two executors try to steal from one of them.

The example starts its own devnet and runs `sequencer prove` twice. The first proof covers two batches on north. It
releases an honest transfer to south, and shows that a transfer which dishonest executors have certified is void. The
second proof covers both rollups from their genesis, and so both ends of the honest transfer.

Run: `sequencer example validity`, or `python -m examples.validity`. The first run compiles the prover.
"""

import json
import secrets
import subprocess
import sys
from dataclasses import dataclass, field
from functools import partial
from typing import Any, NamedTuple

import trio

from examples.reporting import Checklist, Log, make_log, report_result
from sequencer.node.toolkit import build_prover
from sequencer.sdk import (
    Account,
    BundleBuilder,
    Client,
    Operation,
    Status,
    StepStatus,
    make_balance_key,
    operation,
    sign_bundle,
)
from sequencer.testing import Devnet, wait_until

NORTH = "north"
SOUTH = "south"
FAULTY = ("north-0", "north-1")
PAYMENTS = 70
"""More payments than fit into one batch."""
SENT = 40
"""The gold of the honest transfer."""
STOLEN = 500
"""The gold of the forged transfer."""
WAIT_SECONDS = 120


class StepCounts(NamedTuple):
    """How many of a rollup's steps are final, provisional and void."""

    final: int
    provisional: int
    void: int


def make_devnet() -> Devnet:
    """Describe the network. North admits payments faster than the default, which a prover could not sustain."""
    rollups = (
        f"{NORTH}:transfer:executors=3:security=validity:gas_per_second=50000000,"
        f"{SOUTH}:transfer:executors=1:security=validity"
    )
    byzantine = dict.fromkeys(FAULTY, "forged_transfers")
    return Devnet(
        validators=1, rollups=rollups, byzantine=byzantine, options=["--set", "storage.durability=os"], strict=False
    )


@dataclass
class Scenario:
    """The steps of the example. Erin and the thief have new accounts, so Bob pays their fees."""

    devnet: Devnet
    client: Client
    log: Log
    checks: Checklist
    alice: Account
    bob: Account
    erin: Account = field(default_factory=lambda: Account(secrets.token_bytes(32)))
    thief: Account = field(default_factory=lambda: Account(secrets.token_bytes(32)))

    async def send_transfers(self) -> bytes:
        """Send an honest and a forged transfer to south, and return the id of the forged one's bundle."""
        south_id = self.client.genesis.get_rollup_by_name(SOUTH).id
        self.log(f"Alice makes {PAYMENTS} payments on {NORTH}, and sends {SENT} gold to Erin on {SOUTH}.")
        await self._pay_many(self.alice, self.bob)
        honest = operation("send", south_id, "gold", self.erin.address, SENT)
        honest_id = await self._pay(NORTH, honest, signer=self.alice, payer=self.alice)

        self.log(f"A thief who has no gold sends {STOLEN} to {SOUTH}, and {' and '.join(FAULTY)} certify YES.")
        forged = operation("send", south_id, "gold", self.thief.address, STOLEN)
        forged_id = await self._pay(NORTH, forged, signer=self.thief, payer=self.bob)

        receipts = [await self.client.get_receipt(bundle_id) for bundle_id in (honest_id, forged_id)]
        are_provisional = all(receipt.steps[NORTH] == StepStatus.PROVISIONAL for receipt in receipts)
        is_held = are_provisional and self._get_gold(self.erin) == self._get_gold(self.thief) == 0
        self.checks.record(
            "held", is_held, "both transfers have committed, but are provisional, and neither has arrived"
        )
        return forged_id

    async def prove_north(self, forged_id: bytes) -> None:
        """Check that a proof of north releases the honest transfer and makes the forged one void."""
        events = await self._prove(NORTH)
        batch_count = len(_select_events(events, "folded"))
        proofs = _select_events(events, "accepted")
        is_folded = batch_count > 1 and len(proofs) == 1 and proofs[0]["rollups"] == [NORTH]
        self.checks.record("folded", is_folded, f"one proof covers {batch_count} batches")

        await trio.to_thread.run_sync(wait_until, lambda: self._get_gold(self.erin) > 0, WAIT_SECONDS, "Erin's gold")
        self.checks.record("released", self._get_gold(self.erin) == SENT, f"Erin has received {SENT} gold")

        steps = await self.client.wait_for_steps(forged_id, WAIT_SECONDS)
        is_void = steps == {NORTH: StepStatus.VOID} and self._get_gold(self.thief) == 0
        self.checks.record("void", is_void, "the thief's step is void, and he has received none")
        slashed = tuple(slashing.name for slashing in await self.client.get_slashings())
        self.checks.record("slashed", slashed == FAULTY, "both executors who certified it have lost their bonds")

    async def prove_both(self) -> None:
        """Make one more payment on each rollup, and check that a single proof makes both rollups final."""
        self.log(f"\nErin pays Bob on {SOUTH}. Alice pays him on {NORTH} with an escape, which needs no executor.")
        erin_payment = operation("transfer", "gold", self.bob.address, SENT)
        await self._pay(SOUTH, erin_payment, signer=self.erin, payer=self.bob)
        alice_payment = operation("transfer", "gold", self.bob.address, 1)
        await self._pay(NORTH, alice_payment, signer=self.alice, payer=self.alice, escape=True)

        events = await self._prove(NORTH, SOUTH)
        proofs = _select_events(events, "accepted")
        is_aggregated = (
            len(proofs) == 1 and proofs[0]["rollups"] == [NORTH, SOUTH] and proofs[0]["first_segments"] == [0, 0]
        )
        self.checks.record(
            "aggregated",
            is_aggregated,
            "one proof covers both rollups from the genesis, with both ends of the transfer",
        )

        counts = [
            StepCounts(final=rollup.final_steps, provisional=rollup.provisional_steps, void=rollup.void_steps)
            for rollup in await self.client.get_security()
        ]
        expected = [
            # North has the first payments, both transfers and Alice's last payment.
            StepCounts(final=PAYMENTS + 3, provisional=0, void=1),
            # South has the arrival of the honest transfer, and Erin's payment.
            StepCounts(final=2, provisional=0, void=0),
        ]
        self.checks.record("final", counts == expected, "all steps are final, and only one is void")

    def _get_gold(self, account: Account) -> int:
        """Return an account's gold on south, as that rollup's executor reports it."""
        key = make_balance_key("gold", account.address)
        state = self.devnet.call(f"{SOUTH}-0", "seq_getState", WAIT_SECONDS, rollup=SOUTH, key=key)
        return int(state["value"] or 0)

    async def _pay_many(self, payer: Account, recipient: Account) -> None:
        """Send the payments as escapes, which need not wait for each other's verdicts."""
        builder = BundleBuilder(self.client.genesis)
        builder.add_leg(NORTH, payer, [operation("transfer", "gold", recipient.address, 1)])
        account = await self.client.get_account(payer.address)
        first_sequence = account.sequences[0]
        signed = []
        for sequence in range(first_sequence, first_sequence + PAYMENTS):
            bundle = builder.build(payer, sequence, account.height, no_verdict=True)
            signed.append(sign_bundle(bundle, [payer]))
        await self.client.send_many(signed)
        await self.client.wait_for_final(signed[-1].id, WAIT_SECONDS)

    async def _pay(
        self, rollup: str, payment: Operation, *, signer: Account, payer: Account, escape: bool = False
    ) -> bytes:
        """Send a bundle with one payment. Return its id once it has committed, or raise `RuntimeError` if it aborts."""
        builder = BundleBuilder(self.client.genesis).add_leg(rollup, signer, [payment])
        receipt = await self.client.transact(builder, payer, [signer], escape=escape, seconds=WAIT_SECONDS)
        if receipt.status is Status.ABORT:
            raise RuntimeError(f"a payment on {rollup} aborted: {receipt.reason}")
        return receipt.bundle_id

    async def _prove(self, *rollups: str) -> list[dict[str, Any]]:
        """Run the prover until the rollups are final, show its progress, and return its events."""
        arguments = ["prove", *rollups, "--key", "carol", "--once"]
        self.log(f"\n$ sequencer {' '.join(arguments)}")
        arguments += ["--json", "--rpc", self.devnet.get_url("val0"), "--dir", str(self.devnet.directory / "prover")]
        for name in self.devnet.executors:
            arguments += ["--executor", self.devnet.get_url(name)]
        command = [sys.executable, "-m", "sequencer", *arguments]
        events = []
        incomplete_line = b""
        async with trio.open_nursery() as nursery:
            process = await nursery.start(partial(trio.run_process, command, stdout=subprocess.PIPE))
            assert isinstance(process, trio.Process)
            assert process.stdout is not None
            async for chunk in process.stdout:
                *lines, incomplete_line = (incomplete_line + chunk).split(b"\n")
                for line in lines:
                    event = json.loads(line)
                    self.log(event["message"])
                    events.append(event)
        return events


def _select_events(events: list[dict[str, Any]], name: str) -> list[dict[str, Any]]:
    return [event for event in events if event.get("event") == name]


async def run(devnet: Devnet, log: Log) -> Checklist:
    """Send the transfers, run the prover twice, and return the results of the checks."""
    checks = Checklist(log)
    async with Client(devnet.list_urls()) as client:
        await client.fetch_genesis()
        accounts = {entry.name: Account(entry.seed) for entry in await client.get_dev_accounts()}
        scenario = Scenario(devnet, client, log, checks, alice=accounts["alice"], bob=accounts["bob"])
        forged_id = await scenario.send_transfers()
        await scenario.prove_north(forged_id)
        await scenario.prove_both()
    return checks


def main(is_json: bool = False) -> int:
    """Run the example and return its exit status."""
    log = make_log(is_json)
    build_prover()
    log(f"Starting a validator and the executors of {NORTH} and {SOUTH}. Two of {NORTH}'s three are dishonest.")
    with make_devnet() as devnet:
        checks = trio.run(run, devnet, log)
    return report_result(checks.to_json(), is_json)


if __name__ == "__main__":
    raise SystemExit(main())
