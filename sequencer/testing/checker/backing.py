"""Compare the ether on attested Ethereum rollups with their backing on the escrow chain (A57).

The accounts of such a rollup cannot be listed. Ether enters them only from its vault and from geth's courier, so the
audit measures what those two have lost, apart from the courier's fees.
"""

from collections.abc import Iterator, Mapping

from sequencer.api.encoding import to_hex
from sequencer.node.extensions.execution_clients.geth.genesis import COURIER_BALANCE
from sequencer.protocol.chain.genesis import Genesis, Rollup
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.state import sum_balances
from sequencer.protocol.ethereum.vault import VAULT_ADDRESS, compute_backing_slot
from sequencer.protocol.items.extensions.wrapper import COURIER
from sequencer.sdk.bridge.vault import find_escrow_chain, list_backed_rollups
from sequencer.testing.checker.external_state import ExternalStateReader
from sequencer.testing.rpc import call

_VAULT = to_hex(VAULT_ADDRESS)
_EVENT_NAMES = {
    to_hex(keccak(b"Released(uint256,address,address,uint256)")): "vault_deposits",
    to_hex(keccak(b"Locked(uint256,address,address,uint256)")): "vault_withdrawals",
}


class BackingAudit:
    """Reads the vaults of the genesis's rollups with the standard Ethereum methods."""

    def __init__(self, genesis: Genesis) -> None:
        self._escrow = find_escrow_chain(genesis)
        self._rollups = list_backed_rollups(genesis)
        self._readers = {rollup.name: ExternalStateReader([_VAULT, to_hex(COURIER)]) for rollup in self._rollups}
        self._counted_blocks = dict.fromkeys(self._readers, 0)
        self._counts = dict.fromkeys(_EVENT_NAMES.values() if self._rollups else (), 0)

    def count_transfers(self) -> dict[str, int]:
        """Count the transfers into and out of the rollups that `find_differences` has seen."""
        return dict(self._counts)

    def find_differences(self, node_url: str, executor_urls: Mapping[str, str]) -> Iterator[str]:
        """Describe each amount that differs from its backing, or raise `CallError`.

        `executor_urls` has an honest executor by rollup name. The chains are read at slightly different times.
        """
        if self._escrow is None or not self._rollups:
            return
        url = f"{node_url}/evm/{self._escrow.name}"
        total = 0
        for rollup in self._rollups:
            backing = int(
                call(url, "eth_getStorageAt", _VAULT, hex(compute_backing_slot(rollup.chain_id)), "latest"), 16
            )
            total += backing
            if rollup.name in executor_urls:
                issued = self._read_issued_wei(rollup, f"{executor_urls[rollup.name]}/evm/{rollup.name}")
                if issued != backing:
                    yield f"{rollup.name} has issued {issued} wei, but its backing is {backing} wei"
        if (held := int(call(url, "eth_getBalance", _VAULT, "latest"), 16)) < total:
            yield f"the vault on {self._escrow.name} holds {held} wei, but owes {total} wei"

    def _read_issued_wei(self, rollup: Rollup, url: str) -> int:
        """Return the wei issued on the rollup as of its latest block, and count the vault's new events."""
        number = int(call(url, "eth_blockNumber"), 16)
        _, unissued = self._readers[rollup.name].read(url, number, ())
        if (counted := self._counted_blocks[rollup.name]) < number:
            query = {"address": _VAULT, "fromBlock": hex(counted + 1), "toBlock": hex(number)}
            for log in call(url, "eth_getLogs", query):
                self._counts[_EVENT_NAMES[log["topics"][0]]] += 1
            self._counted_blocks[rollup.name] = number
        return sum_balances(rollup.state) + COURIER_BALANCE * rollup.is_geth - unissued
