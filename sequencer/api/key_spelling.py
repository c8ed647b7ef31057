"""Convert the state keys that a user types to the spelling of the built-in VMs.

A *form* is a prefix and the parts that follow it, such as `balance/ASSET/ACCOUNT`. No operation reaches a key under
another spelling. Conditions, proofs and `--genesis-state` all use these rules, so a key means the same in each.
"""

import re
from collections.abc import Callable
from dataclasses import dataclass

from sequencer.api.typed_addresses import is_address, parse_address, parse_ethereum_address
from sequencer.protocol.errors import LocalError
from sequencer.protocol.items.assets import (
    BALANCE_PREFIX,
    POOL_PREFIX,
    WITHDRAWN_PREFIX,
    make_balance_key,
    make_withdrawn_key,
)
from sequencer.protocol.primitives import Address
from sequencer.protocol.results.claims import NO_PAYEE
from sequencer.vm.builtin.amm import make_reserve_key
from sequencer.vm.builtin.conditions import NONCE_PREFIX, make_account_nonce_key
from sequencer.vm.builtin.context import ADDRESS_BYTES
from sequencer.vm.builtin.key_value import KV_PREFIX

FORMS = {
    KV_PREFIX: "NAME",
    NONCE_PREFIX: "ACCOUNT",
    BALANCE_PREFIX: "ASSET/ACCOUNT",
    POOL_PREFIX: "A-B/A",
    WITHDRAWN_PREFIX: "L1_ADDRESS",
}
"""What follows each prefix, in the words of an error message."""
_ASSET_AND_ACCOUNT = re.compile(r"([^/]+)/(.+)")


@dataclass(frozen=True, slots=True)
class KeySpeller:
    """Builds keys as the VMs do, without asking whether a rollup holds them.

    An account may be a name, or an address with the prefix `0x` and a checksum. A pool's assets may come in either
    order. Each method raises a `LocalError` that names `field` for an invalid account or asset.
    """

    find_account: Callable[[str], Address | None]
    """Returns the address of the account with a name, or None if there is none."""
    check_asset: Callable[[str, str], None]
    """Takes an asset and a field, and raises `LocalError` unless a key may name that asset."""
    needs_owner: bool
    """Whether to refuse an address that no key has."""

    def spell(self, prefix: str, rest: str, field: str) -> str | None:
        """Build a key from the parts that follow the prefix of its form, or return None if they do not fit."""
        if prefix == KV_PREFIX and rest:
            return prefix + rest
        if prefix == NONCE_PREFIX and rest:
            return make_account_nonce_key(self._resolve_account(rest, field))
        if prefix == BALANCE_PREFIX and (parts := _ASSET_AND_ACCOUNT.fullmatch(rest)):
            asset, account = parts.groups()
            self.check_asset(asset, field)
            return make_balance_key(asset, self._resolve_account(account, field))
        if prefix == POOL_PREFIX and (parts := re.fullmatch(r"([^/-]+)-([^/-]+)/([^/]+)", rest)):
            first, second, asset = parts.groups()
            for name in (first, second, asset):
                self.check_asset(name, field)
            if first != second and asset in (first, second):
                return make_reserve_key(asset, second if asset == first else first)
        if prefix == WITHDRAWN_PREFIX and is_address(rest, len(NO_PAYEE)):
            payee = parse_ethereum_address(rest, field)
            return None if payee == NO_PAYEE else make_withdrawn_key(payee)
        return None

    def respell_balance(self, key: str, field: str) -> str:
        """Respell the account if this is the key of a plug-in's balance, which may also have another kind of holder."""
        if not key.startswith(BALANCE_PREFIX):
            return key
        parts = _ASSET_AND_ACCOUNT.fullmatch(key.removeprefix(BALANCE_PREFIX))
        address = parts and self._find_address(parts[2], field, needs_owner=False)
        return make_balance_key(parts[1], address) if parts and address else key

    def _find_address(self, account: str, field: str, *, needs_owner: bool) -> Address | None:
        if is_address(account, ADDRESS_BYTES):
            return parse_address(account, field, needs_owner=needs_owner)
        return self.find_account(account)

    def _resolve_account(self, account: str, field: str) -> Address:
        address = self._find_address(account, field, needs_owner=self.needs_owner)
        if address is None:
            raise LocalError(f"{field}: unknown account {account!r}; write its address as 64 hex digits")
        return address
