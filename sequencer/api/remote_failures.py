"""Find and name the chain on which a leg's failure began. An outcome names only the leg's own chain."""

from sequencer.api.ethereum_traces import CallFrame

ALL_CHAINS_TRACER = {"tracer": "callTracer", "tracerConfig": {"allChains": True}}


def find_failed_chain(frame: CallFrame) -> int | None:
    """Return the chain id of the innermost call whose failure all its callers passed on unchanged.

    `frame` is a result of `ALL_CHAINS_TRACER`. The result is None if the transaction ran on only one chain.
    """
    while frame.get("error") == "execution reverted" and frame.get("calls"):
        last = frame["calls"][-1]
        if "error" not in last or last.get("output", "0x") != frame.get("output", "0x"):
            break
        frame = last
    return int(frame["chainId"], 16) if "chainId" in frame else None


def explain_remote_failure(*, failed_rollup: str, failed_chain_id: int, leg_index: int, leg_rollup: str) -> str:
    """Return a sentence which says that a leg reverted because its call to another chain failed."""
    return f"A call failed on {failed_rollup} (chain {failed_chain_id}), so leg {leg_index} reverted on {leg_rollup}."
