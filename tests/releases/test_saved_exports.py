"""A recovery can start from the exports that each release has written."""

from pathlib import Path

from sequencer.testing.devnet.ports import find_free_addresses
from tests.releases.opening import Sample, each_release_only_newest_in_ci
from tests.releases.samples import Release
from tests.support.tools import needs_engine

HOME = "net/val0"


@needs_engine
@each_release_only_newest_in_ci
def test_recovery_has_the_exported_state_and_its_pending_bundle(
    release: Release, tmp_path: Path, cache_home: Path
) -> None:
    sample = Sample(release, "devnet", tmp_path, cache_home)
    sample.require_history()
    (address,) = find_free_addresses(1, width=4)
    sample.run("init", "--home", HOME, "--keys", f"val0={address}", "--stake-account", "net/accounts/val0-stake.pem")
    (upgrade_export,) = tmp_path.glob("net/val0/upgrades/*/export")
    sources = {
        "from-validator": ["--export", "exports/val0.export", "--predecessor", "second-genesis.bin"],
        "from-executor": ["--export", "exports/gamma-0.export", "--predecessor", "second-genesis.bin"],
        "from-upgrade": ["--export", str(upgrade_export), "--predecessor", "first-genesis.bin"],
    }
    for home, source in sources.items():
        sample.run("init", "--home", home, "--member", f"{HOME}/member.json", *source)
    recovery = ["--genesis", "from-validator/genesis.bin", "--export", "exports/val0.export"]
    sample.run("node", "upgrade", "--home", HOME, *recovery)

    with sample.start_node(HOME) as network:
        assert network.call("node", "seq_getState", {"rollup": "large", "key": "kv/7"})["value"] == "7"
        pending = sample.facts["pending"]
        # Its executor does not run, so it waits until it times out.
        receipt = network.get_receipt(pending["id"])
        assert receipt["height"] == pending["height"]
        assert receipt["status"] in ("pending", "aborted")
