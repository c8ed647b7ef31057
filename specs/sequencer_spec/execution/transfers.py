"""The transfers that `send` operations create, and the queues in which they wait for their deliveries (A19)."""

from collections import Counter
from collections.abc import Mapping

from sequencer_spec.encoding import InvalidError, decode, encode
from sequencer_spec.execution.layout import make_balance_key
from sequencer_spec.execution.queue import Queue
from sequencer_spec.execution.rollup_table import RollupTable
from sequencer_spec.execution.vm import BALANCE_VMS, Outputs, State, Writes
from sequencer_spec.types.bundle import Bundle, OutputReference
from sequencer_spec.types.outcome import NO_FAILURE, FailureReason
from sequencer_spec.types.primitives import Height, RollupId
from sequencer_spec.types.transfer import Transfer

MAX_IN_FLIGHT = 1_024
MAX_IN_FLIGHT_IF_WAITING = 768
MAX_DELIVERIES = 1_024
QUEUED_BYTES = 208
TRANSFER_PREFIX = "transfer/"
SEND_ARGUMENTS = 4


class TransferQueues:
    """The queue of transfers to each destination (A19)."""

    def __init__(self) -> None:
        """Start with no transfer in flight (A19c)."""
        self.queues: dict[RollupId, Queue] = {}
        self.in_flight: Counter[tuple[RollupId, RollupId]] = Counter()
        """The queued transfers and the sends of undecided bundles, by source and destination."""

    @property
    def entries(self) -> State:
        """The system keys of the transfers in flight, where zero stands for an absent key (A19c)."""
        entries: State = {f"in_flight/{source}/{to}": count for (source, to), count in self.in_flight.items()}
        for queue in self.queues.values():
            entries |= queue.entries
        return entries

    def push(self, transfer: Transfer) -> None:
        """Append a transfer to the queue of its destination, and count it as in flight (A19)."""
        queue = self.queues.setdefault(transfer.destination, Queue(f"{TRANSFER_PREFIX}{transfer.destination}"))
        queue.values.append(encode(transfer))
        self.in_flight[transfer.source, transfer.destination] += 1

    def check_capacity(self, bundle: Bundle, would_wait: bool) -> FailureReason:
        """Reject a bundle whose sends would put too many transfers in flight between two rollups (A19c)."""
        limit = MAX_IN_FLIGHT_IF_WAITING if would_wait else MAX_IN_FLIGHT
        is_full = any(self.in_flight[pair] + count > limit for pair, count in count_sends(bundle).items())
        return "TRANSFERS_FULL" if is_full else NO_FAILURE


def count_sends(bundle: Bundle) -> Counter[tuple[RollupId, RollupId]]:
    """Count a bundle's sends, which are its `send` operations to an integer, by source and destination (A19c)."""
    sends: Counter[tuple[RollupId, RollupId]] = Counter()
    for leg in bundle.legs:
        for operation in leg.operations:
            match operation.name, operation.arguments:
                case "send", [int(destination), *_]:
                    sends[leg.rollup, destination] += 1
                case _:
                    pass
    return sends


def list_sends(
    bundle: Bundle, index: int, outputs: Mapping[int, Outputs], rollups: RollupTable, height: Height
) -> list[Transfer]:
    """Return the transfers of a leg's `send` operations, given its bundle's height. An invalid one has none (A19)."""
    leg = bundle.legs[index]
    transfers = []
    for number, operation in enumerate(leg.operations):
        if operation.name != "send" or len(operation.arguments) != SEND_ARGUMENTS:
            continue

        destination, asset, recipient, amount = (_get_value(argument, outputs) for argument in operation.arguments)
        fields = (leg.rollup, destination, asset, leg.signer, recipient, amount, bundle.id, index, number)
        try:
            transfer: Transfer = decode(encode(fields), Transfer)  # Decoding checks the type and range of each field.
        except InvalidError:
            continue

        if rollups.get_started_vms(height).get(transfer.destination) in BALANCE_VMS:
            transfers.append(transfer)
    return transfers


def _get_value(argument: object, outputs: Mapping[int, Outputs]) -> object:
    """Return the value of an argument, or None if it is a reference to an output that does not exist (A15)."""
    if isinstance(argument, OutputReference):
        return outputs.get(argument.leg, {}).get(argument.name)
    return argument


def list_queued(system: State) -> list[Transfer]:
    """Return the queued transfers in a system state (A19)."""
    values = (value for key, value in system.items() if key.startswith(TRANSFER_PREFIX))
    return [decode(value, Transfer) for value in values if isinstance(value, bytes)]


def compute_credit(transfer: Transfer, destination_state: State) -> Writes:
    """Return the write with which a delivery credits the recipient of its transfer (A19d)."""
    key = make_balance_key(transfer.asset, transfer.to)
    return {key: int(destination_state.get(key, 0)) + transfer.amount}
