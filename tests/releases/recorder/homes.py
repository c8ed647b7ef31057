"""The sample `homes`: what `init` and `account new` create before any node runs. All its keys are encrypted.

It has a whole network, a full node that joins it and a plan for the end of its first epoch. It also has the first
two steps of a genesis that is assembled from `member.json`.
"""

from sequencer.testing.devnet.ports import find_free_addresses
from tests.releases.program import NETWORK, Program
from tests.releases.samples import PASSPHRASE


def record_homes(program: Program) -> dict[str, object]:
    """Leave the sample in the program's directory, and return its facts."""
    (program.directory / "passphrase").write_text(PASSPHRASE)
    encrypt = ["--passphrase-file", "passphrase"]
    validator, full_node, member = find_free_addresses(3, width=8)
    account = program.run("account", "new", "saver", *encrypt)["address"]
    options = ["--rollups", "alpha,gamma:key_value:executors=1", "--alloc", account, "--param", "epoch_ms=1000"]
    network = program.run("init", "--home", NETWORK, "--validators", f"solo={validator}", *options, *encrypt)
    genesis = ["--genesis", f"{NETWORK}/genesis.bin"]
    program.run("init", "--home", "follower", "--full-node", "--archive", "--rpc", full_node, *genesis, *encrypt)
    program.run("node", "config", "set", "--home", "follower", "log.level", "debug")
    plan = ["--last-epoch", 0, "--param", "idle_ms=400", "--output", "upgrade.toml"]
    program.run("node", "plan-upgrade", *genesis, *plan)
    program.run("init", "--home", "member", "--keys", f"member={member}", "--stake-account", account, *encrypt)
    assembled = program.run("init", "--home", "assembled", "--member", "member/member.json", "--rollups", "alpha")
    homes = [f"{NETWORK}/solo", f"{NETWORK}/gamma-0", "follower"]
    return {
        "account": {"name": "saver", "address": account},
        "network_id": network["network_id"],
        "assembled_network_id": assembled["network_id"],
        "checks": {home: program.run("node", "config", "check", "--home", home) for home in homes},
    }
