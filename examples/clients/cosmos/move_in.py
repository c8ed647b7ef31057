"""Turn a Cosmos chain's export, or the genesis of a new chain, into a genesis that is safe for a rollup.

Run: `python -m examples.clients.cosmos.move_in EXPORT --chain-id NEW_ID --old-genesis FILE --out GENESIS`.
"""

import argparse
import json
import sys
from pathlib import Path
from typing import Any

from examples.clients.cosmos.genesis import (
    INFLATION_BOUNDS,
    OLD_CHAIN_ID,
    get_consensus_params,
    get_mint_params,
    is_export,
    parse_genesis,
)
from sequencer.sdk import LocalError


def prepare_genesis(text: str, chain_id: str | None = None, old_genesis: str | None = None) -> str:
    """Return a genesis without inflation, and without a limit on a block's gas, which the rollup's gas rate replaces.

    Args:
        text: The result of the binary's `export`, or the genesis of a chain that has never run.
        chain_id: An id that no chain has used. An export needs one.
        old_genesis: The genesis from which the exported chain had started. An export needs it, because the SDK's
            `export` omits the authority, whose rights would then pass to the module `gov`.

    Raises:
        LocalError: A genesis is invalid, or an export lacks its new chain id or its old genesis.
    """
    fields = _read(text)
    params = get_consensus_params(fields)
    if is_export(fields):
        if not chain_id or chain_id == fields["chain_id"]:
            risk = f"anybody could run the leg of an aborted bundle on a CometBFT chain called {fields['chain_id']}"
            raise LocalError(f"--chain-id: {risk}; choose an id that no chain has used")
        if old_genesis is None:
            raise LocalError("--old-genesis: an export omits the chain's authority; pass the chain's genesis.json")
        old = _read(old_genesis)
        if old["chain_id"] != fields["chain_id"]:
            raise LocalError(f"--old-genesis: is that of {old['chain_id']}; pass that of {fields['chain_id']}")
        authority = get_consensus_params(old).get("authority")
        if authority and not (params.get("authority") or {}).get("authority"):
            params["authority"] = authority
        fields[OLD_CHAIN_ID] = fields["chain_id"]
    fields["chain_id"] = chain_id or fields["chain_id"]
    mint = get_mint_params(fields)
    mint |= {name: "0" for name in INFLATION_BOUNDS if name in mint}
    params.setdefault("block", {})["max_gas"] = "-1"
    return json.dumps(fields, ensure_ascii=False)


def _read(text: str) -> dict[str, Any]:
    parse_genesis(text, unchecked=True)  # This names an invalid field.
    return dict(json.loads(text))


def main() -> None:
    """Prepare the file that the command line names."""
    parser = argparse.ArgumentParser(description="Make a Cosmos chain's export or genesis safe for a rollup.")
    parser.add_argument("export", type=Path, help="the result of the binary's `export`, or a new chain's genesis.json")
    parser.add_argument("--chain-id", help="an id that no chain has used")
    parser.add_argument("--old-genesis", type=Path, help="the genesis.json of the chain that was exported")
    parser.add_argument("--out", type=Path, required=True, help="the file to write")
    arguments = parser.parse_args()
    try:
        old_genesis = arguments.old_genesis and arguments.old_genesis.read_text(encoding="utf-8")
        genesis = prepare_genesis(arguments.export.read_text(encoding="utf-8"), arguments.chain_id, old_genesis)
        with arguments.out.open("x", encoding="utf-8") as file:  # Moving out needs the export as it was.
            file.write(genesis)
    except (LocalError, OSError, UnicodeDecodeError) as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()
