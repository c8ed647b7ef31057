"""A devnet with the development profile, under the load of viem's defaults."""

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest

from sequencer.api.mnemonic import derive_key
from sequencer.testing import Devnet, wait_until
from tests.support.devnet import COMMAND_TIMEOUT_SECONDS
from tests.support.tools import needs_node

pytestmark = [pytest.mark.release, needs_node]


@pytest.fixture(scope="module")
def network() -> Iterator[Devnet]:
    options = ("--set", "storage.durability=os", "--allow-origin", "https://IDE.example/")
    with Devnet(1, "evm-a:evm", options=options, profile="development") as devnet:
        yield devnet


def test_large_deployments_and_parallel_reads_succeed_and_are_logged(network: Devnet) -> None:
    url = network.ready["rollups"][0]["eth_rpc"]
    key = "0x" + derive_key(0).hex()
    command = ["node", str(Path(__file__).with_name("profile.mjs")), url, key]
    result = subprocess.run(command, capture_output=True, text=True, timeout=COMMAND_TIMEOUT_SECONDS, check=False)
    assert result.returncode == 0, result.stderr[:2_000]
    line = "evm-a  {hash}  from {from}  {gas:,} gas  created {created}".format_map(json.loads(result.stdout))
    log = network.directory / "output.txt"
    wait_until(lambda: line in log.read_text(), COMMAND_TIMEOUT_SECONDS, "the last deployment in the log")


@pytest.mark.parametrize(
    ("header", "value", "remedy"),
    [
        ("origin", "https://ide.example", None),
        ("origin", "https://evil.example", "--allow-origin"),
        ("host", "host.docker.internal:8600", None),
        ("host", "evil.example", "--set"),
    ],
)
def test_foreign_origin_or_host_is_refused_unless_it_is_allowed(
    network: Devnet, header: str, value: str, remedy: str | None
) -> None:
    url = network.ready["rollups"][0]["eth_rpc"]
    call = {"jsonrpc": "2.0", "id": 1, "method": "eth_chainId"}
    response = httpx.post(url, json=call, headers={header: value}, trust_env=False, timeout=COMMAND_TIMEOUT_SECONDS)
    assert response.status_code == (200 if remedy is None else 403)
    assert (remedy or "0x385") in response.text
