"""Measure the witnesses of typical and hostile steps, and what it costs a validator to replay them.

    uv run python -m scripts.benchmarks.witnesses [--accounts N]

The target for a Uniswap swap is 50 ms of CPU. Hostile programs get the most gas that a wrapper can declare, and only
the worst are listed. They run among the devnet's few accounts, where the witness limit stops them latest. A precompile
call of more than 200,000 gas counts as one slice here, although a node runs it on another thread. This needs
`npm install`.
"""

from __future__ import annotations

import argparse
import gc
from time import process_time
from typing import NamedTuple

from scripts.benchmarks.hostile_programs import GAS, PROGRAMS, TARGET, op, repeat
from scripts.benchmarks.secured_rollup import SECURED, SIGNER, SecuredEvm, SecuredRollup
from sequencer.node.process import GC_THRESHOLDS
from sequencer.protocol.ethereum.authorization import Authorization
from sequencer.protocol.ethereum.transaction import SET_CODE
from sequencer.protocol.items.assets import make_balance_key
from sequencer.protocol.items.bundle import Leg, Operation
from sequencer.protocol.items.steps import Step, Void
from sequencer.protocol.state.witness import measure_witness
from sequencer.sdk.abi import encode_call
from sequencer.vm.steps import make_witness, replay_step

RECIPIENT = b"\xbb" * 20
WORST_COUNT = 4


class Measurement(NamedTuple):
    """The replay of one step."""

    name: str
    witness_bytes: int
    is_void: bool
    slices: list[float]
    """In CPU seconds."""

    def format(self) -> str:
        times = f"{1e3 * sum(self.slices):9.1f} {len(self.slices):6} {1e3 * max(self.slices):10.1f}"
        return f"{self.name:30} {self.witness_bytes / 1_024:11.1f} {times}{' void' * self.is_void}"


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--accounts", type=int, default=100_000)
    accounts = parser.parse_args().accounts
    gc.set_threshold(*GC_THRESHOLDS)
    print(f"{'step':30} {'witness KiB':>11} {'replay ms':>9} {'slices':>6} {'longest ms':>10}")
    for measurement in (*measure_among(accounts), *measure_worst()):
        print(measurement.format())


def measure_among(accounts: int) -> list[Measurement]:
    """Return typical steps in a state with this many accounts, and steps that load as much of it as they can."""
    owners = SIGNER, *(number.to_bytes(32) for number in range(accounts))
    ledger = SecuredRollup("transfer", {make_balance_key("USD", owner): 100 for owner in owners})
    payment = Leg(SECURED, SIGNER, (), (Operation("transfer", ("USD", bytes(32), 1)),), None)
    reader = b"\xcc" * 20
    writer = b"\xdd" * 20
    evm = SecuredEvm(
        {reader: PROGRAMS["colliding_slots"].code, writer: repeat(op("SSTORE", GAS, 1), reserve=3_000_000)}, accounts
    )
    authorizations = tuple(Authorization(0, RECIPIENT, 0).sign(number.to_bytes(32)) for number in range(1, 301))
    exchange = evm.deploy_exchange()
    transfer = encode_call("transfer(address,uint256)", RECIPIENT, 1)
    return [
        measure("built-in transfer", ledger, ledger.make_step(payment)),
        measure("ether transfer", evm, evm.make_call(RECIPIENT, value=1)),
        measure("ERC-20 transfer", evm, evm.make_call(exchange.tokens[0], transfer)),
        measure("Uniswap v2 swap", evm, evm.make_call(exchange.router, exchange.encode_swap())),
        measure("reads up to the limit", evm, evm.make_call(reader)),
        measure("220 new slots", evm, evm.make_call(writer)),
        measure("300 authorizations", evm, evm.make_call(RECIPIENT, type=SET_CODE, authorizations=authorizations)),
    ]


def measure_worst() -> list[Measurement]:
    """Return the hostile programs that take longest in total, or in one slice."""
    results = []
    for name, program in PROGRAMS.items():
        evm = SecuredEvm(program.contracts)
        results.append(measure(name, evm, evm.make_call(TARGET.to_bytes(20))))
    slowest = sorted(results, key=lambda measurement: -sum(measurement.slices))[:WORST_COUNT]
    longest = sorted(results, key=lambda measurement: -max(measurement.slices))[:WORST_COUNT]
    return slowest + [measurement for measurement in longest if measurement not in slowest]


def measure(name: str, rollup: SecuredRollup, step: Step) -> Measurement:
    """Replay a step without applying it."""
    witness = make_witness(rollup.vm, rollup.state, step)
    slices = list[float]()
    replay = replay_step(rollup.vm, rollup.state.root, witness, step)
    while True:
        start = process_time()
        try:
            next(replay)
        except StopIteration as stop:
            if stop.value is None:
                raise RuntimeError(f"the witness of {name} was refused") from None
            is_void = isinstance(stop.value, Void)
            return Measurement(name, measure_witness(witness), is_void, [*slices, process_time() - start])
        slices.append(process_time() - start)


if __name__ == "__main__":
    main()
