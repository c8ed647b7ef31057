"""Turn an id as the dashboard, a log or another command has printed it into the whole id that nodes accept."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from sequencer.cli.common import CommandError

if TYPE_CHECKING:
    from sequencer.sdk.blocking import SyncClient

_PRINTED_ID = re.compile(r"(?:0x)?([0-9a-f]{4,64})(?:…|\.\.\.)?")
_ID_DIGITS = 64
_ETHEREUM_ADDRESS_DIGITS = 40


def complete_id(client: SyncClient, text: str) -> str:
    """Return the whole id that starts with `text`, or raise `CommandError` unless there is exactly one."""
    from sequencer.api.errors import explain_unknown_id

    match = _PRINTED_ID.fullmatch(text.lower())
    if match is None:
        raise CommandError(f"ID: expected an id in hex or at least its first four digits, not {text!r}", "invalid_id")
    digits = match[1]
    if len(digits) == _ID_DIGITS:
        return f"0x{digits}"
    ids = client.call("seq_findIds", {"prefix": f"0x{digits}"})
    if len(ids) > 1:
        raise CommandError(f"several ids start with {text}, so pass more digits: {', '.join(ids)}", "ambiguous_id")
    if ids:
        return str(ids[0])
    if len(digits) == _ETHEREUM_ADDRESS_DIGITS:
        raise make_account_error(text)
    oldest_height = client.get_status().oldest_height
    raise CommandError(f"{text} is unknown: {explain_unknown_id(oldest_height)}", "unknown")


def make_account_error(address: str) -> CommandError:
    """Return the error for an address that was given in place of an id."""
    return CommandError(f"{address} is an account; see `sequencer account balance {address}`", "invalid_id")
