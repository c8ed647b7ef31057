"""`sequencer bench` and `sequencer load` against real validators."""

import json
import platform
import subprocess
import sys
from pathlib import Path

import pytest
import trio

from sequencer.api.encoding import to_hex
from sequencer.api.mnemonic import derive_accounts
from sequencer.protocol.items.outcome import Status
from sequencer.sdk.client import Client
from sequencer.testing.bench.network import BenchNetwork, bench_network
from sequencer.testing.devnet.api import Devnet
from sequencer.testing.devnet.supervision.samples import SampleSender
from sequencer.testing.devnet.traffic.legs import Legs
from sequencer.testing.load.generator import Phase
from sequencer.testing.load.mixed import run_mixed_load
from sequencer.testing.rpc import call
from tests.support.terminal import Terminal
from tests.support.waiting import sleep_between_polls

pytestmark = pytest.mark.release


@pytest.mark.parametrize(("workload", "rate"), [("transfer", 20), ("bundle", 20), ("data", 1_001), ("erc20", 20)])
@pytest.mark.guide("benchmarking", "--workload transfer")
def test_bench_accounts_for_every_transaction_and_removes_its_data(
    workload: str, rate: int, terminal: Terminal
) -> None:
    terminal.enter("export TMPDIR=$PWD/data; mkdir data")
    changes = {"transfer": workload, "1500": rate, "--seconds 60": "--seconds 1"}
    result = terminal.run("bench", "--accounts 8 --validators 1", changes).result
    assert result["sent"] == result["final"] + result["rejected"] == rate
    assert (result["unknown"], result["duplicates_pct"]) == (0, 0)
    assert result["final_per_s"] <= result["final"]
    assert all(result[name] > 0 for name in ("final", "p50_ms", "p99_ms", "cpu_us_per_tx", "verify_us", "rss_mb"))
    assert platform.python_version() in result["interpreter"]
    assert all(result[name] > 0 for name in ("cpu_v_per_block", "syncs_per_block"))
    assert (result.get("bare_vm_ratio", 0) > 0) == (workload == "erc20")
    assert list(Path("data").iterdir()) == []


@pytest.mark.guide("benchmarking", "--sweep")
def test_sweep_finds_a_peak_and_draws_its_chart(terminal: Terminal) -> None:
    assert terminal.run("bench", "--rate 10 --seconds 0.2 --accounts 8 --validators 1")["peak_per_s"] != "-"
    assert "<svg" in Path("data.svg").read_text()


def test_bench_compares_encrypted_and_plain_transfers_in_one_run() -> None:
    arguments = ["bench", "--workload", "encrypted", "--seconds", "1", "--accounts", "2", "--validators", "1", "--json"]
    result = json.loads(subprocess.check_output([sys.executable, "-m", "sequencer", *arguments]))
    assert result["sent"] == result["final"] == 5
    assert result["p50_ratio"] == round(result["encrypted_p50_ms"] / result["plain_p50_ms"], 2)


def test_load_and_samples_reach_every_kind_of_rollup_without_the_accounts_of_anvil() -> None:
    rollups = "alpha,feed:data,far:transfer:executors=1:security=validity,a:evm,b:evm,c:evm:executors=1"
    with Devnet(
        validators=1, rollups=rollups, options=["--param", "timeout_ticks=186"], time="virtual", seed=1
    ) as devnet:
        url = devnet.get_url("val0")
        executor = devnet.get_url("c-0")
        for _ in range(2):  # The second run must continue from the nonces of the first.
            report = trio.run(run_mixed_load, [url], Phase(70, 2), 0.5, None, [executor])
            assert (report.load.final, report.load.mismatches) == (140, [])
            assert (report.bundles_committed, report.bundles_aborted, report.bundles_partial) == (63, 7, 0)
        for chain in (f"{executor}/evm/{name}" for name in "abc"):
            assert int(call(chain, "eth_blockNumber"), 16) > 0
            assert {call(chain, "eth_getTransactionCount", to_hex(each), "latest") for each in derive_accounts()} == {
                "0x0"
            }
        trio.run(send_samples, [url, executor])


async def send_samples(urls: list[str]) -> None:
    async with Client(urls) as client:
        samples = SampleSender(await client.fetch_genesis())
        for _ in Legs(client.genesis).groups:
            for status in (Status.ABORT, Status.COMMIT):
                receipt = await client.wait_for_final(await samples.send(urls, status is Status.COMMIT))
                assert receipt.status is status, receipt.reason


async def count_executed(network: BenchNetwork, url: str) -> int:
    """Sum the sequence numbers in a validator's state, which does not depend on the client's counts."""
    async with Client(url) as client:
        with trio.fail_after(60):
            while (await client.get_status()).height < network.generator.tracker.height:
                await sleep_between_polls()
        return sum([sum((await client.get_account(address)).sequences) for address, _ in network.genesis.fee_balances])


@pytest.mark.timeout(300)
@pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning")  # The children call exec at once.
def test_overloaded_validators_lose_nothing_and_recover() -> None:
    with bench_network(accounts=100) as network:
        overload = network.run(Phase(30_000, 4)).load
        assert (overload.unknown, overload.mismatches) == (0, [])
        assert overload.rejected > 0
        assert overload.final > 0
        after = network.run(Phase(100, 2)).load
        assert (after.unknown, after.mismatches) == (0, [])
        assert after.final > 0
        for node in network.nodes:
            assert trio.run(count_executed, network, node.rpc) == overload.final + after.final
