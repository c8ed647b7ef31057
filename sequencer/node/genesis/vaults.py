"""Install the vaults through which attested Ethereum rollups receive L1 ether (A57)."""

from collections.abc import Iterable
from typing import TypeAlias

from msgspec import structs

from sequencer.api.contracts import load_contract
from sequencer.protocol.chain.directory import FUNDED_WEI
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.ethereum.state import list_account_entries, make_storage_key, make_storage_prefix, sum_balances
from sequencer.protocol.ethereum.vault import ESCROW_CHAIN_SLOT, VAULT_ADDRESS, compute_backing_slot
from sequencer.protocol.primitives import StateValue

_Entry: TypeAlias = tuple[str, StateValue]


def install_vaults(genesis: Genesis, max_backed_wei: int = 0) -> Genesis:
    """Give a vault to the first embedded EVM rollup, to the attested Ethereum rollups, and to those that register.

    A genesis without an embedded EVM rollup is returned unchanged. An attested rollup that starts with more than
    `max_backed_wei` keeps that ether as its own currency, and gets no vault. The initial ether of the others counts as
    deposited, so the caller must deposit as much for the vault on the escrow chain.
    """
    escrow = next((rollup for rollup in genesis.rollups if rollup.is_embedded_evm), None)
    if escrow is None:
        return genesis
    settings = {ESCROW_CHAIN_SLOT: escrow.chain_id}
    backings = {}
    states = {rollup.id: rollup.state for rollup in genesis.rollups}
    for rollup in genesis.rollups:
        if rollup.has_vault and (initial_wei := sum_balances(rollup.state)) <= max_backed_wei:
            states[rollup.id] = _add_vault(rollup.state, FUNDED_WEI, settings)
            backings[compute_backing_slot(rollup.chain_id)] = initial_wei
    states[escrow.id] = _add_vault(escrow.state, 0, settings | backings)
    return structs.replace(
        genesis,
        rollups=tuple(structs.replace(rollup, state=states[rollup.id]) for rollup in genesis.rollups),
        ethereum_state=_add_vault(genesis.ethereum_state, 0, settings),
    )


def _add_vault(entries: Iterable[_Entry], balance: int, storage: dict[int, int]) -> tuple[_Entry, ...]:
    # A state dump of another network may record backings that this one does not hold.
    state = {key: value for key, value in entries if not key.startswith(make_storage_prefix(VAULT_ADDRESS))}
    state.update(list_account_entries(VAULT_ADDRESS, balance, load_contract("EtherVault").deployed_bytecode))
    for slot, number in storage.items():
        if number:
            state[make_storage_key(VAULT_ADDRESS, slot)] = number.to_bytes(32).lstrip(b"\0")
    return tuple(sorted(state.items()))
