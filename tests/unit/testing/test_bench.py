"""The workloads, the peak search and the chart of `sequencer bench`."""

from collections import Counter
from xml.etree import ElementTree

import pytest

from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.ethereum.state import read_account, read_head, read_storage
from sequencer.protocol.ethereum.transaction import get_address
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.item import check_item
from sequencer.sdk.builder import Account
from sequencer.testing.bench import erc20
from sequencer.testing.bench.bare_vm import BLOCK_TRANSACTIONS, BareVm
from sequencer.testing.bench.chart import HEIGHT, WIDTH, draw_chart
from sequencer.testing.bench.network import BenchReport, ValidatorActivity
from sequencer.testing.bench.sweep import find_peak, run_sweep
from sequencer.testing.bench.workloads import MAX_ACCOUNTS, WORKLOADS, BenchTraffic
from sequencer.testing.devnet.network import DevnetConfig, generate_network
from sequencer.testing.load.generator import Phase
from sequencer.testing.load.tracker import LoadReport

ACCOUNTS = [Account(bytes([number]) * 32) for number in range(5)]
CAPACITY = 2_700


def make_genesis(workload: str, funded: list[bytes]) -> Genesis:
    return generate_network(DevnetConfig(1, WORKLOADS[workload].rollups, 1), funded=funded).genesis


def make_weighted_bundles(workload: str, count: int, max_weight: int) -> list[tuple[int, Bundle]]:
    genesis = make_genesis(workload, [account.address for account in ACCOUNTS])
    traffic = BenchTraffic(genesis, ACCOUNTS)
    bundles = []
    for number in range(count):
        tx = traffic.make(number, max_weight)
        signed = check_item(tx.item_bytes, genesis.item_rules, verify_ed25519)
        assert isinstance(signed, SignedBundle)
        bundles.append((tx.weight, signed.bundle))
    return bundles


@pytest.mark.parametrize(("workload", "rollups"), [("transfer", (1,)), ("bundle", (1, 2))])
def test_every_account_pays_every_other_account(workload: str, rollups: tuple[int, ...]) -> None:
    bundles = make_weighted_bundles(workload, 150, 10)
    assert {(weight, bundle.rollups) for weight, bundle in bundles} == {(1, rollups)}
    payments = {(leg.signer, leg.operations[0].arguments[1]) for _, bundle in bundles for leg in bundle.legs}
    assert payments == {(a.address, b.address) for a in ACCOUNTS for b in ACCOUNTS if a is not b}


@pytest.mark.parametrize(("max_weight", "entries"), [(1, 1), (1_000, 120)])
def test_data_transaction_counts_once_per_distinct_entry(max_weight: int, entries: int) -> None:
    ((weight, bundle),) = make_weighted_bundles("data", 1, max_weight)
    assert weight == entries
    assert [len(entry) for entry in set(bundle.legs[0].entries)] == [512] * entries


@pytest.mark.release
def test_genesis_with_the_most_accounts_is_valid() -> None:
    genesis = make_genesis("bundle", [number.to_bytes(32, "big") for number in range(MAX_ACCOUNTS)])
    assert len(Genesis.from_bytes(genesis.to_bytes()).fee_balances) > MAX_ACCOUNTS


def test_bare_vm_moves_tokens_between_the_accounts_and_seals_blocks() -> None:
    keys = [bytes([number]) * 32 for number in range(1, 8)]
    network, traffic = erc20.prepare(DevnetConfig(1, WORKLOADS["erc20"].rollups, 1), keys)
    vm = BareVm(network.genesis, traffic)
    addresses = [get_address(key) for key in keys]
    vm.execute(BLOCK_TRANSACTIONS + 5)
    state = vm.seal()
    assert (read_head(state).number, {read_account(state, address).nonce for address in addresses}) == (2, {15})
    balances = [read_storage(state, erc20.TOKEN_ADDRESS, erc20.get_balance_slot(address)) for address in addresses]
    assert sum(balances) == len(keys) * erc20.BALANCE
    assert min(balances) < erc20.BALANCE


def measure_queue(phase: Phase) -> BenchReport:
    """Model a network that rejects nothing and queues the load above its capacity."""
    in_time = round(min(phase.rate, CAPACITY) * phase.seconds)
    load = LoadReport(phase.rate, phase.seconds, sent=phase.count, final=phase.count, final_in_time=in_time)
    load.latencies_ms = Counter({phase.rate / 10: 9, phase.rate / 3: 1})
    return BenchReport([load], cpu_seconds=1, client_cpu_seconds=0, verify_samples_us=[50], rss_mb=100)


@pytest.mark.parametrize("first_rate", [100, 500, 40_000])
def test_sweep_finds_the_capacity_from_below_and_above(first_rate: int) -> None:
    peak = find_peak(list(run_sweep(measure_queue, Phase(first_rate, 10))))
    assert peak is not None
    assert peak.load.final_per_s == CAPACITY
    assert peak.load.rate < 1.12 * CAPACITY


def test_sweep_ends_without_a_peak_when_transactions_are_lost() -> None:
    steps = list(run_sweep(lambda _: BenchReport([LoadReport(5, 1, sent=5)], 1, 0, [40, 60], 100), Phase(5, 1)))
    assert (len(steps), find_peak(steps), steps[0].to_json()["cpu_us_per_tx"]) == (1, None, None)
    assert "peak" not in draw_chart(steps, "Transfers", "")


def test_cost_is_cpu_time_per_final_transaction() -> None:
    result = BenchReport([LoadReport(9_000, 1, sent=9_000, final=5_000)], 1, 0, [40, 60], 100).to_json()
    assert (result["cpu_us_per_tx"], result["cpu_v_per_tx"]) == (200, 4)


def test_cost_per_block_covers_only_the_blocks_of_the_run() -> None:
    activity = ValidatorActivity(12, 130, 1_900, 700, 0) - ValidatorActivity(10, 30, 400, 300, 0)
    result = BenchReport([LoadReport(5, 1)], 1, 0, [50], 100, activity=activity).to_json()
    names = ("blocks_per_s", "cpu_v_per_block", "messages_per_block", "syncs_per_block")
    assert [result[name] for name in names] == [50, 200, 15, 4]


def test_bare_vm_ratio_compares_transactions_per_cpu_second() -> None:
    result = BenchReport([LoadReport(600, 1, sent=600, final=600)], 2, 0, [50], 100, bare_vm_us=2_000).to_json()
    assert (result["per_cpu_s"], result["bare_vm_per_cpu_s"], result["bare_vm_ratio"]) == (300, 500, 0.6)


def test_chart_shows_the_peak_and_both_percentiles_of_every_step() -> None:
    steps = list(run_sweep(measure_queue, Phase(500, 10)))
    chart = ElementTree.fromstring(draw_chart(steps, "Transfers", "4 validators"))
    dots = chart.findall("{*}circle")
    assert len(dots) == 2 * len(steps) + 3  # The legend has three.
    assert all(0 < int(dot.attrib["cx"]) < WIDTH and 0 < int(dot.attrib["cy"]) < HEIGHT for dot in dots)
    assert "peak 2,700" in chart.itertext()


def test_nonce_of_a_token_transfer_follows_from_its_position_when_two_consumers_share_the_series() -> None:
    _, traffic = erc20.prepare(DevnetConfig(1, WORKLOADS["erc20"].rollups, 1), [b"\1" * 32, b"\2" * 32])
    assert [traffic.make(number, 1).sequence for number in (0, 1, 0, 1, 2)] == [0, 0, 0, 0, 1]
