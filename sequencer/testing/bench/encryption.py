"""Compare the latency of encrypted and plain transfers that take turns in one run.

Latency runs from the scheduled send to the verified outcome, so it includes signing and encryption.
"""

import random
from dataclasses import dataclass

import trio

from sequencer.protocol.items.outcome import Status
from sequencer.sdk import Account, BundleBuilder, Client, Completion, Fate, open_sender, operation, sign_bundle
from sequencer.testing.bench.network import BenchNetwork
from sequencer.testing.devnet.accounts import LOAD_ASSET
from sequencer.testing.devnet.traffic.signer import NO_EXPIRY
from sequencer.testing.load.generator import CONNECT_SECONDS, Phase
from sequencer.testing.load.tracker import LoadReport

LOW_RATE = 5
"""The default number of transfers per second, at which they do not queue."""


@dataclass(frozen=True, slots=True)
class LatencyComparison:
    """The reports of the plain and the encrypted transfers of one run."""

    plain: LoadReport
    encrypted: LoadReport

    def to_json(self) -> dict[str, object]:
        result: dict[str, object] = {"rate": self.plain.rate + self.encrypted.rate, "seconds": self.plain.seconds}
        for name in ("sent", "final", "rejected", "unknown"):
            result[name] = getattr(self.plain, name) + getattr(self.encrypted, name)
        for name, report in (("plain", self.plain), ("encrypted", self.encrypted)):
            result |= {f"{name}_p{percentile}_ms": report.get_latency_ms(percentile) for percentile in (50, 99)}
        plain = self.plain.get_latency_ms(50)
        encrypted = self.encrypted.get_latency_ms(50)
        return result | {"p50_ratio": round(encrypted / plain, 2) if plain and encrypted else None}


def compare_latency(network: BenchNetwork, phase: Phase) -> LatencyComparison:
    """Send transfers at the phase's rate, every second one encrypted. Use outside `trio.run`."""
    return trio.run(_run, network, phase)


async def _run(network: BenchNetwork, phase: Phase) -> LatencyComparison:
    result = LatencyComparison(*(LoadReport(phase.rate / 2, phase.seconds) for _ in range(2)))
    accounts = [Account(key) for key in network.keys]
    jitter = random.Random(0)
    client = Client([node.rpc for node in network.nodes], network.genesis)
    async with client, open_sender(client, _record) as sender:
        start = trio.current_time() + CONNECT_SECONDS
        for number in range(phase.count):
            # A regular schedule could give one kind a better phase of the block interval.
            due_at = start + (number + jitter.random() / 2) / phase.rate
            await trio.sleep_until(due_at)
            sequence, index = divmod(number, len(accounts))
            payer = accounts[index]
            transfer = operation("transfer", LOAD_ASSET, accounts[index - 1].address, 1)
            builder = BundleBuilder(network.genesis).add_leg("alpha", payer, [transfer])
            signed = sign_bundle(builder.build(payer, sequence, 0, valid_until=NO_EXPIRY, no_wait=True), [payer])
            report = result.encrypted if number % 2 else result.plain
            report.sent += 1
            await sender.send(await client.encrypt(signed, payer) if number % 2 else signed, (report, due_at))
        await sender.drain()
    return result


def _record(completion: Completion) -> None:
    report, due_at = completion.tag
    if completion.fate in (Fate.REJECTED, Fate.UNSENT):
        report.rejections[completion.reason] += 1
    elif completion.fate is Fate.FINAL:
        report.final += 1
        report.latencies_ms[round((trio.current_time() - due_at) * 1_000, 1)] += 1
        if completion.status is not Status.COMMIT:
            report.add_mismatch(completion.id, f"became ABORT {completion.reason}")
