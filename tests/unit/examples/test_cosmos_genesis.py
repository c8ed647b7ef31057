"""The Cosmos adapter passes on every consensus parameter of a genesis, and refuses one that is unsafe for a rollup."""

import json
from typing import Any

import pytest

from examples.clients.cosmos.genesis import parse_genesis
from examples.clients.cosmos.move_in import prepare_genesis
from sequencer.sdk import LocalError

PARAMS: dict[str, Any] = {
    "block": {"max_bytes": "1000", "max_gas": "-1"},
    "evidence": {"max_age_num_blocks": "5", "max_age_duration": "1500000000", "max_bytes": "7"},
    "validator": {"pub_key_types": ["ed25519"]},
    "version": {"app": "2"},
    "abci": {"vote_extensions_enable_height": "9"},
}
GENESIS = {"chain_id": "hub", "genesis_time": "2025-01-01T00:00:00Z", "app_state": {}}


def make_genesis(**sections: object) -> str:
    return json.dumps(GENESIS | {"consensus": {"params": PARAMS | sections}})


def test_both_formats_give_the_same_parameters() -> None:
    params = parse_genesis(make_genesis()).consensus_params
    assert (params.block.max_gas, params.version.app, params.abci.vote_extensions_enable_height) == (-1, 2, 9)
    assert params.evidence.max_age_duration.ToMilliseconds() == 1_500
    assert parse_genesis(json.dumps(GENESIS | {"consensus_params": PARAMS})).consensus_params == params


@pytest.mark.parametrize(
    ("authority", "suffix"), [(None, b""), ({"authority": ""}, b""), ({"authority": "me"}, b"\x32\x04\x0a\x02me")]
)
def test_authority_is_encoded_as_the_sixth_field_unless_it_is_empty(authority: object, suffix: bytes) -> None:
    without = parse_genesis(make_genesis()).consensus_params.SerializeToString()
    assert parse_genesis(make_genesis(authority=authority)).consensus_params.SerializeToString() == without + suffix


@pytest.mark.parametrize(
    ("sections", "name"),
    [
        ({"synchrony": {"precision": "1"}}, "synchrony"),
        ({"block": {"time_iota_ms": "1"}}, "block.time_iota_ms"),
        ({"authority": {"deputy": "me"}}, "authority.deputy"),
    ],
)
def test_unknown_consensus_parameter_is_refused_by_name(sections: dict[str, object], name: str) -> None:
    with pytest.raises(LocalError, match=f"does not know the consensus parameter {name} of"):
        parse_genesis(make_genesis(**sections))


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("", "is invalid"),
        (json.dumps(GENESIS), "lacks the field 'consensus'"),
        (make_genesis(block={"max_gas": "many"}), "is invalid .*max_gas"),
    ],
    ids=["empty", "missing field", "wrong value"],
)
def test_invalid_genesis_gets_an_error_with_a_remedy(text: str, problem: str) -> None:
    with pytest.raises(LocalError, match=f"the genesis {problem}.*`export`"):
        parse_genesis(text)


MINT = {"mint": {"params": {"inflation_min": "0.07", "inflation_max": "0.20", "mint_denom": "stake"}}}
OLD_GENESIS = make_genesis(authority={"authority": "wasm1owner"})


def change_genesis(**fields: object) -> str:
    return json.dumps(json.loads(make_genesis(block={"max_bytes": "1000", "max_gas": "50"})) | fields)


@pytest.mark.parametrize(
    ("fields", "risk"),
    [
        ({"initial_height": 5000}, "exported chain's id"),
        ({"initial_height": "5000", "old_chain_id": "hub"}, "exported chain's id"),
        ({"app_state": MINT}, "mints in every block"),
        ({"initial_height": 5000, "old_chain_id": "old", "app_state": MINT}, "mints in every block"),
    ],
)
def test_genesis_with_inflation_or_the_id_of_an_exported_chain_is_refused(fields: dict[str, object], risk: str) -> None:
    with pytest.raises(LocalError, match=f"{risk}.*move_in"):
        parse_genesis(change_genesis(**fields))
    assert parse_genesis(change_genesis(**fields), unchecked=True).chain_id == "hub"


def test_prepared_export_has_a_new_id_no_inflation_no_gas_limit_and_its_old_authority() -> None:
    export = change_genesis(initial_height=5000, app_state=MINT)
    genesis = parse_genesis(prepare_genesis(export, "hub-2", OLD_GENESIS))
    assert (genesis.chain_id, genesis.initial_height) == ("hub-2", 5000)
    params = json.loads(genesis.app_state)["mint"]["params"]
    assert params == {"inflation_min": "0", "inflation_max": "0", "mint_denom": "stake"}
    assert (
        genesis.consensus_params.SerializeToString() == parse_genesis(OLD_GENESIS).consensus_params.SerializeToString()
    )


def test_new_chain_is_prepared_without_options() -> None:
    assert parse_genesis(prepare_genesis(change_genesis(app_state=MINT))).chain_id == "hub"


@pytest.mark.parametrize(
    ("chain_id", "old_genesis", "option"),
    [
        (None, OLD_GENESIS, "--chain-id"),
        ("hub", OLD_GENESIS, "--chain-id"),
        ("hub-2", None, "--old-genesis"),
        ("hub-2", change_genesis(chain_id="other"), "--old-genesis"),
    ],
)
def test_export_needs_a_new_id_and_its_own_old_genesis(
    chain_id: str | None, old_genesis: str | None, option: str
) -> None:
    with pytest.raises(LocalError, match=f"^{option}: "):
        prepare_genesis(change_genesis(initial_height=5000), chain_id, old_genesis)
