"""Health checks of running nodes, and the metrics that the shipped dashboard and alerts use."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
from pathlib import Path

import httpx
import pytest
import trio

from sequencer.api.health import Problem
from sequencer.node.state_usage import FULL_PERCENT, WARNING_PERCENT
from tests.support.node_cluster import NodeCluster

DEPLOY = Path(__file__).parents[3] / "deploy"
ALERTS = DEPLOY / "prometheus/alerts.yml"
PANELS = json.loads((DEPLOY / "grafana/dashboard.json").read_text())["panels"]
QUERIES = [target["expr"] for panel in PANELS for target in panel["targets"]]


def connect(cluster: NodeCluster, name: str) -> httpx.AsyncClient:
    addresses = cluster.nodes[name].addresses
    assert addresses is not None
    return httpx.AsyncClient(verify=False, base_url=addresses.rpc, trust_env=False, timeout=30)


async def wait_for_health(http: httpx.AsyncClient, problem: str | None) -> None:
    with trio.fail_after(40):
        while problem not in ((response := await http.get("/health")).json()["problems"] or [None]):
            pass
    assert response.status_code == (503 if problem else 200)
    assert (await http.get("/live")).status_code == 200


async def test_health_follows_the_loss_and_return_of_peers(tmp_path: Path, nursery: trio.Nursery) -> None:
    cluster = NodeCluster(tmp_path, nursery, ("val0", "val1"))
    await cluster.start()
    await cluster.start_full_node("full")
    async with connect(cluster, "val0") as validator, connect(cluster, "full") as full:
        await wait_for_health(validator, None)
        await cluster.kill("val1")
        await wait_for_health(validator, "no_quorum")
        assert await cluster.get_metrics("val0", 'problem="no_quorum"') == [1]
        await cluster.start("val1")
        await wait_for_health(validator, None)
        await wait_for_health(full, None)
        await cluster.kill()
        await wait_for_health(full, "no_peers")


async def wait_for_readiness(cluster: NodeCluster, name: str, status_code: int, problem: str) -> None:
    async with connect(cluster, name) as http:
        with trio.fail_after(40):
            while True:
                response = await http.get("/ready")
                if response.status_code == status_code and problem in response.json()["problems"]:
                    return


@pytest.mark.slow
async def test_full_node_is_ready_during_a_halt_until_it_is_cut_off(tmp_path: Path, nursery: trio.Nursery) -> None:
    cluster = NodeCluster(tmp_path, nursery, ("val0", "val1"))
    await cluster.start()
    await cluster.start_full_node("full", {"health.max_lag_seconds": 1})
    async with connect(cluster, "full") as full:
        await wait_for_health(full, None)
    await cluster.kill("val1")
    await wait_for_readiness(cluster, "full", 200, "stalled")
    await cluster.kill("full")
    await cluster.start("full")
    await wait_for_readiness(cluster, "full", 200, "stalled")
    await cluster.kill("val0")
    await wait_for_readiness(cluster, "full", 503, "no_peers")


async def test_dashboard_and_alerts_use_only_exported_series(tmp_path: Path, nursery: trio.Nursery) -> None:
    cluster = NodeCluster(tmp_path, nursery, ("val0",))
    await cluster.start()
    await cluster.wait_for_height(3)
    async with connect(cluster, "val0") as http:
        await http.get("/missing")  # Error series appear with the first error.
        await http.post("/", json={})
        exported = (await http.get("/metrics")).text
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


def check_firing_alerts(directory: Path, series: object, label: str, counts: object) -> None:
    """Let promtool compare the number of alerts for each value of `label` after nine minutes of the input series."""
    query = {"expr": f'count by ({label}) (ALERTS{{alertstate="firing"}})', "eval_time": "9m", "exp_samples": counts}
    case = {"interval": "1m", "input_series": series, "promql_expr_test": [query]}
    (directory / "test.yml").write_text(json.dumps({"rule_files": [str(ALERTS)], "tests": [case]}))
    subprocess.run(["promtool", "test", "rules", directory / "test.yml"], check=True, timeout=60)
