"""The home of a stopped devnet says which faults were injected and when, and which bundles have aborted."""

import time
from contextlib import closing
from datetime import datetime
from pathlib import Path

import pytest

from sequencer.protocol.items.outcome import Status
from sequencer.sdk import Account, BundleBuilder, operation
from sequencer.testing import Devnet, wait_until
from sequencer.testing.devnet.supervision.blocks import BlockSummary
from sequencer.testing.devnet.supervision.reporters import FileReporter
from tests.support.addresses import make_address

MAX_SECONDS = 60


def read_events(path: Path) -> list[tuple[float, str]]:
    lines = (line.split(maxsplit=1) for line in path.read_text().splitlines())
    return [(datetime.fromisoformat(timestamp).timestamp(), text) for timestamp, text in lines]


@pytest.mark.parametrize("kind", ["virtual", "real"])
def test_stopped_home_has_the_faults_with_their_times_and_the_aborts(kind: str, tmp_path: Path) -> None:
    options = ["--home", str(tmp_path), "--misbehave", "gamma-0=false_attestations"]
    rollups = "alpha,beta:transfer,gamma:executors=1"
    with Devnet(1, rollups, options=options, time=kind, seed=1 if kind == "virtual" else None, strict=False) as devnet:
        before = time.time()
        devnet.delay("val0", 5)
        after = time.time()
        devnet.kill("gamma-0")
        wait_until(lambda: "quorum lost" in (tmp_path / "faults.log").read_text(), MAX_SECONDS, "the exit")
        with devnet.client() as client:
            alice = Account(client.get_dev_accounts()[0].seed)
            builder = BundleBuilder(client.genesis)
            for rollup in ("alpha", "beta"):
                builder.add_leg(rollup, alice, [operation("transfer", "gold", make_address(0), 10**15)])
            receipt = client.transact(builder, alice)
        assert receipt.status is Status.ABORT
        abort = f"bundle 0x{receipt.bundle_id.hex()[:8]} alpha+beta aborted: "
        wait_until(lambda: abort in (tmp_path / "devnet.log").read_text(), MAX_SECONDS, "the abort")

    events = read_events(tmp_path / "faults.log")
    assert [text for _, text in events if text.startswith("fault: ")] == [
        "fault: misbehave gamma-0 false_attestations",
        "fault: delay val0 milliseconds=5",
        "fault: kill gamma-0",
    ]
    assert before - 0.001 <= events[2][0] <= after
    assert (events[0][1].split()[0], events[-1][1].split()[0]) == ("Started", "Stopped")
    assert set(events) < set(read_events(tmp_path / "devnet.log"))


def test_flood_of_aborts_is_bounded_and_pushes_out_no_fault(tmp_path: Path) -> None:
    bundles = ("0x01 a+b aborted: late", "0x02 a+b aborted: \x1b[2J", "0x03 a+b committed")
    with closing(FileReporter(tmp_path, [], [], max_bytes=2_000)) as reporter:
        reporter.on_fault({"kind": "pause", "nodes": ["gamma-0"]})
        for height in range(1, 1_001):
            reporter.on_block(BlockSummary(height, (), 1, 2, 0, 0, 0, bundles))
    assert sorted(path.name for path in tmp_path.iterdir()) == ["devnet.log", "devnet.log.1", "faults.log"]
    assert max(path.stat().st_size for path in tmp_path.iterdir()) <= 2_000
    assert [text for _, text in read_events(tmp_path / "faults.log")] == ["fault: pause gamma-0"]
    block, further = (tmp_path / "devnet.log").read_text().splitlines()[-2:]
    assert "#1000" in block
    assert bundles[0] in block
    assert further.startswith("    bundle 0x02")
    assert further.isprintable()
