"""Fault-free ordering latency in simulated time, measured in message delays (P2, L5)."""

import json
from dataclasses import replace

import pytest

from sequencer.cli.main import main
from sequencer.protocol.errors import LocalError
from sequencer.protocol.host.peer_messages import PeerMessage
from sequencer.testing.simulation import latency
from sequencer.testing.simulation.latency import (
    REGIONS,
    ROUND_TRIPS_MS,
    LatencyOptions,
    LatencyResult,
    get_delay_us,
    measure_latency,
)

DELAY_MS = 100
SIZES = [4, pytest.param(10, marks=pytest.mark.release)]


def measure(validators: int = 4) -> LatencyResult:
    return measure_latency(LatencyOptions(validators, DELAY_MS, seconds=15))


def get_delays(result: LatencyResult, field: str) -> float:
    value = result.to_json()[field]
    assert isinstance(value, float)
    return value


@pytest.mark.parametrize("validators", SIZES)
def test_P2_optimistic_tips_are_final_in_about_five_delays(validators: int) -> None:
    """A batch needs one delay to reach the leader, up to two to be proposed, and three to be finalized."""
    result = measure(validators=validators)
    assert 4.0 <= get_delays(result, "p50_delays") <= 5.2  # The median depends slightly on the leader schedule.
    assert get_delays(result, "finality_p50_delays") == pytest.approx(3.0, abs=0.02)
    assert result.unfinished == 0


def test_P4b_pacing_increases_latency(monkeypatch: pytest.MonkeyPatch) -> None:
    original = LatencyOptions.make_parameters
    monkeypatch.setattr(LatencyOptions, "make_parameters", lambda self: replace(original(self), pace_ms=6 * DELAY_MS))
    assert get_delays(measure(), "p50_delays") > 5.5


@pytest.mark.release
def test_traffic_counts_a_broadcast_once_per_recipient(monkeypatch: pytest.MonkeyPatch) -> None:
    sent: list[int] = []

    def encode(message: PeerMessage) -> bytes:
        sent.append(1)
        return bytes(1_000)

    monkeypatch.setattr(latency, "encode_message", encode)
    result = measure_latency(LatencyOptions(4, DELAY_MS, seconds=2))
    total = sum(result.bytes_per_second) * 2
    assert total % 1_000 == 0
    assert len(sent) * 1_000 < total <= 3 * len(sent) * 1_000


def test_ten_regions_finalize_within_one_simulated_second() -> None:
    result = measure_latency(LatencyOptions(10, None, seconds=3))
    assert 250_000 < result.finalities_us[0] < 1_000_000
    assert "p50_delays" not in result.to_json()


def test_region_delays_are_complete_and_symmetric() -> None:
    assert [len(row) for row in ROUND_TRIPS_MS] == list(range(len(REGIONS) - 1, 0, -1))
    assert get_delay_us(0, 9) == get_delay_us(9, 0) == 73_000
    assert get_delay_us(8, 9) == 142_000
    assert get_delay_us(3, 13) == 1_000


@pytest.mark.parametrize(
    ("options", "name"),
    [
        (LatencyOptions(1), "validators"),
        (LatencyOptions(delay_ms=0), "delay_ms"),
        (LatencyOptions(seconds=0), "seconds"),
    ],
)
def test_out_of_range_option_is_rejected_by_name(options: LatencyOptions, name: str) -> None:
    with pytest.raises(LocalError, match=name):
        measure_latency(options)


def test_latency_command_prints_json(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["simulate", "--latency", "--delay-ms", "20", "--seconds", "2", "--json"]) == 0
    result = json.loads(capsys.readouterr().out.splitlines()[-1])
    assert result["validators"] == 4
    assert 4.0 <= result["p50_delays"] <= 5.0
    assert result["bytes_per_validator_second"] > 0
