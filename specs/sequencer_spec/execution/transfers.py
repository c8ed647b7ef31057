"""The transfers that `send` operations create, and the queues in which they wait for their deliveries (A19)."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from contextlib import suppress

from sequencer_spec.encoding import InvalidError, decode, encode
from sequencer_spec.execution.queue import Queue
from sequencer_spec.execution.rollup_table import RollupTable
from sequencer_spec.execution.vm import BALANCE_VMS, Outputs, State
from sequencer_spec.types.bundle import Bundle, OutputReference
from sequencer_spec.types.primitives import Height, RollupId
from sequencer_spec.types.transfer import Transfer

MAX_IN_FLIGHT = 1_024
MAX_DELIVERIES = 1_024
QUEUED_BYTES = 208
TRANSFER_PREFIX = "transfer/"


class TransferQueues:
    """The queue of each destination."""

    def __init__(self) -> None:
        self.queues: dict[RollupId, Queue] = {}
        self.in_flight: Counter[tuple[RollupId, RollupId]] = Counter()
        """The queued transfers and the sends of undecided bundles, by source and destination."""

    @property
    def entries(self) -> State:
        """The keys of the system state, where zero stands for an absent key."""
        entries: State = {f"in_flight/{source}/{to}": count for (source, to), count in self.in_flight.items()}
        for queue in self.queues.values():
            entries |= queue.entries
        return entries

    def push(self, transfer: Transfer) -> None:
        queue = self.queues.setdefault(transfer.destination, Queue(f"{TRANSFER_PREFIX}{transfer.destination}"))
        queue.values.append(encode(transfer))
        self.in_flight[transfer.source, transfer.destination] += 1

    def check_capacity(self, bundle: Bundle, would_wait: bool) -> str:
        """Return the reason code if the bundle sends too much. A bundle that would wait has to leave a quarter free."""
        limit = MAX_IN_FLIGHT * 3 // 4 if would_wait else MAX_IN_FLIGHT
        is_full = any(self.in_flight[pair] + count > limit for pair, count in count_sends(bundle).items())
        return "TRANSFERS_FULL" if is_full else ""


def count_sends(bundle: Bundle) -> Counter[tuple[RollupId, RollupId]]:
    """Count the `send` operations whose first argument is an integer, by their rollup and that integer."""
    return Counter(
        (leg.rollup, destination)
        for leg in bundle.legs
        for operation in leg.operations
        for destination in operation.arguments[:1]
        if operation.name == "send" and isinstance(destination, int)
    )


def list_sends(
    bundle: Bundle, index: int, outputs: Mapping[int, Outputs], rollups: RollupTable, height: Height
) -> list[Transfer]:
    """Return the transfers of a leg whose bundle is at `height`. An invalid `send` has none."""
    leg, transfers = bundle.legs[index], list[Transfer]()
    for number, operation in enumerate(leg.operations):
        arguments = [
            outputs.get(each.leg, {}).get(each.name) if isinstance(each, OutputReference) else each
            for each in operation.arguments
        ]
        if operation.name == "send":
            fields = leg.rollup, *arguments[:2], leg.signer, *arguments[2:], bundle.id, index, number
            with suppress(InvalidError):
                transfers.append(decode(encode(fields), Transfer))
    started = {key: vm for key, vm in rollups.vms.items() if rollups.first_heights.get(key, 0) <= height}
    return [each for each in transfers if started.get(each.destination) in BALANCE_VMS]


def list_queued(system: State) -> list[Transfer]:
    """Return the queued transfers in a system state."""
    values = (value for key, value in system.items() if key.startswith(TRANSFER_PREFIX))
    return [decode(value, Transfer) for value in values if isinstance(value, bytes)]


def compute_credit(transfer: Transfer, destination: State) -> State:
    """Return the write that credits the recipient."""
    key = f"balance/{transfer.asset}/{transfer.to.hex()}"
    return {key: int(destination.get(key, 0)) + transfer.amount}
