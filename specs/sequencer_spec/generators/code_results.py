"""The input `code_results`, in which a case supplies what the EVM does, so that the specification needs no EVM."""

from collections.abc import Mapping

from sequencer_spec.ethereum import Transaction
from sequencer_spec.evm_mailbox import Log
from sequencer_spec.execution.evm.rollup import EvmRollup
from sequencer_spec.execution.evm.transactions import CodeResult, RunCode
from sequencer_spec.generators.case import Json, from_hex, to_hex
from sequencer_spec.types.primitives import Digest

CODE_DESCRIPTION = """
    [ethereum] Only an EVM rollup runs code.
    If a transaction runs code, the input `code_results` has the result under the transaction's hash. A node ignores it
    and runs the code, whereas an implementation without an EVM may take it as given. It has the `status` (SUCCESS,
    REVERT or HALT), the `gas` that the code spends beyond the intrinsic gas, its `refund`, its `logs` (`address`,
    `topics`, `data`) and its `writes` (keys of A33, with 0x for a deletion) by chain id, and the keys other than the
    recipient's code that it `reads` (W9c). It covers neither the nonce, the authorizations, the value nor the fees.
    """


def record_results(results: dict[Digest, CodeResult], run_code: RunCode) -> RunCode:
    """Return a function that looks each result up, and adds those that `results` lacks."""

    def run(evm: EvmRollup, leg: Transaction) -> CodeResult:
        if leg.hash not in results:
            results[leg.hash] = run_code(evm, leg)
        return results[leg.hash]

    return run


def render_results(results: Mapping[Digest, CodeResult]) -> Json:
    """Return the part of an input that supplies these results."""
    return {"code_results": {to_hex(key): _render(result) for key, result in results.items()}} if results else {}


def _render(result: CodeResult) -> Json:
    logs = {
        str(chain_id): [
            {"address": to_hex(log.address), "topics": [*map(to_hex, log.topics)], "data": to_hex(log.data)}
            for log in listed
        ]
        for chain_id, listed in result.logs.items()
    }
    writes = {
        str(chain_id): {key: to_hex(bytes(value)) for key, value in written.items()}
        for chain_id, written in result.writes.items()
    }
    totals = {"status": result.failure or "SUCCESS", "gas": result.gas, "refund": result.refund}
    return totals | {"logs": logs, "writes": writes, "reads": list(result.reads)}


def read_results(given: Json) -> RunCode:
    """Return the function that gives the results in the input of a case."""

    def run(evm: EvmRollup, leg: Transaction) -> CodeResult:
        result = given["code_results"][to_hex(leg.hash)]
        return CodeResult(
            failure="" if result["status"] == "SUCCESS" else result["status"],
            gas=result["gas"],
            refund=result["refund"],
            logs={int(chain_id): tuple(map(_read_log, logs)) for chain_id, logs in result["logs"].items()},
            writes={
                int(chain_id): {key: from_hex(value) for key, value in writes.items()}
                for chain_id, writes in result["writes"].items()
            },
            reads=tuple(result["reads"]),
        )

    return run


def _read_log(log: Json) -> Log:
    return Log(from_hex(log["address"]), tuple(map(from_hex, log["topics"])), from_hex(log["data"]))
