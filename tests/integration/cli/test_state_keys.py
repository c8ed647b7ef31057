"""The commands resolve the accounts in a state key, and refuse a key that would always read as zero."""

import json

import pytest

from tests.integration.cli.conftest import CommandResult, Shell
from tests.support.guides import read_blocks

PAYMENT = {"name": "transfer", "arguments": ["gold", "bob", 7]}


async def send_leg(shell: Shell, **fields: object) -> CommandResult:
    path = shell.directory / "bundle.json"
    leg = {"rollup": "alpha", "signer": "alice", "operations": [PAYMENT], **fields}
    path.write_text(json.dumps({"payer": "alice", "legs": [leg]}))
    return await shell.run_json("bundle", "send", str(path))


def get_address(shell: Shell, name: str) -> str:
    return next(account.address.hex() for account in shell.node.network.accounts if account.name == name)


@pytest.mark.parametrize("spelling", ["bob", "0x{address}", "{address}"])
async def test_bounds_on_a_balance_see_its_amount_however_the_account_is_written(shell: Shell, spelling: str) -> None:
    key = "balance/gold/" + spelling.format(address=get_address(shell, "bob"))
    is_rich = await send_leg(shell, conditions=[{"kind": "at_least", "key": key, "low": 10}])
    assert is_rich.result["status"] == "committed"
    is_poor = await send_leg(shell, conditions=[{"kind": "in_range", "key": key, "low": 0, "high": 10}])
    assert is_poor.result["status"] == "aborted"


async def test_condition_in_the_guide_aborts_because_bob_is_rich(shell: Shell) -> None:
    (condition,) = read_blocks("bundles", "Conditions", "json")
    command = await send_leg(shell, **json.loads(f"{{{condition}}}"))
    assert command.result["reason"].startswith("NO:alpha:OUT_OF_RANGE")


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        (
            {"conditions": [{"kind": "equals", "key": "sold", "value": None}]},
            "conditions[0].key: alpha can never have the key 'sold'; its keys are kv/NAME, nonce/ACCOUNT, "
            "balance/ASSET/ACCOUNT, those of its genesis (did you mean 'kv/sold'?); anybody can change such a key",
        ),
        (
            {"conditions": [{"kind": "equals", "key": "balance/gold/bbo", "value": None}]},
            "conditions[0].key: unknown account 'bbo'",
        ),
        (
            {"operations": [{"name": "transfer", "arguments": ["gold ", "bob", 7]}]},
            "operations[0].arguments[0]: this network has no asset 'gold '",
        ),
        ({"operations": [{"name": "read", "arguments": ["sold"]}]}, "operations[0].arguments[0]: alpha can never"),
        (
            {"conditions": [{"kind": "equals", "key": "kv/a", "value": "blue"}]},
            "conditions[0].value: must be an amount in decimal, bytes in hex",
        ),
        ({"access": [{"key": "sold", "mode": "read"}]}, "access[0].key: alpha can never"),
        ({"conditional": {"knownAccounts": {"bob": {"sold": None}}}}, "conditional.knownAccounts: alpha can never"),
        (
            {"conditions": [{"kind": "at_most", "key": "kv/a", "high": 1}]},
            "conditions[0].kind: invalid value 'at_most'; "
            "choose from equals, at_least, in_range, nonce_is, height_window, time_window",
        ),
        ({"conditions": [{"type": "at_least"}]}, "conditions[0].kind: is missing; choose from equals, at_least"),
        (
            {"conditions": [{"kind": "at_least", "key": "kv/a", "min": 1}]},
            "conditions[0].min: is not a known field; choose from kind, key, low",
        ),
        (
            {"operations": [{"name": "read", "args": []}]},
            "operations[0].args: is not a known field; choose from name, arguments",
        ),
        (
            {"access": [{"key": "kv/a", "mode": "rw"}]},
            "access[0].mode: invalid enum value 'rw'; choose from read, write",
        ),
    ],
)
async def test_mistake_is_refused_with_its_field_and_a_remedy_before_sending(
    shell: Shell, fields: dict[str, object], message: str
) -> None:
    command = await send_leg(shell, **fields)
    assert (command.status, shell.node.submissions) == (2, 0)
    assert f"$.legs[0].{message}" in command.result["message"]


async def test_proof_of_a_balance_takes_a_name_and_none_is_given_for_a_misspelt_key(shell: Shell) -> None:
    path = shell.directory / "state.proof"
    get = ("proof", "get", "state", "--rollup", "alpha", "--out", str(path), "--genesis", shell.write_genesis())
    refused = await shell.run_json(*get, "--key", "sold")
    assert (refused.status, path.exists()) == (2, False)
    assert "--key: alpha can never have the key 'sold'" in refused.result["message"]
    proven = await shell.run_json(*get, "--key", "balance/gold/bob")
    assert proven.result["value"] == "1000000"


async def test_file_in_which_a_repeated_field_would_hide_the_conditions_is_refused(shell: Shell) -> None:
    (conditions,) = read_blocks("bundles", "Conditions", "json")
    leg = f'{{"rollup": "alpha", "signer": "alice", "operations": [], {conditions}, "conditions": []}}'
    path = shell.directory / "bundle.json"
    path.write_text(f'{{"payer": "alice", "legs": [{leg}]}}')
    command = await shell.run_json("bundle", "send", str(path))
    assert (command.status, shell.node.submissions) == (2, 0)
    assert "duplicate key" in command.result["message"]


@pytest.mark.parametrize(
    "words",
    [
        "account balance bob --asset glod",
        "query reserves glod",
        "account send --from alice --to bob --amount 7 --asset glod",
    ],
)
async def test_misspelt_asset_is_an_error_instead_of_zero_or_an_abort(shell: Shell, words: str) -> None:
    command = await shell.run_json(*words.split())
    assert (command.status, shell.node.submissions) == (2, 0)
    assert "this network has no asset 'glod'; its assets are: copper, gold" in command.result["message"]
