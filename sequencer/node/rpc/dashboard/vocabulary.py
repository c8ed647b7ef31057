"""The module `vocabulary.js`, which gives the dashboard the command line's wording and some common ABIs."""

from __future__ import annotations

import json
from collections.abc import Mapping
from functools import cache

from sequencer.api.contracts import load_contract
from sequencer.api.errors import ABORT_SENTENCES, FAILURE_PHRASES
from sequencer.protocol.ethereum.hashing import keccak

_CONTRACTS = ("BridgedToken", "Mailbox", "Calls")
"""The first also supplies the functions and events of ERC-20."""
_ID_BYTES = {"function": 4, "event": 32}


@cache
def make_vocabulary_module() -> bytes:
    """Return the JavaScript source. Its `SIGNATURES` are ABI entries by their selector or first topic."""
    signatures = {}
    for entry in (entry for name in _CONTRACTS for entry in load_contract(name).abi if entry["type"] in _ID_BYTES):
        text = f"{entry['name']}({','.join(each['type'] for each in entry['inputs'])})"
        digest = keccak(text.encode())[: _ID_BYTES[entry["type"]]]
        signatures[f"0x{digest.hex()}"] = {"name": entry["name"], "inputs": entry["inputs"]}
    tables: dict[str, Mapping[str, object]] = {
        "ABORT_SENTENCES": ABORT_SENTENCES,
        "FAILURE_PHRASES": FAILURE_PHRASES,
        "SIGNATURES": signatures,
    }
    lines = [f"export const {name} = new Map({json.dumps([*table.items()])});\n" for name, table in tables.items()]
    return "".join(lines).encode()
