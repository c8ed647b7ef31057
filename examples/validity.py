"""Prove the payments of two validity rollups, while two executors try to steal from one of them.

The example starts its own devnet and runs `sequencer prove` twice. The first proof covers two batches on north. It
releases an honest transfer to south, and shows that a transfer which dishonest executors have certified is void. The
second proof covers both rollups from their genesis, and so both ends of the honest transfer.

Run: `sequencer example validity`, or `python -m examples.validity`. The first run compiles the prover.
"""

from __future__ import annotations

import json
import secrets
import subprocess
import sys
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Any

import trio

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

NORTH, SOUTH = "north", "south"
FAULTY = ("north-0", "north-1")
PAYMENTS, SENT, STOLEN = 70, 40, 500
WAIT_SECONDS = 120


def make_devnet() -> Devnet:
    """Describe the network. North admits payments faster than the default, which a prover could not sustain."""
    rollups = (
        f"{NORTH}:transfer:executors=3:security=validity:gas_per_second=50000000,"
        f"{SOUTH}:transfer:executors=1:security=validity"
    )
    return Devnet(
        1, rollups, byzantine=dict.fromkeys(FAULTY, "forged_transfers"), options=["--durability", "os"], strict=False
    )


@dataclass
class Story:
    """The steps of the example, and the results of their checks."""

    devnet: Devnet
    client: Client
    log: Callable[[str], object]
    checks: dict[str, bool] = field(default_factory=dict)

    def check(self, name: str, is_true: bool, text: str) -> None:
        self.checks[name] = is_true
        self.log(f"  {'ok' if is_true else 'FAILED':<7}{text}")

    async def run(self) -> None:
        client, south = self.client, (await self.client.fetch_genesis()).get_rollup_by_name(SOUTH).id
        accounts = {each.name: Account(each.seed) for each in await client.get_dev_accounts()}
        alice, bob = accounts["alice"], accounts["bob"]
        erin, thief = Account(secrets.token_bytes(32)), Account(secrets.token_bytes(32))

        self.log(f"Alice makes {PAYMENTS} payments on {NORTH}, and sends {SENT} gold to Erin on {SOUTH}.")
        await self._pay_many(alice, bob)
        honest = await self._pay(NORTH, alice, alice, operation("send", south, "gold", erin.address, SENT))
        self.log(f"A thief who has no gold sends {STOLEN} to {SOUTH}, and {' and '.join(FAULTY)} certify YES.")
        forged = await self._pay(NORTH, thief, bob, operation("send", south, "gold", thief.address, STOLEN))
        steps = [(await client.get_receipt(each)).steps[NORTH] for each in (honest, forged)]
        is_held = steps == [StepStatus.PROVISIONAL] * 2 and self._get_gold(erin) == self._get_gold(thief) == 0
        self.check("held", is_held, "both transfers have committed, but are provisional, and neither has arrived")

        events = await self._prove(NORTH)
        batches = sum(event.get("event") == "folded" for event in events)
        self.check("folded", batches > 1 and _list_proofs(events) == [[NORTH]], f"one proof covers {batches} batches")
        await trio.to_thread.run_sync(wait_until, lambda: self._get_gold(erin) > 0, WAIT_SECONDS, "Erin's gold")
        self.check("released", self._get_gold(erin) == SENT, f"Erin has received {SENT} gold")
        is_void = await client.wait_for_steps(forged, WAIT_SECONDS) == {NORTH: StepStatus.VOID}
        self.check("void", is_void and self._get_gold(thief) == 0, "the thief's step is void, and he has received none")
        slashed = tuple(each.name for each in await client.get_slashings())
        self.check("slashed", slashed == FAULTY, "both executors who certified it have lost their bonds")

        self.log(f"\nErin pays Bob on {SOUTH}. Alice pays him on {NORTH} with an escape, which needs no executor.")
        await self._pay(SOUTH, erin, bob, operation("transfer", "gold", bob.address, SENT))
        await self._pay(NORTH, alice, alice, operation("transfer", "gold", bob.address, 1), escape=True)
        events = await self._prove(NORTH, SOUTH)
        starts = [event["first_segments"] for event in events if event.get("event") == "accepted"]
        is_one = _list_proofs(events) == [[NORTH, SOUTH]] and starts == [[0, 0]]
        self.check(
            "aggregated", is_one, "one proof covers both rollups from the genesis, with both ends of the transfer"
        )
        progress = await client.get_security()
        counts = [(each.final_steps, each.provisional_steps, each.void_steps) for each in progress]
        self.check("final", counts == [(PAYMENTS + 3, 0, 1), (2, 0, 0)], "all steps are final, and only one is void")

    def _get_gold(self, account: Account) -> int:
        key = make_balance_key("gold", account.address)
        return int(self.devnet.call(f"{SOUTH}-0", "seq_getState", WAIT_SECONDS, rollup=SOUTH, key=key)["value"] or 0)

    async def _pay_many(self, payer: Account, recipient: Account) -> None:
        """Send the payments as escapes, which need not wait for each other's verdicts."""
        builder = BundleBuilder(self.client.genesis)
        builder.add_leg(NORTH, payer, [operation("transfer", "gold", recipient.address, 1)])
        account = await self.client.get_account(payer.address)
        sequences = range(account.sequences[0], account.sequences[0] + PAYMENTS)
        signed = [
            sign_bundle(builder.build(payer, each, account.height, decide_within=0), [payer]) for each in sequences
        ]
        await self.client.send_many(signed)
        await self.client.wait_for_final(signed[-1].id, WAIT_SECONDS)

    async def _pay(
        self, rollup: str, signer: Account, payer: Account, payment: Operation, escape: bool = False
    ) -> bytes:
        """Return the id of a bundle with one payment, once it has committed."""
        builder = BundleBuilder(self.client.genesis).add_leg(rollup, signer, [payment])
        receipt = await self.client.transact(builder, payer, [signer], escape=escape, seconds=WAIT_SECONDS)
        if receipt.status is not Status.COMMIT:
            raise RuntimeError(f"a payment on {rollup} aborted: {receipt.reason}")
        return receipt.bundle_id

    async def _prove(self, *rollups: str) -> list[dict[str, Any]]:
        """Run the prover until the rollups are final, show its progress, and return its events."""
        arguments = ["prove", *rollups, "--key", "carol", "--once"]
        self.log(f"\n$ sequencer {' '.join(arguments)}")
        arguments += ["--json", "--rpc", self.devnet.get_url("val0"), "--dir", str(self.devnet.directory / "prover")]
        for name in self.devnet.executors:
            arguments += ["--executor", self.devnet.get_url(name)]
        events, output = [], b""
        async with trio.open_nursery() as nursery:
            run = partial(trio.run_process, [sys.executable, "-m", "sequencer", *arguments], stdout=subprocess.PIPE)
            process = await nursery.start(run)
            assert isinstance(process, trio.Process)
            assert process.stdout is not None
            async for chunk in process.stdout:
                *lines, output = (output + chunk).split(b"\n")
                for line in lines:
                    events.append(json.loads(line))
                    self.log(events[-1]["message"])
        return events


def _list_proofs(events: list[dict[str, Any]]) -> list[list[str]]:
    return [event["rollups"] for event in events if event.get("event") == "accepted"]


def main(is_json: bool = False) -> int:
    """Run the example and return its exit status."""
    log: Callable[[str], object] = (lambda line: None) if is_json else partial(print, flush=True)
    build_prover()
    log(f"Starting a validator and the executors of {NORTH} and {SOUTH}. Two of {NORTH}'s three are dishonest.")

    async def run(devnet: Devnet) -> dict[str, bool]:
        async with Client(devnet.list_urls()) as client:
            await (story := Story(devnet, client, log)).run()
        return story.checks

    with make_devnet() as devnet:
        checks = trio.run(run, devnet)
    if is_json:
        print(json.dumps({"passed": all(checks.values()), "checks": checks}))
    return 0 if all(checks.values()) else 1


if __name__ == "__main__":
    raise SystemExit(main())
