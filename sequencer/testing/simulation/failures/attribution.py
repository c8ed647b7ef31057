"""Find the item that most likely caused wrong values in a rollup's state."""

from collections.abc import Iterable, Iterator, Mapping, Sequence

from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.extensions.evm_bundle import EvmBundle
from sequencer.protocol.items.item import CheckedItem
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.items.transfer import Transfer
from sequencer.protocol.primitives import SYSTEM_NAMESPACE, Digest, Height, RollupId
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.testing.divergence import StateDifference


def index_items(items: Iterable[CheckedItem]) -> Iterator[tuple[Digest, CheckedItem]]:
    """Yield the items that can write to a rollup, with their ids."""
    for item in items:
        if isinstance(item, SignedBundle | EvmBundle | Transfer):
            yield item.id, item


def find_suspect(
    differences: Sequence[StateDifference], blocks: Iterable[ExecutedBlock], items: Mapping[Digest, CheckedItem]
) -> tuple[Digest, StateDifference] | None:
    """Return an item that names a wrong key, and that key's difference, or None if no item names one.

    The only item that names some key is preferred. Otherwise the latest is, and within a block an uncommitted one.
    """
    latest: dict[Digest, tuple[Height, bool]] = {}
    for block in blocks:
        if differences and (height := block.header.height) <= differences[0].height:
            latest |= {result.item_id: (height, True) for result in block.results if result.status is Status.PENDING}
            latest |= {decision.item_id: (height, decision.status is not Status.COMMIT) for decision in block.decisions}
    ranked = []
    for difference in differences:
        users = [item for item in latest if item in items and _names_key(items[item], difference)]
        ranked += [((len(users) == 1, latest[user], -len(users)), (user, difference)) for user in users]
    return max(ranked, key=lambda pair: pair[0])[1] if ranked else None


def _names_key(item: CheckedItem, difference: StateDifference) -> bool:
    """Return whether an item's arguments mention the state key that differs.

    A key is either an argument, or a prefix followed by assets, addresses and slots from the arguments.
    """
    if difference.rollup == SYSTEM_NAMESPACE:
        return False  # The protocol writes these keys, and no argument names them.
    values = list(_list_values(item, difference.rollup))
    if difference.key.startswith("kv/"):
        return difference.key in values
    text = " ".join(value.hex() if isinstance(value, bytes) else str(value) for value in values)
    return bool(values) and all(part in text for part in difference.key.replace("-", "/").split("/")[1:])


def _list_values(item: CheckedItem, rollup: RollupId) -> Iterator[object]:
    if isinstance(item, SignedBundle):
        for leg in item.bundle.legs:
            if leg.rollup == rollup:
                yield from (
                    leg.signer,
                    *leg.entries,
                    *(value for operation in leg.operations for value in operation.arguments),
                )
    elif isinstance(item, EvmBundle):  # Its calls can reach rollups on which it has no leg.
        yield from (value for transaction in item.transactions for value in (transaction.sender, transaction.raw))
    elif isinstance(item, Transfer) and item.destination == rollup:
        yield from (item.asset, item.to)
