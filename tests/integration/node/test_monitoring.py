"""Health checks of running nodes, and the metrics that the shipped dashboard and alerts use."""

import json
import re
import shutil
import subprocess
from pathlib import Path

import httpx
import pytest

from sequencer.api.health import Problem
from sequencer.node.home.home import change_setting
from sequencer.node.monitoring.state_usage import FULL_PERCENT, WARNING_PERCENT
from sequencer.testing import Devnet, wait_until

DEPLOY = Path(__file__).parents[3] / "deploy"
ALERTS = DEPLOY / "prometheus/alerts.yml"
PANELS = json.loads((DEPLOY / "grafana/dashboard.json").read_text())["panels"]
QUERIES = [target["expr"] for panel in PANELS for target in panel["targets"]]


virtual_devnet = pytest.mark.devnet(rollups="alpha", profile="public", time="virtual", seed=1)


def connect(url: str) -> httpx.Client:
    return httpx.Client(verify=False, base_url=url, trust_env=False, timeout=30)


def wait_for_health(devnet: Devnet, name: str, problem: str | None) -> None:
    with connect(devnet.get_url(name)) as http:
        wait_until(lambda: problem in (http.get("/health").json()["problems"] or [None]), 40, problem or "health")
        assert http.get("/health").status_code == (503 if problem else 200)
        assert http.get("/live").status_code == 200


@virtual_devnet(validators=2, full_nodes=1)
def test_health_follows_the_loss_and_return_of_peers(devnet: Devnet) -> None:
    wait_for_health(devnet, "val0", None)
    devnet.kill("val1")
    wait_for_health(devnet, "val0", "no_quorum")
    assert devnet.get_metrics("val0")['sequencer_health_problem{problem="no_quorum"}'] == 1
    devnet.restart("val1")
    wait_for_health(devnet, "val0", None)
    wait_for_health(devnet, "full0", None)
    devnet.kill("val0")
    devnet.kill("val1")
    wait_for_health(devnet, "full0", "no_peers")


def wait_for_readiness(devnet: Devnet, name: str, status_code: int, problem: str) -> None:
    def is_reached() -> bool:
        response = http.get("/ready")
        return response.status_code == status_code and problem in response.json()["problems"]

    with connect(devnet.get_url(name)) as http:
        wait_until(is_reached, 40, problem)


@virtual_devnet(validators=2, full_nodes=1)
def test_full_node_is_ready_during_a_halt_until_it_is_cut_off(devnet: Devnet) -> None:
    change_setting(devnet.get_home("full0"), "health.max_lag_seconds", "1")
    devnet.restart("full0")
    wait_for_health(devnet, "full0", None)
    devnet.kill("val1")
    wait_for_readiness(devnet, "full0", 200, "stalled")
    devnet.restart("full0")
    wait_for_readiness(devnet, "full0", 200, "stalled")
    devnet.kill("val0")
    wait_for_readiness(devnet, "full0", 503, "no_peers")


@virtual_devnet(validators=1, rollups="alpha,gamma:transfer:executors=1")
def test_dashboard_and_alerts_use_only_exported_series(devnet: Devnet) -> None:
    devnet.wait_for_height(["val0"], 3)
    with connect(devnet.get_url("val0")) as http:
        http.get("/missing")  # Error series appear with the first error.
        http.post("/", json={})
        exported = http.get("/metrics").text
    families = re.findall(r"^# TYPE (\w+)", exported, re.MULTILINE)
    assert len(set(families)) == len(families)
    used = re.findall(r'(sequencer_\w+)(?:\{(?!instance)(\w+)=~?"(.*?)")?', " ".join([*QUERIES, ALERTS.read_text()]))
    assert len(used) > len(QUERIES)
    for name, label, values in used:
        for value in values.split("|"):
            series = f'{name}{{{label}="{value}"' if label else rf"{name}\b"
            assert re.search(f"^{series}", exported, re.MULTILINE), series


@pytest.mark.skipif(shutil.which("promtool") is None, reason="needs promtool")
def test_prometheus_accepts_the_alerts_and_dashboard_queries(tmp_path: Path) -> None:
    rules = [{"record": f"query{n}", "expr": text.replace("$__rate_interval", "1m")} for n, text in enumerate(QUERIES)]
    (tmp_path / "rules.yml").write_text(json.dumps({"groups": [{"name": "dashboard", "rules": rules}]}))
    subprocess.run(["promtool", "check", "rules", ALERTS, tmp_path / "rules.yml"], check=True, timeout=60)


@pytest.mark.skipif(shutil.which("promtool") is None, reason="needs promtool")
def test_state_alerts_fire_at_the_thresholds_of_the_warnings(tmp_path: Path) -> None:
    sizes = {"low": WARNING_PERCENT - 1, "filling": WARNING_PERCENT, "full": FULL_PERCENT}
    series = [
        {"series": f'sequencer_{metric}{{namespace="{name}"}}', "values": f"{value}+0x10"}
        for name, size in sizes.items()
        for metric, value in (("state_bytes", size), ("state_quota_bytes", 100))
    ]
    firing = [{"labels": '{namespace="filling"}', "value": 1}, {"labels": '{namespace="full"}', "value": 2}]
    check_firing_alerts(tmp_path, series, "namespace", firing)


@pytest.mark.skipif(shutil.which("promtool") is None, reason="needs promtool")
@pytest.mark.parametrize("is_present", [True, False])
def test_each_health_problem_fires_exactly_one_alert_while_it_is_present(tmp_path: Path, is_present: bool) -> None:
    labels = [f'{{problem="{problem}"}}' for problem in (*Problem, "of_a_later_release")]
    series = [{"series": f"sequencer_health_problem{label}", "values": f"{is_present:d}+0x10"} for label in labels]
    firing = [{"labels": label, "value": 1} for label in labels if is_present]
    check_firing_alerts(tmp_path, series, "problem", firing)


@pytest.mark.skipif(shutil.which("promtool") is None, reason="needs promtool")
@pytest.mark.parametrize(("is_registered", "counts"), [(True, {"warning": 3}), (False, {"warning": 2, "critical": 2})])
def test_only_a_rollup_of_the_genesis_causes_critical_alerts(
    tmp_path: Path, is_registered: bool, counts: dict[str, int]
) -> None:
    values = {
        'registered{rollup="gone"}': int(is_registered),
        'needed_blocks_ratio{rollup="gone"}': 1,
        'executors_disagree{rollup="gone"}': 1,
        'state_bytes{namespace="gone"}': 100,
        'state_quota_bytes{namespace="gone"}': 100,
    }
    series = [{"series": f"sequencer_{name}", "values": f"{value}+0x10"} for name, value in values.items()]
    firing = [{"labels": f'{{severity="{severity}"}}', "value": count} for severity, count in counts.items()]
    check_firing_alerts(tmp_path, series, "severity", firing)


def check_firing_alerts(directory: Path, series: object, label: str, counts: object) -> None:
    """Let promtool compare the number of alerts for each value of `label` after nine minutes of the input series."""
    query = {"expr": f'count by ({label}) (ALERTS{{alertstate="firing"}})', "eval_time": "9m", "exp_samples": counts}
    case = {"interval": "1m", "input_series": series, "promql_expr_test": [query]}
    (directory / "test.yml").write_text(json.dumps({"rule_files": [str(ALERTS)], "tests": [case]}))
    subprocess.run(["promtool", "test", "rules", directory / "test.yml"], check=True, timeout=60)
