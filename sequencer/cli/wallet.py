"""Complete and sign bundle drafts for the `tx`, `bundle` and `data` commands.

A draft is an unsigned bundle in the RPC's JSON format, with these conveniences:

- Only `payer` and `legs` are required, and a leg may omit `conditions` and `access`.
- The payer, signers and ERC-7796 `knownAccounts` may be devnet account names or key file paths.
- An operation argument may be `{"account": NAME}` or `{"rollup": NAME}`.
- A leg with `entries` may omit `operations`, and an entry may be `{"text": TEXT}` instead of hex.

Malformed parts pass through unchanged, so that the bundle decoder can report their paths.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import trio

from sequencer.api.encoding import to_hex, to_json
from sequencer.api.transactions import make_transaction_object, read_bundle
from sequencer.cli.common import CommandError
from sequencer.keys import read_key
from sequencer.sdk.builder import DEFAULT_DECIDE_WITHIN, DEFAULT_VALID_HEIGHTS, Account, declare_access, sign_bundle
from sequencer.sdk.client import Client
from sequencer.sdk.errors import ResponseError
from sequencer.types.genesis import RollupKind
from sequencer.types.item import SignedBundle

ADDRESS_PATTERN = re.compile(r"0x[0-9a-f]{64}")


@dataclass(slots=True)
class Wallet:
    """Signing keys by name, and a client for looking up heights and sequence numbers."""

    client: Client
    accounts: dict[str, Account]

    async def complete(self, draft: Mapping[str, Any]) -> dict[str, Any]:
        """Resolve a draft's names and fill in its omitted fields and access sets, or raise `DecodeError`."""
        if "payer" not in draft or not isinstance(draft.get("legs"), list):
            raise CommandError("a bundle needs a `payer` and a list of `legs`; see `sequencer bundle send --help`")
        genesis = self.client.genesis
        payer, channel = self._resolve(draft["payer"]), draft.get("channel", 0)
        height = (await self.client.get_status()).height
        external = {rollup.name for rollup in genesis.rollups if rollup.kind is RollupKind.EXTERNAL}
        needs_deadline = any(isinstance(leg, dict) and str(leg.get("rollup")) in external for leg in draft["legs"])
        bundle = {
            "chain_id": to_hex(genesis.chain_id),
            "channel": channel,
            "valid_from": height,
            "valid_until": height + DEFAULT_VALID_HEIGHTS,
            "decide_within": DEFAULT_DECIDE_WITHIN if needs_deadline else 0,
            "deps": [],
            **draft,
            "payer": payer,
            "legs": [self._complete_leg(leg) for leg in draft["legs"]],
        }
        if "sequence" not in bundle:
            sequences = (await self.client.get_account(bytes.fromhex(payer[2:]))).sequences
            is_valid_channel = isinstance(channel, int) and 0 <= channel < len(sequences)
            bundle["sequence"] = sequences[channel] if is_valid_channel else 0
        return dict(to_json(make_transaction_object(declare_access(read_bundle(bundle, genesis), genesis), genesis)))

    def sign(self, bundle: dict[str, Any]) -> SignedBundle:
        """Sign a completed draft. Raise `DecodeError` for an invalid field or `LocalError` for a missing key."""
        return sign_bundle(read_bundle(bundle, self.client.genesis), tuple(self.accounts.values()))

    def _resolve(self, name: object) -> str:
        """Return the hex address for an account name or address."""
        if isinstance(name, str) and name in self.accounts:
            return to_hex(self.accounts[name].address)
        if isinstance(name, str) and name.startswith("0x"):
            if not ADDRESS_PATTERN.fullmatch(name):
                raise CommandError(f"invalid address {name!r}: expected 0x and 64 lowercase hex digits")
            return name
        raise CommandError(f"unknown account {name!r} (known: {', '.join(self.accounts) or 'none'})", "unknown_account")

    def _complete_leg(self, draft: object) -> object:
        if not isinstance(draft, dict):
            return draft
        leg = {"conditions": [], "access": None, **draft}
        if isinstance(draft.get("entries"), list):
            leg.setdefault("operations", [])
            leg["entries"] = [_complete_entry(entry) for entry in draft["entries"]]
        if "signer" in draft:
            leg["signer"] = self._resolve(draft["signer"])
        if isinstance(draft.get("operations"), list):
            leg["operations"] = [self._complete_operation(operation) for operation in draft["operations"]]
        conditional = draft.get("conditional")
        if isinstance(conditional, dict) and isinstance(conditional.get("knownAccounts"), dict):
            accounts = {self._resolve(name): state for name, state in conditional["knownAccounts"].items()}
            leg["conditional"] = {**conditional, "knownAccounts": accounts}
        return leg

    def _complete_operation(self, operation: object) -> object:
        if not isinstance(operation, dict) or not isinstance(operation.get("arguments"), list):
            return operation
        return {**operation, "arguments": [self._complete_argument(argument) for argument in operation["arguments"]]}

    def _complete_argument(self, argument: object) -> object:
        match argument:
            case {"account": name, **rest} if not rest:
                return self._resolve(name)
            case {"rollup": str(name), **rest} if not rest:
                return str(self.client.genesis.get_rollup_by_name(name).id)
            case _:
                return argument


def _complete_entry(entry: object) -> object:
    match entry:
        case {"text": str(text), **rest} if not rest:
            return to_hex(text.encode(errors="surrogatepass"))
        case _:
            return entry


async def open_wallet(client: Client, key_files: Sequence[str], passphrase: bytes | None) -> Wallet:
    """Load the node's devnet accounts and the given key files. Account names and addresses in the list are skipped."""
    await client.fetch_genesis()
    try:
        accounts = {entry.name: Account(entry.seed, entry.name) for entry in await client.get_dev_accounts()}
    except ResponseError:
        accounts = {}  # Only devnet nodes serve accounts.
    for name in key_files:
        if name in accounts or name.startswith("0x"):
            continue
        if not await trio.Path(name).exists():
            known = ", ".join(accounts) or "none"
            raise CommandError(f"{name!r} is neither a key file nor an account (known: {known})", "unknown_key")
        accounts[name] = Account(read_key(Path(name), passphrase), name)
    return Wallet(client, accounts)
