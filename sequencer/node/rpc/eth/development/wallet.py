"""The unlocked and the impersonated accounts of a development network, for which a node sends transactions (A43)."""

import json
from collections.abc import Mapping
from typing import Any

import trio
from msgspec import structs

from sequencer.api import ethereum as eth
from sequencer.api import ethereum_controls as api
from sequencer.api.methods import NoParams
from sequencer.api.typed_data import hash_typed_data
from sequencer.node.http.cpu_budget import run_metered_thread
from sequencer.node.rpc.eth import submission
from sequencer.node.rpc.eth.chain import EthChain, make_error
from sequencer.node.rpc.eth.completion import complete_call
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.ethereum import transaction as transactions
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.signatures import sign_digest
from sequencer.protocol.ethereum.state import is_contract, read_account
from sequencer.protocol.items.extensions.control import L1_REFUSAL

MAX_IMPERSONATED = 65_536


class DevelopmentWallet:
    """The RPC methods that sign and send for the unlocked and impersonated accounts of one rollup.

    Only this node knows which accounts are impersonated, and only until it stops.
    """

    def __init__(self, submit: submission.Submit, keys: Mapping[bytes, bytes]) -> None:
        """Create a wallet whose unlocked accounts are in `keys`, which maps addresses to private keys."""
        self._submit = submit
        self._keys = keys
        self._impersonated: set[bytes] = set()
        self._impersonates_all = False
        self._lock = trio.Lock()
        """Held from choosing a nonce until the transaction is mined, so that the next estimate sees its effects."""

    async def impersonate(self, chain: EthChain, params: eth.AddressParams) -> None:
        _check_impersonation(chain)
        if len(self._impersonated) >= MAX_IMPERSONATED:
            raise make_error("too many impersonated accounts; use anvil_autoImpersonateAccount")
        self._impersonated.add(params.address)

    async def stop_impersonating(self, chain: EthChain, params: eth.AddressParams) -> None:
        self._impersonated.discard(params.address)

    async def impersonate_all(self, chain: EthChain, params: api.SwitchParams) -> None:
        _check_impersonation(chain)
        self._impersonates_all = params.enabled

    async def send_transaction(self, chain: EthChain, params: eth.TransactionParams) -> bytes:
        """Complete, sign and submit a transaction, and return its hash."""
        async with self._lock:
            raw = await self.sign_transaction(chain, params)
            return await submission.send_transaction(self._submit, chain, eth.DataParams(raw))

    async def send_unsigned(self, chain: EthChain, params: eth.TransactionParams) -> bytes:
        """Complete and submit a transaction in any sender's name without that sender's key, and return its hash."""
        _check_impersonation(chain)
        if params.transaction.sender is None:
            raise DecodeError("$.transaction.from", "is missing")
        async with self._lock:
            raw = transactions.impersonate(await complete_call(chain, params.transaction)).raw
            return await submission.send_transaction(self._submit, chain, eth.DataParams(raw))

    async def sign_transaction(self, chain: EthChain, params: eth.TransactionParams) -> bytes:
        """Complete and sign a transaction, and return its bytes. The sender defaults to the first account."""
        sender = params.transaction.sender or next(iter(self._keys))
        is_impersonated = self._impersonates_all or sender in self._impersonated
        if is_impersonated and sender in self._keys:
            # A real signature is more useful to the client, but it is invalid for an account with code (EIP-3607).
            accounts = await chain.get_accounts(None)
            is_impersonated = is_contract(accounts, read_account(accounts, sender))
        if is_impersonated:
            key = None
        else:
            key = self._get_key(sender, "call anvil_impersonateAccount first, or sign locally")
        transaction = await complete_call(chain, structs.replace(params.transaction, sender=sender))
        return (transactions.sign_transaction(transaction, key) if key else transactions.impersonate(transaction)).raw

    async def list_accounts(self, chain: EthChain, params: NoParams) -> list[bytes]:
        """Return the unlocked accounts."""
        return list(self._keys)

    async def sign_message(self, chain: EthChain, params: api.SignParams | api.PersonalSignParams) -> bytes:
        """Return the EIP-191 signature of a message."""
        prefix = b"\x19Ethereum Signed Message:\n%d" % len(params.message)
        return sign_digest(self._get_key(params.address), keccak(prefix + params.message))

    async def sign_typed_data(self, chain: EthChain, params: api.TypedDataParams) -> bytes:
        """Return the EIP-712 signature of structured data."""
        key = self._get_key(params.address)
        return sign_digest(key, await run_metered_thread(lambda: _hash_typed_data(params.data)))

    def _get_key(self, address: bytes, remedy: str = "use one of eth_accounts") -> bytes:
        if (key := self._keys.get(address)) is None:
            raise make_error(f"unknown account 0x{address.hex()}; {remedy}")
        return key


def _check_impersonation(chain: EthChain) -> None:
    if not chain.amended_genesis.item_rules.allows_state_edits:
        raise make_error(f"impersonation {L1_REFUSAL}")


def _hash_typed_data(data: str | dict[str, Any]) -> bytes:
    try:
        return hash_typed_data(json.loads(data) if isinstance(data, str) else data)
    except Exception as error:  # noqa: BLE001 - the library has many types of exception for malformed input
        raise DecodeError("$.data", f"is not valid EIP-712 data: {str(error)[:200]}") from None
