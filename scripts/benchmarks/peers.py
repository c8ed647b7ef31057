"""Give this node and two peers that do the same job the same load of transfers, in alternating rounds.

    python -m scripts.benchmarks.peers
    python -m scripts.benchmarks.peers --networks sequencer ledger --rounds 5

Each network has four validators that sync their blocks. 256 separate callers send to one of them. Each makes one
request for a transfer that was signed in advance, and waits for its commit before she sends the next.

`sequencer` is this node with the public profile. `ledger` is CometBFT with the application in `ledger/`, which needs
Go. `wasmd` is a stock chain of the Cosmos SDK, and must be on PATH. Each figure is the median of the rounds.
"""

import argparse
import math
import shutil
import statistics
import struct
import sys
from collections.abc import Callable, Sequence
from hashlib import sha256

import trio

from scripts.benchmarks import ordinary_calls, wasmd
from scripts.benchmarks.comet_networks import VALIDATORS, build_tool, create_homes, describe_release, start_nodes
from scripts.benchmarks.ordinary_calls import CALLERS, Outcomes, generate_load
from scripts.benchmarks.separate_callers import Caller
from scripts.support.tables import Row, format_table, print_table
from sequencer.protocol.crypto.signatures import Ed25519Signer
from sequencer.protocol.errors import LocalError
from sequencer.testing.devnet.ports import HOST

ROUNDS = 3
SECONDS = 20.0
_LEDGER_ACCOUNTS = 16
"""As on this node, the callers use 16 nonce keys of each of these accounts."""
_LEDGER_SIGNED_PER_SECOND = 5_000
_WASMD_SIGNED_PER_SECOND = 1_000


def _sign_for_ledger(caller: int, count: int) -> list[bytes]:
    """Return a caller's first transfers to herself, in the format of `ledger/ledger.go`."""
    nonce_key, account = divmod(caller, _LEDGER_ACCOUNTS)
    signer = Ed25519Signer(bytes([account + 1]) * 32)
    network, key = sha256(b"transfers").digest(), signer.public_key
    bodies = (
        struct.pack(">32s32sBQQQ16s32sQ31x", network, key, nonce_key, sequence, 2**40, 10, b"gold", key, 1)
        for sequence in range(count)
    )
    return [body + signer.sign(body) for body in bodies]


def _sign_all(sign: Callable[[int, int], list[bytes]], count: float) -> list[list[bytes]]:
    return [sign(caller, math.ceil(count / CALLERS)) for caller in range(CALLERS)]


def _measure_sequencer(seconds: float) -> tuple[str, Outcomes]:
    return "This node", ordinary_calls.measure_validators(ordinary_calls.Setup(validators=VALIDATORS, seconds=seconds))


def _measure_ledger(seconds: float) -> tuple[str, Outcomes]:
    program = build_tool("sequencer-ledger")
    transfers = _sign_all(_sign_for_ledger, _LEDGER_SIGNED_PER_SECOND * seconds)
    with create_homes() as homes, start_nodes(homes, lambda port: [program, "--port", str(port)]) as network:
        url = f"http://{HOST}:{network.rpc_ports[0] + 2}"
        outcomes = trio.run(generate_load, url, Caller.broadcast_to_cometbft, transfers, seconds)
    return f"{describe_release()} with a ledger", outcomes


def _measure_wasmd(seconds: float) -> tuple[str, Outcomes]:
    transfers = _sign_all(wasmd.sign_transfers, _WASMD_SIGNED_PER_SECOND * seconds)
    with wasmd.start_network(CALLERS) as network:
        url = f"http://{HOST}:{network.rpc_ports[0]}"
        outcomes = trio.run(generate_load, url, Caller.broadcast_to_cometbft, transfers, seconds)
    return "wasmd", outcomes


NETWORKS = {"sequencer": _measure_sequencer, "ledger": _measure_ledger, "wasmd": _measure_wasmd}


def compare_peers(networks: Sequence[str] = (*NETWORKS,), rounds: int = ROUNDS, seconds: float = SECONDS) -> str:
    """Return the table, or raise `SequencerError` if a program is missing or a transfer fails."""
    if "wasmd" in networks and shutil.which("wasmd") is None:
        raise LocalError("wasmd is not on PATH; build it as docs/guides/cosmos.md says, or choose other --networks")
    runs: dict[str, list[Outcomes]] = {}
    for _ in range(rounds):  # The machine's speed drifts, so the networks take turns.
        for network in networks:
            name, outcomes = NETWORKS[network](seconds)
            runs.setdefault(name, []).append(outcomes)
    return format_table([_summarize(name, outcomes) for name, outcomes in runs.items()])


def _summarize(name: str, runs: Sequence[Outcomes]) -> Row:
    rates = [run.goodput for run in runs]
    return {
        "Network": name,
        "Commits per second": statistics.median(rates),
        "Lowest": min(rates),
        "Highest": max(rates),
        "p50 in ms": round(statistics.median(run.median_ms or 0 for run in runs)),
    }


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--networks", choices=NETWORKS, nargs="+", default=[*NETWORKS])
    parser.add_argument("--rounds", type=int, default=ROUNDS)
    parser.add_argument("--seconds", type=float, default=SECONDS, help="the duration of each load")
    return print_table(lambda: compare_peers(**vars(parser.parse_args())))


if __name__ == "__main__":
    sys.exit(main())
