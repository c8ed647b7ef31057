"""Measure what cold slots and repeated queries of old blocks cost a forked devnet of one validator.

    uv run python -m scripts.benchmarks.cold_reads [--slots 1000]

It needs anvil on PATH. One call reads *independent* slots, whose numbers follow from a counter. Another reads *linked*
slots, each of which holds the number of the next. The CPU time is that of the devnet's processes.
"""

from __future__ import annotations

import argparse
import json
from collections.abc import Callable, Sequence
from functools import partial

import psutil

from scripts.benchmarks.upstream import MAX_SECONDS, Proxy, ask, run_proxy
from sequencer.testing.devnet.api import Devnet
from sequencer.testing.devnet.l1.anvil import run_anvil
from sequencer.testing.rpc import call_batch

INDEPENDENT = "0x" + "c1" * 20
LINKED = "0x" + "c2" * 20
CODE = {
    # for (slot = calldata; slot != 0; slot -= 1) sum += sload(slot); return sum
    INDEPENDENT: "0x5f5f355b8054820191506001900380600357505f5260205ff3",
    # for (slot = calldata; slot != 0; slot = sload(slot)) sum += slot; return sum
    LINKED: "0x5f5f355b80820191505480600357505f5260205ff3",
}
REPETITIONS = 20


def deploy_readers(url: str, slots: int) -> None:
    """Give both contracts their code, and store n - 1 in each slot n."""
    for address, code in CODE.items():
        ask(url, "anvil_setCode", address, code)
        writes = [(address, hex(slot + 1), f"0x{slot:064x}") for slot in range(slots)]
        call_batch(url, "anvil_setStorageAt", writes, MAX_SECONDS)
    ask(url, "anvil_mine", 4)


def read_slots(url: str, address: str, slots: int) -> None:
    """Make a contract read its first slots, and raise `RuntimeError` if its result is wrong."""
    result = ask(url, "eth_call", {"to": address, "data": f"0x{slots:064x}"}, "latest")
    if int(result, 16) != sum(range(slots + (address == LINKED))):
        raise RuntimeError(f"{address} has returned {result}")


def query_history(url: str, repetitions: int) -> None:
    for _ in range(repetitions):
        ask(url, "eth_getBlockByNumber", "0x2", False)
        ask(url, "eth_getLogs", {"fromBlock": "0x1", "toBlock": "0x2"})


def measure(name: str, action: Callable[[], None], proxy: Proxy, processes: Sequence[psutil.Process]) -> None:
    def read_cpu_seconds() -> float:
        return sum(float(process.cpu_times().user + process.cpu_times().system) for process in processes)

    proxy.calls.clear()
    before = read_cpu_seconds()
    action()
    print(json.dumps({"case": name, "cpu_s": round(read_cpu_seconds() - before, 2), "requests": len(proxy.calls)}))


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--slots", type=int, default=1_000)
    slots = parser.parse_args().slots
    with run_anvil([]) as upstream, run_proxy(upstream.url) as proxy:
        deploy_readers(upstream.url, slots)
        others = psutil.Process().children(recursive=True)
        options = ["--fork", f"a={proxy.url}"]
        with Devnet(validators=1, rollups="a:evm", profile="development", options=options, strict=False) as devnet:
            url = devnet.ready["rollups"][0]["eth_rpc"]
            processes = [child for child in psutil.Process().children(recursive=True) if child not in others]
            cases = {
                "independent slots": partial(read_slots, url, INDEPENDENT, slots),
                "linked slots": partial(read_slots, url, LINKED, slots),
                "first query of history": partial(query_history, url, 1),
                "repeated queries of history": partial(query_history, url, REPETITIONS),
            }
            for name, action in cases.items():
                measure(name, action, proxy, processes)


if __name__ == "__main__":
    main()
