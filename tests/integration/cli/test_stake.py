"""The `stake` commands and the staking example."""

import json
import os
import shutil
from pathlib import Path

import pytest

from sequencer.api.keys import read_key, write_key
from sequencer.cli.main import main
from sequencer.node.home.home import Home, read_home
from sequencer.protocol.chain.evidence import SignedDigest, encode_evidence, find_equivocation
from sequencer.protocol.signing import SignatureKind, compute_signing_bytes
from sequencer.testing import Devnet, wait_until
from tests.support.cli import JsonCli
from tests.support.devnet import run_json
from tests.support.terminal import WAIT_SECONDS, Terminal


@pytest.mark.release
@pytest.mark.guide("staking", "Joining", "Leaving", "Rotating keys", "Keeping the stake key elsewhere")
@pytest.mark.guide("staking", "Returning after a lost disk", "Slashing")
def test_validators_join_rotate_leave_return_and_are_slashed_as_in_the_guide(
    terminal: Terminal, capsys: pytest.CaptureFixture[str]
) -> None:
    def wait_for_newest_keys(*homes: str) -> None:
        keys = {f"0x{read_home(Path(home)).keys.key_sets[-1].public_key.hex()}" for home in homes}
        wait_until(
            lambda: keys <= {each["public_key"] for each in terminal.call("seq_validators")["validators"]},
            WAIT_SECONDS,
            f"the keys of {homes}",
        )

    cli = JsonCli(capsys)
    owner = "net/accounts/val0-stake.pem"
    # A validator that gets little CPU must not be jailed.
    terminal.start_pruned_devnet(
        "--rollups alpha --param jail_min_views=10000", {"--epoch-seconds 5": "--epoch-seconds 1"}
    )
    assert "BELOW_MINIMUM" in cli("stake", "bond", 1, "--key", "alice", code=1)["reason"]
    assert "NOT_JAILED" in cli("stake", "unjail", "--key", owner, code=1)["reason"]
    cli("stake", "set-keys", "--home", "net/val0", "--key", "alice", code=1)
    terminal.follow("Joining", "Rotating keys")

    shutil.copy("net/accounts/alice.pem", "stake.pem")
    terminal.run("export-registration", replace={"0xADDRESS": terminal.devnet["accounts"][0]["address"]})
    for file in ("eve.registration", owner):
        cli("stake", "set-keys", "--registration", file, "--key", owner, code=2)
    terminal.run("--registration", replace={"https://rpc.example.org": terminal.devnet["rpc"]})
    wait_for_newest_keys("net/val0", "eve")

    terminal.follow("Leaving")
    (listed,) = cli("stake", "list", "alice")["stakes"]
    assert (listed["bonded"], listed["unbonding"]) == ("0", "1000000")

    cli("fault", "kill", "val1")
    terminal.follow("Returning after a lost disk")
    wait_for_newest_keys("val1-new")

    evidence = [make_evidence(read_home(Path("net/val0")), view) for view in (1, 2)]
    Path("evidence.bin").write_bytes(evidence[0])
    Path("evidence.json").write_text(json.dumps([{"bytes": f"0x{each.hex()}"} for each in evidence]))
    terminal.follow("Slashing")
    again = ("evidence.json", "--key", "alice", "--rpc", terminal.devnet["validators"][2]["rpc"])
    assert "SLASHED" in cli("stake", "accuse", *again, code=1)["reason"]


def make_evidence(home: Home, view: int) -> bytes:
    """Return two conflicting votes of the first validator's genesis key."""
    signer = home.keys.key_sets[0].to_private_keys().signer
    kind = SignatureKind.NOTARIZE
    votes = []
    for digest in (b"a" * 32, b"b" * 32):
        signature = signer.sign(compute_signing_bytes(home.genesis.network_id, 0, kind, view, digest))
        votes.append(SignedDigest(kind, 0, 0, view, digest, signature))
    evidence = find_equivocation(*votes)
    assert evidence is not None
    return encode_evidence(evidence)


@pytest.mark.release
@pytest.mark.timeout(600)
@pytest.mark.usefixtures("virtual_time")
def test_K3_staking_example_adds_a_validator_and_slashes_a_double_voter(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["example", "staking", "--json"]) == 0
    assert json.loads(capsys.readouterr().out)["committee"] == ["val0", "val1", "val2", "val4"]


def test_set_keys_accepts_a_passphrase_that_can_be_read_only_once() -> None:
    reader, writer = os.pipe()
    os.write(writer, b"secret")
    os.close(writer)
    with os.fdopen(reader), Devnet(1, "alpha", time="virtual", seed=1) as devnet:
        home = devnet.get_home("val0")
        key = home.parent / "accounts" / "val0-stake.pem"
        write_key(key, read_key(key), b"secret")
        options = ("--home", str(home), "--key", str(key), "--passphrase-file", f"/dev/fd/{reader}")
        assert run_json(devnet, "stake", "set-keys", *options)["status"] == "committed"
