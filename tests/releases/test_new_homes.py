"""The homes and the encrypted keys that each release has created work, although no node had run on them."""

from pathlib import Path

from sequencer.node.home.config_file import parse_config
from sequencer.node.home.migrations.runner import read_current_settings
from sequencer.node.http.limits import RpcLimits
from sequencer.sdk import read_genesis
from tests.releases.answers import find_differences
from tests.releases.opening import Sample, each_release, each_release_only_newest_in_ci
from tests.releases.samples import Release
from tests.support.addresses import make_address
from tests.support.tools import needs_engine

VALIDATOR = "net/solo"
PASSPHRASE_FILE = ("--passphrase-file", "passphrase")


@each_release
def test_homes_that_never_ran_pass_the_check(release: Release, tmp_path: Path, cache_home: Path) -> None:
    sample = Sample(release, "homes", tmp_path, cache_home)
    sample.require_history()
    expected = sample.facts["checks"]
    checks = {home: sample.run("node", "config", "check", "--home", home) for home in expected}
    assert list(find_differences(expected, checks)) == []


@each_release
def test_home_follows_the_rpc_limits_of_this_release(release: Release, tmp_path: Path) -> None:
    release.unpack("homes", tmp_path)
    assert parse_config(read_current_settings(tmp_path / VALIDATOR), "validator").rpc.limits == RpcLimits()


@each_release_only_newest_in_ci
def test_validator_that_never_ran_follows_its_plan_and_reaches_this_release(
    release: Release, tmp_path: Path, cache_home: Path
) -> None:
    sample = Sample(release, "homes", tmp_path, cache_home)
    sample.require_history()
    genesis_file = tmp_path / VALIDATOR / "genesis.bin"
    sample.run("node", "upgrade", "--home", VALIDATOR, "--plan", "upgrade.toml", *PASSPHRASE_FILE)
    with sample.start_node(VALIDATOR, *PASSPHRASE_FILE) as network:
        network.wait_for_epoch(1)
    assert read_genesis(genesis_file).parameters.idle_ms == 400

    # The saved plan keeps its protocol version, so only one of this release can change that.
    last_epoch = len(list(tmp_path.glob(f"{VALIDATOR}/epochs/*.proof"))) + 1
    plan = ["--last-epoch", last_epoch, "--param", "idle_ms=300", "--output", "next.toml"]
    sample.run("node", "plan-upgrade", "--genesis", genesis_file, *plan)
    sample.run("node", "upgrade", "--home", VALIDATOR, "--plan", "next.toml", *PASSPHRASE_FILE)
    with sample.start_node(VALIDATOR, *PASSPHRASE_FILE) as network:
        network.wait_for_epoch(last_epoch + 1)
        assert network.get_status()["network_id"] == sample.facts["network_id"]
        payment = ["--from", sample.facts["account"]["name"], "--to", "0x" + make_address(0).hex(), "--amount", "1"]
        result = sample.run("account", "send", *payment, "--rpc", network.url, *PASSPHRASE_FILE)
        assert result["status"] == "committed"


@each_release_only_newest_in_ci
def test_member_file_assembles_a_genesis_that_its_keys_can_join(
    release: Release, tmp_path: Path, cache_home: Path
) -> None:
    sample = Sample(release, "homes", tmp_path, cache_home)
    assembled = sample.run("init", "--home", "new", "--member", "member/member.json", "--rollups", "alpha")
    sample.run("init", "--home", "member", "--genesis", "new/genesis.bin", *PASSPHRASE_FILE)
    check = sample.run("node", "config", "check", "--home", "member")
    assert (check["role"], check["network_id"]) == ("validator", assembled["network_id"])


@each_release_only_newest_in_ci
def test_member_completes_its_home_with_the_saved_genesis(release: Release, tmp_path: Path, cache_home: Path) -> None:
    sample = Sample(release, "homes", tmp_path, cache_home)
    sample.require_history()
    sample.run("init", "--home", "member", "--genesis", "assembled/genesis.bin", *PASSPHRASE_FILE)
    check = sample.run("node", "config", "check", "--home", "member")
    assert (check["role"], check["network_id"]) == ("validator", sample.facts["assembled_network_id"])


@needs_engine
@each_release
def test_home_for_a_registered_rollup_still_knows_it(release: Release, tmp_path: Path, cache_home: Path) -> None:
    sample = Sample(release, "devnet", tmp_path, cache_home)
    sample.require_history()
    assert sample.run("node", "config", "check", "--home", "late-node")["role"] == "rollup node"
