"""The generated files, which give the dashboard the command line's wording and ABIs."""

import json
from collections.abc import Iterable, Mapping
from functools import cache

from sequencer.api.contracts.abis import AbiMember
from sequencer.api.encoding import to_hex
from sequencer.api.errors import ABORT_SENTENCES, FAILURE_PHRASES, TIMEOUT_SENTENCES
from sequencer.api.results.traces import DELAY_PHRASES, PATH_PHRASES
from sequencer.node.rpc.dashboard.checksums import MAX_CHECKSUMS


@cache
def make_vocabulary_module() -> bytes:
    """Return the source of `vocabulary.js`."""
    tables: dict[str, Mapping[str, object]] = {
        "ABORT_SENTENCES": ABORT_SENTENCES,
        "DELAY_PHRASES": DELAY_PHRASES,
        "FAILURE_PHRASES": FAILURE_PHRASES,
        "PATH_PHRASES": {path.value: phrase for path, phrase in PATH_PHRASES.items()},
        "TIMEOUT_SENTENCES": TIMEOUT_SENTENCES,
    }
    lines = [f"export const {name} = new Map({json.dumps([*table.items()])});\n" for name, table in tables.items()]
    return "".join([*lines, f"export const MAX_CHECKSUMS = {MAX_CHECKSUMS};\n"]).encode()


def encode_signatures(signatures: Iterable[AbiMember]) -> bytes:
    """Return the content of `signatures.json`, which lists the distinct signatures of each selector in their order."""
    table: dict[str, list[object]] = {}
    for signature in signatures:
        entry = signature._asdict()
        entries = table.setdefault(to_hex(entry.pop("selector")), [])
        if entry not in entries:
            entries.append(entry)
    return json.dumps(table).encode()
