"""Draw queries about the block that has just ended, for the handler `block_queries`."""

from collections.abc import Iterator

from sequencer_spec.draws.logs.log import Log
from sequencer_spec.draws.logs.network import KEYS
from sequencer_spec.draws.logs.security import is_executed
from sequencer_spec.generators.case import Json, to_hex
from sequencer_spec.types.item import EvmBundle
from sequencer_spec.types.outcome import Status


def draw_queries(log: Log) -> list[Json]:
    """Return some of the queries that have an answer."""
    return log.rng.subset(list(_list_queries(log)), 0.3)


def _list_queries(log: Log) -> Iterator[Json]:
    rng = log.rng
    state = log.state
    yield ["appended"]
    yield ["inclusion", rng.randint(0, len(state.items))]
    yield ["list", rng.choice([0, *state.base])]
    yield ["committee", state.epochs.current + rng.randint(0, 2)]
    yield ["state", 0, rng.choice(sorted(state.system_state))]
    for entry in state.undecided[:8]:
        yield ["pending", to_hex(entry.item_id)]
    for entry in state.decided[:8]:
        yield ["outcome", to_hex(entry.item_id), entry.block.height]
    for entry in state.decided:
        if entry.block.height == state.height and entry.status is Status.COMMIT:
            item = state.items[entry.index][1]
            if isinstance(item, EvmBundle):
                yield ["effects", to_hex(rng.choice(item.transactions).hash)]
    if log.executes is not None and log.executes in state.secured:
        secured = state.secured[log.executes]
        if all(is_executed(log, log.executes, segment) for segment in range(secured.closed)):
            yield ["challenge"]
            if len(secured.assertions) < secured.closed:
                yield ["assertion"]
    if state.block.is_closing:
        yield ["solvency"]
        return  # The state already has the next directory, whose new rollups are not under this block's roots.
    for rollup in state.amended_genesis.rollups:
        if rollup.executors:
            yield ["rollup", rollup.id]
            yield ["heartbeat", rollup.id, rng.near(state.height)]
        elif rollup.vm == "data":
            yield ["data", rollup.id]
        else:
            yield ["state", rollup.id, rng.choice([*KEYS, *sorted(state.base[rollup.id])])]
