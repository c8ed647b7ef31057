"""The initial state of a forked rollup, in which the devnet's options edit the upstream's accounts (A56).

Each option means what a control does. Funding an account is `anvil_setBalance`, installing a contract is
`anvil_setCode`, `--genesis-state` is `anvil_loadState`, and `--alloc` is `anvil_addBalance`.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from sequencer.api.contracts import SUPERCHAIN_PREDEPLOYS
from sequencer.api.state_dump import DumpedAccount
from sequencer.node.genesis.evm_accounts import SYSTEM_CONTRACTS, add_accounts, make_standard_contracts
from sequencer.protocol.codec import encode
from sequencer.protocol.ethereum.chain_settings import ChainSettings
from sequencer.protocol.ethereum.pin import PIN_KEY, Pin
from sequencer.protocol.ethereum.state import EMPTY_CODE_HASH, EvmAccount, make_account_key, read_account, read_bytes
from sequencer.protocol.ethereum.transaction import ADDRESS_BYTES
from sequencer.protocol.primitives import StateValue
from sequencer.testing.devnet.accounts import FundedAccounts, make_development_contracts
from sequencer.testing.devnet.profile import DEVELOPMENT_LIMITS
from sequencer.vm.extensions.ethereum.upstream import encode_write

MAX_GAS_LIMIT = DEVELOPMENT_LIMITS.max_call_gas
"""The highest block gas limit that a forked rollup inherits.

Some chains state a nominal limit such as 2^50, with which an infinite loop would stop the devnet.
"""
_REPLACED_CONTRACTS = frozenset((*SYSTEM_CONTRACTS, *SUPERCHAIN_PREDEPLOYS))
"""The addresses at which the devnet's contracts replace the upstream's.

Cross-chain calls need this network's code at these addresses. Any other contract of the upstream stays.
"""


class Fork(NamedTuple):
    """What a new genesis needs to know about one upstream."""

    pin: Pin
    entries: Mapping[str, bytes]
    """The upstream's state entries for the accounts that the genesis edits, and for their code."""
    dumps: Sequence[Mapping[bytes, DumpedAccount]] = ()
    """The accounts in each of the rollup's files of `--genesis-state`."""
    warnings: Sequence[str] = ()

    def continue_settings(self, settings: ChainSettings, has_own_gas_limit: bool) -> ChainSettings:
        """Return settings with which the base fee and the gas limit continue the pin's, unless an option sets them."""
        pin = self.pin
        if settings.base_fee is None:
            base_fee = (pin.number, pin.base_fee)
        else:
            base_fee = (pin.number + 1, settings.base_fee[1])
        gas_limit = None if has_own_gas_limit else min(pin.gas_limit, MAX_GAS_LIMIT)
        return settings._replace(base_fee=base_fee, gas_limit=gas_limit)

    def merge(self, entries: Mapping[str, bytes]) -> dict[str, bytes]:
        """Return the fork's initial state, given the entries that a devnet adds to any rollup.

        Raises:
            LocalError: A dump changes the code of a system contract, or its balances are too large.
        """
        local = {**make_standard_contracts(), **entries}
        state: dict[str, StateValue] = {**self.entries, **local, PIN_KEY: encode(self.pin)}
        for address in _list_addresses(local):
            state[make_account_key(address)] = self._merge_account(address, read_account(local, address)).to_bytes()
        for dump in self.dumps:
            merged = {
                address: dumped._replace(account=dumped.merge(read_account(state, address)))
                for address, dumped in dump.items()
            }
            state = add_accounts(state, merged)
        return {key: encode_write(key, read_bytes(state, key)) for key in state}

    def _merge_account(self, address: bytes, local: EvmAccount) -> EvmAccount:
        """Combine a local account with the upstream's account at the same address.

        A local account without code supplies only its balance. A local contract supplies its code and a higher nonce if
        the upstream has no code there, or if it is in `_REPLACED_CONTRACTS`. Any other upstream contract is unchanged.
        """
        upstream = read_account(self.entries, address)
        if local.code_hash == EMPTY_CODE_HASH:
            return upstream._replace(balance=local.balance)
        if upstream.code_hash != EMPTY_CODE_HASH and address not in _REPLACED_CONTRACTS:
            return upstream
        return upstream._replace(nonce=max(local.nonce, upstream.nonce), code_hash=local.code_hash)


def list_edited_addresses(accounts: FundedAccounts, allocations: Iterable[str]) -> set[bytes]:
    """Return the addresses of the user's funded accounts, of the preinstalled contracts and of `--alloc`."""
    contracts = _list_addresses(make_standard_contracts() | make_development_contracts())
    allocated = (bytes.fromhex(entry.partition(",")[0].removeprefix("0x")) for entry in allocations)
    addresses = {*accounts.keys, *FundedAccounts().keys, *contracts, *allocated}
    return {address for address in addresses if len(address) == ADDRESS_BYTES}


def _list_addresses(keys: Iterable[str]) -> list[bytes]:
    return [bytes.fromhex(key[2:]) for key in keys if key.startswith("a/")]
