"""Predict the result of the batch contract, with which one transaction calls several of the other programs."""

from collections.abc import Iterable, Iterator
from dataclasses import replace

from sequencer_spec.ethereum import Transaction
from sequencer_spec.evm_calls import CALLS_ADDRESS, COLD_GAS
from sequencer_spec.evm_mailbox import Log
from sequencer_spec.execution.evm.rollup import EvmRollup
from sequencer_spec.execution.evm.transactions import CodeResult
from sequencer_spec.execution.vm import State
from sequencer_spec.generators.evm_programs import run_program
from sequencer_spec.generators.execution.devnet import BATCH, WARM_GAS

GAS_PER_CALL = 130_000
"""More than any call of a batch needs."""


def encode_batch(calls: Iterable[tuple[bytes, bytes]]) -> bytes:
    """Return the calldata for these recipients and data. Each call must succeed, and reach a chain at most once."""
    return b"".join(to.rjust(32, b"\0") + len(data).to_bytes(32) + data for to, data in calls)


def _decode_batch(data: bytes) -> Iterator[tuple[bytes, bytes]]:
    while data:
        end = 64 + int.from_bytes(data[32:64])
        yield data[12:32], data[64:end]
        data = data[end:]


def run_code(evm: EvmRollup, leg: Transaction) -> CodeResult:
    """Return the result of a call to the batch contract or to one of the programs of `run_program`."""
    if leg.to != BATCH:
        return run_program(evm, leg)
    gas = 24
    memory_words = 0
    warm: set[bytes] = set()
    logs: tuple[Log, ...] = ()
    writes: dict[int, State] = {}
    reads: tuple[str, ...] = ()
    for to, data in _decode_batch(leg.data):
        result = run_program(evm, replace(leg, to=to, data=data, value=0))
        words = (len(data) + 31) // 32
        memory_words = max(memory_words, words)
        gas += 93 + 3 * words + result.gas + (WARM_GAS if to in warm else COLD_GAS)
        if to == CALLS_ADDRESS and to in warm:
            gas -= COLD_GAS - WARM_GAS  # The relay has already accessed the switch.
        warm.add(to)
        logs += result.logs.get(evm.chain_id, ())
        reads += result.reads
        for chain_id, written in result.writes.items():
            writes.setdefault(chain_id, {}).update(written)
    gas += 3 * memory_words + memory_words**2 // 512
    return CodeResult("", gas, logs={evm.chain_id: logs}, writes=writes, reads=reads)
