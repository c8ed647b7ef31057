"""Read the checker's markers and ether from an external Ethereum rollup through the standard Ethereum methods.

The accounts of such a rollup cannot be listed, and reading one account for each bundle would be too slow. Each bundle
therefore pays a different power of two to a shared recipient, and that bit of the recipient's balance is its marker.
"""

from collections.abc import Collection, Mapping

from sequencer.testing.invariants import State
from sequencer.testing.rpc import CallError, call

MARKERS_PER_RECIPIENT = 56
"""The bits of one balance that serve as markers. The largest payment is then 0.04 ether."""


def make_marker_key(recipient: str, bit: int) -> str:
    """Return the key that stands for one bit of a recipient's balance in a sampled state. Built-in legs set it."""
    return f"kv/checker/{recipient}/{bit}"


def read_markers(balances: Mapping[str, int]) -> State:
    """Return the markers in the balances of some recipients."""
    bits = range(MARKERS_PER_RECIPIENT)
    return {make_marker_key(address, bit): "1" for address, wei in balances.items() for bit in bits if wei >> bit & 1}


class ExternalStateReader:
    """Reads one rollup from any of its executors. Addresses are in lower-case hex."""

    def __init__(self, senders: Collection[str]) -> None:
        self._senders = senders
        self._fees = [0]
        """The wei that the senders have paid in fees up to each block."""
        self._tip: tuple[int, str] | None = None
        """The number and the hash of the highest block that any executor has reported."""

    def find_fork(self, url: str, number: int) -> int | None:
        """Return the number of a block on which an executor whose head is `number` contradicts an earlier one.

        Return None if it agrees with the highest head seen so far, or has not reached that head.
        """
        if self._tip is not None and number < self._tip[0]:
            return None
        if self._tip is not None and _read_hash(url, self._tip[0]) != self._tip[1]:
            return self._tip[0]
        self._tip = number, _read_hash(url, number)
        return None

    def read(self, url: str, number: int, recipients: Collection[str]) -> tuple[State, int]:
        """Return the markers after block `number`, and the accounts' total wei including the fees that they have paid.

        Raises:
            CallError: The executor did not respond or lacks the block.
        """
        accounts = (*self._senders, *recipients)
        balances = {address: int(call(url, "eth_getBalance", address, hex(number)), 16) for address in accounts}
        markers = read_markers({recipient: balances[recipient] for recipient in recipients})
        return markers, sum(balances.values()) + self._read_fees(url, number)

    def _read_fees(self, url: str, number: int) -> int:
        """Return the wei that the senders have paid for gas through block `number`, or raise `CallError`."""
        while len(self._fees) <= number:
            receipts = call(url, "eth_getBlockReceipts", hex(len(self._fees)))
            if receipts is None:
                raise CallError(f"{url} lacks block {len(self._fees)}")
            own = (receipt for receipt in receipts if receipt["from"].lower() in self._senders)
            fees = sum(int(receipt["gasUsed"], 16) * int(receipt["effectiveGasPrice"], 16) for receipt in own)
            self._fees.append(self._fees[-1] + fees)
        return self._fees[number]


def _read_hash(url: str, number: int) -> str:
    if (block := call(url, "eth_getBlockByNumber", hex(number), False)) is None:
        raise CallError(f"{url} lacks block {number}")
    return str(block["hash"])
