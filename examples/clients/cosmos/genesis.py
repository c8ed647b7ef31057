"""Read the parts of a Cosmos chain's `genesis.json` that ABCI's `InitChain` passes to the application.

A genesis that suits CometBFT can be unsafe for a rollup. This module refuses it, and `move_in` makes the edits.
"""

import io
import json
from dataclasses import dataclass
from typing import Any

from google.protobuf.descriptor import Descriptor
from google.protobuf.json_format import ParseDict, ParseError
from google.protobuf.proto import serialize_length_prefixed
from google.protobuf.timestamp_pb2 import Timestamp
from google.protobuf.wrappers_pb2 import StringValue
from v4_proto.tendermint.types.params_pb2 import ConsensusParams

from sequencer.sdk import LocalError

OLD_CHAIN_ID = "old_chain_id"
"""The field in which `move_in` records the id of an exported chain. Nothing else shows that the id has changed."""
INFLATION_BOUNDS = ("inflation_min", "inflation_max")
_AUTHORITY_TAG = bytes([6 << 3 | 2])
"""The tag of the field `authority`, which ABCI 0.39 has added to `ConsensusParams`. Our definitions are older."""


@dataclass(frozen=True)
class Genesis:
    """The start of a chain."""

    chain_id: str
    time: Timestamp
    initial_height: int
    consensus_params: Any
    """ABCI's message `ConsensusParams`."""
    app_state: bytes
    """The modules' state as JSON."""


def parse_genesis(text: str, *, unchecked: bool = False) -> Genesis:
    """Parse a genesis in the SDK's or CometBFT's format.

    Raises:
        LocalError: A field is invalid, or the genesis is unsafe for a rollup and `unchecked` is not set.
    """
    try:
        fields = json.loads(text)
        time = Timestamp()
        time.FromJsonString(fields["genesis_time"])
        genesis = Genesis(
            chain_id=fields["chain_id"],
            time=time,
            initial_height=int(fields.get("initial_height", 1)) or 1,
            consensus_params=_read_consensus_params(get_consensus_params(fields)),
            app_state=json.dumps(fields["app_state"], ensure_ascii=False).encode(),
        )
        risks = _list_risks(fields)
    except KeyError as error:
        problem = f"lacks the field {error}"
    except (ValueError, TypeError, AttributeError, ParseError) as error:
        problem = f"is invalid ({error})"
    else:
        if unchecked or not risks:
            return genesis
        remedy = "prepare it with `python -m examples.clients.cosmos.move_in`"
        exception = "pass --unchecked only to join a rollup that has already started from this file"
        raise LocalError(f"the genesis {', and it '.join(risks)}; {remedy}, and {exception}")
    raise LocalError(f"the genesis {problem}; pass a file from your binary's `init` or `export`")


def is_export(fields: dict[str, Any]) -> bool:
    """Return whether a genesis continues a chain that has had blocks."""
    return int(fields.get("initial_height", 1)) > 1


def get_consensus_params(fields: dict[str, Any]) -> Any:
    """Return the JSON of a genesis's consensus parameters, in either format."""
    return fields.get("consensus_params") or fields["consensus"]["params"]


def get_mint_params(fields: dict[str, Any]) -> Any:
    """Return the parameters of the module `mint`, which are empty if the application has none."""
    return fields["app_state"].get("mint", {}).get("params", {})


def _list_risks(fields: dict[str, Any]) -> list[str]:
    risks = []
    if is_export(fields) and fields.get(OLD_CHAIN_ID) in (None, fields["chain_id"]):
        risks.append("may keep the exported chain's id, under which anybody could run the leg of an aborted bundle")
    if any(float(get_mint_params(fields).get(name, 0)) for name in INFLATION_BOUNDS):
        risks.append("mints in every block, although a stranger can cause blocks")
    return risks


def _read_consensus_params(fields: dict[str, Any]) -> Any:
    """Return the message `ConsensusParams`. An unknown parameter is an error, because it may change the chain."""
    sections = dict(fields)
    authority = sections.pop("authority", None) or {}
    unknown = [f"authority.{name}" for name in authority if name != "authority"]
    unknown += _list_unknown(sections, ConsensusParams.DESCRIPTOR)
    if unknown:
        remedy = "remove it from the genesis only if your application does not read it"
        raise LocalError(f"the adapter does not know the consensus parameter {unknown[0]} of the genesis; {remedy}")

    # The authority decides who may change the modules' parameters. Its message is encoded like a `StringValue`.
    encoded = io.BytesIO()
    if address := authority.get("authority"):
        encoded.write(_AUTHORITY_TAG)
        serialize_length_prefixed(StringValue(value=address), encoded)
    params = ConsensusParams.FromString(encoded.getvalue())

    seconds, nanoseconds = divmod(int(sections["evidence"]["max_age_duration"]), 10**9)
    sections["evidence"] = sections["evidence"] | {"max_age_duration": f"{seconds}.{nanoseconds:09}s"}
    return ParseDict(sections, params)


def _list_unknown(sections: dict[str, Any], descriptor: Descriptor) -> list[str]:
    """Return the dotted names of the sections and parameters that a message lacks."""
    unknown = []
    for section, parameters in sections.items():
        field = descriptor.fields_by_name.get(section)
        if field is None or field.message_type is None:
            unknown.append(section)
            continue
        known = field.message_type.fields_by_name
        unknown += [f"{section}.{name}" for name in parameters or () if name not in known]
    return unknown
