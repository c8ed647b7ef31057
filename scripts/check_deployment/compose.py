"""Run the unchanged Compose file under Docker, with the commands of the guide."""

import json
from typing import Any

import yaml

from scripts.check_deployment import guest
from scripts.check_deployment.images import COMPOSE_FILE, get_image_name
from scripts.check_deployment.shell import read_guide, report, require, wait_for

VALIDATOR_COUNT = 4


def load_images() -> None:
    """Start Docker and give it an image for each service, so that Compose neither builds nor pulls one."""
    guest.run("systemctl enable --now docker")
    for name in ("sequencer", "prometheus"):
        guest.run(f"docker load --input /images/{name}.tar")
    for name, service in yaml.safe_load(COMPOSE_FILE.read_text())["services"].items():
        if "build" in service:
            guest.run(f"docker tag {get_image_name('sequencer')} sequencer-{name}")
        else:
            guest.run(f"docker tag {get_image_name(name)} {service['image']}")


def start() -> None:
    """Start the services. The guide's command fails unless every validator becomes healthy."""
    _run_guide("up --detach --wait")


def send_bundle() -> None:
    """Send the guide's bundle. The command fails unless the bundle commits."""
    report(_run_guide("exec b sequencer bundle send"))


def query_prometheus() -> None:
    """Require that Prometheus scrapes every validator and has loaded the alerts."""

    def count_scraped_targets() -> int:
        return sum(target["health"] == "up" for target in _query("targets")["activeTargets"])

    wait_for("Prometheus to scrape the validators", lambda: count_scraped_targets() == VALIDATOR_COUNT)
    require(_query("rules")["groups"], "Prometheus has no alerts")


def restart_docker() -> None:
    """Require that the network resumes by itself after Docker has stopped it, as at a reboot."""
    guest.run("systemctl restart docker")
    wait_for("the published port to be healthy", lambda: guest.succeeds("curl --fail http://127.0.0.1:8600/health"))


def _run_guide(text: str) -> str:
    return guest.run(f"cd /images\n{read_guide('guides/deployment.md', text)}")


def _query(path: str) -> Any:
    return json.loads(guest.run(f"curl --fail --silent http://127.0.0.1:9090/api/v1/{path}"))["data"]


STEPS = (load_images, start, send_bundle, query_prometheus, restart_docker)
