"""Let only its owner read an account of a private Solana rollup."""

from solders import token
from solders.account import Account
from solders.pubkey import Pubkey

from examples.clients.solana.chain import SolanaChain
from sequencer.sdk.private_rollups import QueryRefusedError

_TOKEN_PROGRAMS = (token.ID, Pubkey.from_string("TokenzQdBNbLqP5VEhdkAS6EPFLC1PHnBqCXEpPxuEb"))
_OWNER_FIELD = slice(32, 64)
_TOKEN_ACCOUNT_BYTES = 165
_MULTISIG_BYTES = 355
_TOKEN_ACCOUNT_TYPE = b"\x02"
"""The byte that precedes the extensions of a Token-2022 account."""


def describe_own_account(chain: SolanaChain, reader: bytes, address: str) -> object:
    """Answer `query_account` for the reader's own address or token account, or raise `QueryRefusedError`."""
    key = Pubkey.from_string(address)
    if reader not in (bytes(key), _read_token_owner(chain.get_account(key))):
        raise QueryRefusedError("address: must be the reader's own, or a token account that the reader owns")
    return chain.queries["query_account"](address)


def _read_token_owner(account: Account) -> bytes | None:
    """Return the address that owns a token account, or None for any other kind of account."""
    data = account.data
    has_extensions = len(data) != _MULTISIG_BYTES and data.startswith(_TOKEN_ACCOUNT_TYPE, _TOKEN_ACCOUNT_BYTES)
    if account.owner in _TOKEN_PROGRAMS and (len(data) == _TOKEN_ACCOUNT_BYTES or has_extensions):
        return data[_OWNER_FIELD]
    return None
