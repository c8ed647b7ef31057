"""The Cosmos adapter passes on every consensus parameter of a genesis, or names the one that it does not know."""

from __future__ import annotations

import json
from typing import Any

import pytest

from examples.clients.cosmos.genesis import parse_genesis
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
