"""Serve a Solana rollup with your own accounts and programs: `python -m examples.clients.solana GENESIS`."""

from __future__ import annotations

from argparse import ArgumentParser
from pathlib import Path

from examples.clients.solana.chain import SolanaChain
from examples.clients.solana.genesis import read_genesis
from sequencer.sdk.execution_server import serve


def main() -> None:
    """Serve the execution protocol and the chain's queries until the process ends."""
    parser = ArgumentParser(prog="python -m examples.clients.solana")
    parser.add_argument("genesis", type=Path, help="a JSON file with accounts and programs")
    path = parser.parse_args().genesis
    try:
        chain = SolanaChain(read_genesis(path))
    except (OSError, ValueError) as error:
        parser.error(f"{path}: {error}")
    serve(chain, chain.queries)


if __name__ == "__main__":
    main()
