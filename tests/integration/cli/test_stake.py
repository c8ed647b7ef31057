"""The `stake` commands and the staking example, on real processes."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from sequencer.cli.main import main
from sequencer.node.home.home import Home, read_home
from sequencer.protocol.chain.evidence import SignedDigest, encode_evidence, find_equivocation
from sequencer.protocol.signing import SignatureKind, compute_signing_bytes
from sequencer.testing.devnet.api import wait_until
from tests.support.devnet import start_devnet


@pytest.mark.slow
def test_stake_commands_bond_unbond_rotate_and_slash_a_running_validator(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with start_devnet(tmp_path, "--validators", "1", "--rollups", "alpha", "--epoch-seconds", "0.5") as devnet:
        home, url = Path(devnet.ready["validators"][0]["home"]), devnet.ready["rpc"]
        owner = str(home.parent / "accounts" / "val0-stake.pem")

        def stake(*arguments: str) -> int:
            capsys.readouterr()
            return main(["stake", *arguments, "--rpc", url, "--json"])

        assert stake("bond", "1", "--key", "alice") == 1
        assert "BELOW_MINIMUM" in json.loads(capsys.readouterr().out)["reason"]
        assert stake("bond", "3000000", "--key", "alice") == stake("unbond", "1000000", "--key", "alice") == 0
        assert stake("list", "alice") == 0
        (listed,) = json.loads(capsys.readouterr().out)["stakes"]
        assert (listed["bonded"], listed["unbonding"]) == ("2000000", "1000000")

        assert stake("set-keys", "--home", str(home), "--key", "alice") == 1
        assert stake("set-keys", "--home", str(home), "--key", owner, "--rotate") == 0
        key = f"0x{read_home(home).keys.key_sets[1].public_key.hex()}"
        wait_until(lambda: devnet.call(url, "seq_validators")["validators"][0]["public_key"] == key, 60, "the new key")
        assert stake("bond", "1", "--key", owner) == 0
        assert stake("unjail", "--key", owner) == 1
        assert "NOT_JAILED" in json.loads(capsys.readouterr().out)["reason"]

        signed, address = (
            str(tmp_path / "registration"),
            f"0x{read_home(home).genesis.committee.validators[0].account.hex()}",
        )
        assert (
            main(
                [
                    "stake",
                    "export-registration",
                    f"--home={home}",
                    f"--account={address}",
                    "--rotate",
                    f"--out={signed}",
                ]
            )
            == 0
        )
        assert stake("set-keys", "--registration", signed, "--key", "alice") == 2
        assert stake("set-keys", "--registration", owner, "--key", owner) == 2
        assert stake("set-keys", "--registration", signed, "--key", owner) == 0
        key = f"0x{read_home(home).keys.key_sets[2].public_key.hex()}"
        wait_until(
            lambda: devnet.call(url, "seq_validators")["validators"][0]["public_key"] == key, 60, "the third key"
        )

        node, file = read_home(home), tmp_path / "evidence.json"
        file.write_text(json.dumps([{"bytes": f"0x{make_evidence(node, view).hex()}"} for view in (1, 2)]))
        assert stake("accuse", str(file), "--key", "alice") == 0
        assert stake("accuse", str(file), "--key", "alice") == 1
        assert "SLASHED" in json.loads(capsys.readouterr().out)["reason"]


def make_evidence(home: Home, view: int) -> bytes:
    """Return two conflicting votes of the first validator's genesis key."""
    signer, kind, votes = home.keys.key_sets[0].to_private_keys().signer, SignatureKind.NOTARIZE, []
    for digest in (b"a" * 32, b"b" * 32):
        signature = signer.sign(compute_signing_bytes(home.genesis.network_id, 0, kind, view, digest))
        votes.append(SignedDigest(kind, 0, 0, view, digest, signature))
    evidence = find_equivocation(*votes)
    assert evidence is not None
    return encode_evidence(evidence)


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_K3_staking_example_adds_a_validator_and_slashes_a_double_voter(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["example", "staking", "--json"]) == 0
    assert json.loads(capsys.readouterr().out)["committee"] == ["val0", "val1", "val2", "val4"]
