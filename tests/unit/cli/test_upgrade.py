"""`node plan-upgrade` writes only what its options change, and `node upgrade` refuses a plan that cannot work."""

from pathlib import Path
from typing import Any

import pytest

from sequencer.api.typed_addresses import format_address
from sequencer.node.extensions.upgrades.plan_file import PlanFile
from tests.support.addresses import make_address
from tests.support.cli import JsonCli

FIRST = "0x" + make_address(1).hex()
SECOND = "0x" + make_address(2).hex()


@pytest.fixture
def run(tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> JsonCli:
    monkeypatch.chdir(tmp_path)
    cli = JsonCli(capsys)
    cli("init", "--home", "net", "--validators", "a=127.0.0.1:21000", "--rollups", "alpha", "--allow-registrant", FIRST)
    return cli


def write_plan(run: JsonCli, *options: str, code: int = 0) -> Any:
    required = ("--genesis", "net/genesis.bin", "--last-epoch", 3, "--output", "plan.toml")
    return run("node", "plan-upgrade", *required, *options, code=code)


@pytest.mark.parametrize(
    ("options", "changes"),
    [
        ("", {}),
        ("--param idle_ms=70", {"parameters": {"idle_ms": 70}}),
        ("--state-quota alpha=99", {"state_quotas": {"alpha": 99}}),
        (f"--allow-validator {FIRST}", {"add_validators": [FIRST]}),
        (f"--allow-registrant {SECOND}", {"registration_accounts": [FIRST, SECOND]}),
        ("--registration closed", {"open_registration": False, "registration_accounts": []}),
    ],
)
def test_plan_has_only_the_requested_changes(run: JsonCli, options: str, changes: dict[str, object]) -> None:
    result = write_plan(run, *options.split())
    for field in ("plan", "plan_id", "genesis_hash", "last_epoch", "protocol_version", "store_format"):
        del result[field]
    assert result == changes
    contents = Path("plan.toml").read_bytes()
    assert PlanFile.from_bytes(contents, "plan.toml").to_bytes() == contents


@pytest.mark.parametrize(
    ("options", "hint"),
    [
        ("--param idle=1", "idle_ms"),
        ("--state-quota beta=1", "choose from alpha"),
        ("--state-quota alpha=much", "number of bytes"),
        ("--state-quota alpha=-1", "state_quota"),
        ("--plugin-version alpha=2", "built-in VM"),
        (f"--remove-validator {FIRST}", "remove_validators"),
    ],
)
def test_impossible_change_is_refused_without_writing_a_plan(run: JsonCli, options: str, hint: str) -> None:
    assert hint in write_plan(run, *options.split(), code=2)["message"]
    assert not Path("plan.toml").exists()


@pytest.mark.parametrize(
    ("old", "new", "field"),
    [
        ("last_epoch", "final_epoch", "final_epoch"),
        ("last_epoch = 3", "last_epoch = -3", "last_epoch"),
        ('genesis_hash = "0x', 'genesis_hash = "0xz', "genesis_hash"),
        ("idle_ms", "idle", "parameters.idle"),
    ],
)
def test_edited_plan_is_refused_and_leaves_the_scheduled_one(run: JsonCli, old: str, new: str, field: str) -> None:
    write_plan(run, "--param", "idle_ms=70")
    text = Path("plan.toml").read_text()
    run("node", "upgrade", "--home", "net/a", "--plan", "plan.toml")
    Path("plan.toml").write_text(text.replace(old, new))
    assert field in run("node", "upgrade", "--home", "net/a", "--plan", "plan.toml", code=2)["message"]
    assert Path("net/a/upgrade.toml").read_text() == text


def test_edited_plan_takes_a_printed_address_but_not_one_with_a_wrong_checksum(run: JsonCli) -> None:
    write_plan(run, "--allow-validator", FIRST)
    text = Path("plan.toml").read_text()
    printed = format_address(make_address(1))
    for address, code in (("0x" + printed[2:].swapcase(), 2), (printed, 0)):
        Path("plan.toml").write_text(text.replace(FIRST, address))
        run("node", "upgrade", "--home", "net/a", "--plan", "plan.toml", code=code)


def test_comments_do_not_change_the_id_of_a_plan(run: JsonCli) -> None:
    plan_id = write_plan(run)["plan_id"]
    Path("plan.toml").write_text(Path("plan.toml").read_text() + "\n# Reviewed by a.\n")
    assert run("node", "upgrade", "--home", "net/a", "--plan", "plan.toml")["plan_id"] == plan_id


@pytest.mark.parametrize(("parameter", "warns"), [("evm_gas_per_second=2000000", True), ("idle_ms=70", False)])
def test_plan_that_changes_a_gas_rate_warns_that_external_rollups_keep_theirs(
    run: JsonCli, monkeypatch: pytest.MonkeyPatch, parameter: str, warns: bool
) -> None:
    warnings: list[str] = []
    monkeypatch.setattr("sequencer.cli.commands.upgrade.print_diagnostic", lambda text, color: warnings.append(text))
    write_plan(run, "--param", parameter)
    assert any("gas rate" in warning for warning in warnings) == warns
