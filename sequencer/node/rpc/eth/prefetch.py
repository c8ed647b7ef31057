"""Load what an item needs from the upstreams before it is ordered (A56).

A provider's fault is then an error for one client, whereas a miss in a block makes all rollups wait. The other nodes
find the values in the shared cache.
"""

from collections.abc import Sequence
from contextlib import suppress

from sequencer.api.errors import RpcError
from sequencer.node.extensions.development.loader import run_loading
from sequencer.node.extensions.development.provider import ProviderError
from sequencer.node.http.cpu_budget import cpu_checkpoint
from sequencer.node.rpc.backend import UnavailableError
from sequencer.node.rpc.eth.backend import EvmBackend
from sequencer.node.rpc.eth.simulation.embedded import run_on_copy
from sequencer.protocol.ethereum.state import make_account_key, make_storage_key
from sequencer.protocol.items.extensions.control import check_mined_item
from sequencer.protocol.items.extensions.evm_bundle import EvmBundle, EvmConditionKind

_ACCOUNT_CONDITIONS = EvmConditionKind.BALANCE, EvmConditionKind.NONCE, EvmConditionKind.CODE_HASH


async def prefetch_items(backend: EvmBackend, items: Sequence[bytes]) -> None:
    """Prefetch those of the encoded items that hold valid Ethereum transactions, or raise `UnavailableError`."""
    for item in items:
        await cpu_checkpoint()
        if isinstance(bundle := check_mined_item(item, backend.item_rules), EvmBundle):
            try:
                await prefetch(backend, bundle)
            except ProviderError as error:
                raise UnavailableError(str(error)) from None


async def prefetch(backend: EvmBackend, bundle: EvmBundle) -> None:
    """Load the upstream values that a bundle is likely to read, or raise `ProviderError`.

    These are the values that its admission can read in any later state, and those that one trial run reads.
    """
    legs = zip(bundle.rollups, bundle.transactions, strict=True)
    keys = [(rollup, make_account_key(leg.sender)) for rollup, leg in legs]
    for condition in bundle.terms.conditions:
        rollup = backend.item_rules.embedded_evm_by_chain_id[condition.chain_id]
        if condition.kind is EvmConditionKind.STORAGE:
            keys.append((rollup, make_storage_key(condition.address, int.from_bytes(condition.slot))))
        elif condition.kind in _ACCOUNT_CONDITIONS:
            keys.append((rollup, make_account_key(condition.address)))
    for rollup, key in keys:
        if rollup in backend.upstreams:
            await backend.upstreams[rollup].load(key)

    async def run() -> None:
        with suppress(RpcError):  # Admission reports why the bundle cannot run.
            await backend.slots.run(lambda: run_on_copy(backend.make_runner(), bundle))

    await run_loading(run)
