"""Keys as users type them, and what both SDKs must make of each."""

from functools import cache
from typing import NamedTuple

from msgspec import structs

from sequencer.api.typed_addresses import format_address
from sequencer.protocol.chain.genesis import Genesis, Plugin
from sequencer.protocol.chain.l1 import L1Config
from sequencer.testing.devnet.network import DevnetConfig, generate_network
from tests.support.addresses import make_address

ROLLUPS = (
    "notes:key_value,ledger:transfer,market:amm,blobs:data,custom:transfer,"
    "attested:amm:executors=1,secured:transfer:executors=1:security=optimistic,"
    "proven:transfer:executors=1:security=validity"
)
ACCOUNT = make_address(0).hex()
PAYEE = "cd" * 20
PRINTED_ACCOUNT = format_address(bytes.fromhex(ACCOUNT))
PRINTED_PAYEE = format_address(bytes.fromhex(PAYEE))
KEYLESS_ACCOUNT = "00" * 32


class KeyCase(NamedTuple):
    """A key on one of the `ROLLUPS`, with either its stored spelling or the end of its error."""

    rollup: str
    typed: str
    stored: str = ""
    error: str = ""
    has_l1: bool = False


def _unchanged(rollup: str, key: str, *, has_l1: bool = False) -> KeyCase:
    return KeyCase(rollup, key, stored=key, has_l1=has_l1)


_NO_ADDRESS = "write its address as 64 hex digits"
_BASIC_FORMS = "its keys are kv/NAME, nonce/ACCOUNT"
CASES = [
    _unchanged("notes", "kv/sold"),
    _unchanged("notes", "motto"),  # The genesis has this key.
    _unchanged("custom", "sold"),
    _unchanged("custom", "balance/gold/escrow"),
    _unchanged("custom", f"shares/0x{ACCOUNT}"),
    _unchanged("proven", "leaves"),
    _unchanged("market", "pool/copper-gold/gold"),  # Anybody can create this pool.
    _unchanged("ledger", f"balance/eth/{ACCOUNT}", has_l1=True),
    KeyCase("ledger", f"balance/gold/0x{ACCOUNT}", stored=f"balance/gold/{ACCOUNT}"),
    KeyCase("attested", f"balance/gold/{ACCOUNT.upper()}", stored=f"balance/gold/{ACCOUNT}"),
    KeyCase("proven", f"balance/gold/0x{ACCOUNT}", stored=f"balance/gold/{ACCOUNT}"),
    KeyCase("custom", f"balance/gold/0x{ACCOUNT}", stored=f"balance/gold/{ACCOUNT}"),
    KeyCase("notes", f"nonce/0x{ACCOUNT}", stored=f"nonce/{ACCOUNT}"),
    KeyCase("market", "pool/silver-gold/gold", stored="pool/gold-silver/gold"),
    KeyCase("ledger", f"withdrawn/0x{PAYEE.upper()}", stored=f"withdrawn/{PAYEE}", has_l1=True),
    KeyCase("ledger", f"balance/gold/{PRINTED_ACCOUNT}", stored=f"balance/gold/{ACCOUNT}"),
    KeyCase("custom", f"balance/gold/{PRINTED_ACCOUNT}", stored=f"balance/gold/{ACCOUNT}"),
    KeyCase("ledger", f"withdrawn/{PRINTED_PAYEE}", stored=f"withdrawn/{PAYEE}", has_l1=True),
    _unchanged("custom", f"balance/gold/{KEYLESS_ACCOUNT}"),  # A plug-in may keep funds there.
    KeyCase("ledger", f"balance/gold/{KEYLESS_ACCOUNT}", error="nobody can own"),
    KeyCase("notes", f"nonce/{PRINTED_ACCOUNT[2:].swapcase()}", error="checksum"),
    KeyCase("custom", f"balance/gold/{PRINTED_ACCOUNT[2:].swapcase()}", error="checksum"),
    KeyCase("ledger", f"withdrawn/{PRINTED_PAYEE[2:].swapcase()}", error="checksum", has_l1=True),
    KeyCase("notes", "sold", error="did you mean 'kv/sold'"),
    KeyCase("ledger", "motto", error="did you mean 'kv/motto'"),
    KeyCase("notes", "kv/", error="write kv/NAME"),
    KeyCase("notes", "KV/sold", error=f"{_BASIC_FORMS}, those of"),
    KeyCase("notes", f"balance/gold/{ACCOUNT}", error=f"{_BASIC_FORMS}, those of"),
    KeyCase("ledger", f"balances/gold/{ACCOUNT}", error="balance/ASSET/ACCOUNT"),
    KeyCase("ledger", f"balance/{ACCOUNT}", error="write balance/ASSET/ACCOUNT"),
    KeyCase("ledger", "balance/gold/bob", error=_NO_ADDRESS),
    KeyCase("ledger", f"balance/gold/{ACCOUNT[1:]}", error=_NO_ADDRESS),
    KeyCase("ledger", f"balance/gold/0x{PAYEE}", error=_NO_ADDRESS),
    KeyCase("notes", "nonce/bob", error=_NO_ADDRESS),
    KeyCase("ledger", f"balance/Gold/{ACCOUNT}", error="no asset 'Gold'; its assets are: copper, gold, silver"),
    KeyCase("ledger", f"balance/{ACCOUNT}/gold", error="its assets are: copper, gold, silver"),
    KeyCase("ledger", f"balance/eth/{ACCOUNT}", error="no asset 'eth'"),
    KeyCase("ledger", "pool/gold-silver/gold", error="balance/ASSET/ACCOUNT, those of"),
    KeyCase("market", "pool/gold-silver", error="write pool/A-B/A"),
    KeyCase("market", "pool/gold-silver/copper", error="write pool/A-B/A"),
    KeyCase("market", "pool/gold-gold/gold", error="write pool/A-B/A"),
    KeyCase("market", "pool/gold-sliver/gold", error="no asset 'sliver'"),
    KeyCase("ledger", f"withdrawn/{PAYEE}", error="can never have the key"),
    KeyCase("ledger", f"withdrawn/{'00' * 20}", error="write withdrawn/L1_ADDRESS", has_l1=True),
    KeyCase("attested", f"withdrawn/{PAYEE}", error="can never have the key", has_l1=True),
    KeyCase("secured", f"withdrawn/{PAYEE}", error="can never have the key", has_l1=True),
    KeyCase("proven", "kv/sold", error="its keys are balance/ASSET/ACCOUNT"),
    KeyCase("blobs", "kv/sold", error="its keys are those of its genesis"),
]


@cache
def make_genesis(*, has_l1: bool) -> Genesis:
    """Return a genesis with the `ROLLUPS`, of which `custom` has a plug-in and `notes` has the key `motto`."""
    genesis = generate_network(DevnetConfig(validators=1, rollups=ROLLUPS, seed=1)).genesis
    changes: dict[str, dict[str, object]] = {
        "notes": {"state": (("motto", b"all or none"),)},
        "custom": {"vm": "custom", "plugin": Plugin(version="1", has_balances=True)},
    }
    rollups = tuple(structs.replace(rollup, **changes.get(rollup.name, {})) for rollup in genesis.rollups)
    l1 = L1Config(chain_id=1, contract=b"\1" * 20) if has_l1 else None
    return structs.replace(genesis, rollups=rollups, l1=l1)
