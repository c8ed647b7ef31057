"""The journals, the caches and the replay file of each release still do their job.

A program silently discards some of these files if it cannot read them, so their tests call the readers directly.
"""

import socket
from contextlib import closing
from pathlib import Path

import pytest

from p2p.address_book import AddressBook
from sequencer.node.extensions.development.cache import UpstreamCache
from sequencer.node.extensions.upgrades.successor import read_successor
from sequencer.node.home.address_file import ADDRESS_BOOK_FILE
from sequencer.node.store.disk import Disk
from sequencer.node.store.evidence_log import EvidenceLog
from sequencer.protocol.chain.evidence import encode_evidence
from sequencer.protocol.errors import LocalError
from sequencer.protocol.ethereum.state import make_account_key, read_account
from sequencer.sdk import read_genesis
from sequencer.sdk.private_rollups.keys import SecretUsage
from sequencer.testing.devnet.l1.anvil import run_l1_anvil
from sequencer.testing.rpc import call
from tests.releases.answers import find_differences
from tests.releases.opening import Sample, each_release
from tests.releases.recorder.fork import HOLDER, HOLDER_WEI
from tests.releases.samples import Release
from tests.support.tools import TOOL_PATH, needs_engine, needs_foundry

pytestmark = each_release


def test_address_book_keeps_its_peers(release: Release, tmp_path: Path) -> None:
    release.unpack("byzantine", tmp_path)
    data = (tmp_path / "net/val0" / ADDRESS_BOOK_FILE).read_bytes()
    assert AddressBook.from_bytes(data).to_bytes() == data


def test_evidence_log_keeps_its_entries(release: Release, tmp_path: Path, cache_home: Path) -> None:
    sample = Sample(release, "byzantine", tmp_path, cache_home)
    with closing(EvidenceLog(tmp_path / "net/val0/evidence.log", Disk())) as log:
        assert not log.counters
        assert f"0x{encode_evidence(log.stored[0]).hex()}" == sample.facts["evidence"]["bytes"]


def test_proven_successor_is_still_that_of_the_first_genesis(release: Release, tmp_path: Path) -> None:
    release.unpack("devnet", tmp_path)
    successor = read_successor(tmp_path / "net/gamma-0", read_genesis(tmp_path / "first-genesis.bin"))
    assert successor is not None
    assert successor.file == (tmp_path / "second-genesis.bin").read_bytes()


def test_usage_of_secrets_still_exposes_one_that_comes_too_late(release: Release, tmp_path: Path) -> None:
    release.unpack("clients", tmp_path)
    (path,) = tmp_path.glob("net/dark-0/client/*/secret-usage.json")
    SecretUsage(path, first_blocks=[0, 100])
    with pytest.raises(LocalError):
        SecretUsage(path, first_blocks=[0, 1])


def test_fork_cache_keeps_the_accounts_of_its_upstream(release: Release, tmp_path: Path) -> None:
    release.unpack("fork", tmp_path)
    (pin,) = read_genesis(tmp_path / "net/genesis.bin").pins.values()
    key = make_account_key(address := bytes.fromhex(HOLDER[2:]))
    with closing(UpstreamCache(tmp_path / "net/forks", pin)) as cache:
        assert read_account({key: cache.get(key) or b""}, address).balance == HOLDER_WEI


@needs_engine
@needs_foundry
def test_interrupted_deployment_and_deposit_continue_with_the_transactions_in_their_journals(
    release: Release, tmp_path: Path, cache_home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    sample = Sample(release, "bridge", tmp_path, cache_home)
    deployment, deposit = sample.facts["deployment"], sample.facts["deposit"]
    monkeypatch.setenv("PATH", TOOL_PATH)
    with run_l1_anvil() as l1, socket.socket() as absent_node:
        absent_node.bind(("127.0.0.1", 0))
        assert sample.run(*deployment["command"], "--l1", l1.url)["contract"] == deployment["contract"]
        assert call(l1.url, "eth_getTransactionReceipt", deployment["transaction"])["status"] == "0x1"
        url = "http://{}:{}".format(*absent_node.getsockname())
        result = sample.run(*deposit["command"], "--l1", l1.url, "--rpc", url)
        assert result["transactions"] == [deposit["transaction"]]
        assert int(call(l1.url, "eth_getBalance", deployment["contract"], "latest"), 16) // 10**18 == 1


def test_replay_file_reproduces_its_failure(release: Release, tmp_path: Path, cache_home: Path) -> None:
    sample = Sample(release, "replay", tmp_path, cache_home)
    result = sample.run("simulate", "--replay", "replay.json", codes=[1])
    # The trace may differ, because it covers every message of the simulated nodes.
    assert list(find_differences(sample.facts["result"], result, ignored={"trace_hash", "is_same_trace"})) == []
