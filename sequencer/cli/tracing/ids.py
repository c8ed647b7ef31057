"""Turn an id as the dashboard, a log or another command has printed it into the whole id that nodes accept."""

import re
from typing import TYPE_CHECKING

from sequencer.api.usage import CommandError

if TYPE_CHECKING:
    from sequencer.sdk.blocking import SyncClient

_PRINTED_ID = re.compile(r"(?:0x)?([0-9a-f]{4,64})(?:…|\.\.\.)?")
_ID_DIGITS = 64
_ETHEREUM_ADDRESS_DIGITS = 40


def complete_id(client: SyncClient, text: str) -> str:
    """Return the whole id that starts with `text`, or raise `CommandError` unless there is exactly one.

    A whole id is returned without asking whether the node knows it.
    """
    from sequencer.api import methods
    from sequencer.api.encoding import to_hex
    from sequencer.api.errors import explain_unknown_id

    match = _PRINTED_ID.fullmatch(text.lower())
    if match is None:
        raise CommandError(f"ID: expected an id in hex or at least its first four digits, not {text!r}", "invalid_id")
    digits = match[1]
    if len(digits) == _ID_DIGITS:
        return f"0x{digits}"
    ids = [to_hex(item_id) for item_id in client.request(methods.FIND_IDS, methods.PrefixParams(f"0x{digits}"))]
    if len(ids) > 1:
        raise CommandError(f"several ids start with {text}, so pass more digits: {', '.join(ids)}", "ambiguous_id")
    if ids:
        return ids[0]
    if len(digits) == _ETHEREUM_ADDRESS_DIGITS:
        raise make_account_error(text)
    oldest_height = client.get_status().oldest_height
    raise CommandError(f"{text} is unknown: {explain_unknown_id(oldest_height)}", "unknown")


def find_wrapper_id(client: SyncClient, item_id: str) -> str | None:
    """Return the id of the wrapper that proves the outcome of an Ethereum bundle or transaction.

    The result is None if the node knows no such wrapper, or if `item_id` is the wrapper's own id.

    Raises:
        CommandError: The outcome is still open.
        VerificationError: The node names a wrapper that does not carry it.
    """
    from sequencer.api import methods
    from sequencer.api.encoding import read_hex, to_hex
    from sequencer.api.errors import ErrorCode
    from sequencer.api.ethereum import BundleQueryParams
    from sequencer.api.min_height import ALLOW_STALE_QUERY
    from sequencer.sdk.errors import ResponseError
    from sequencer.sdk.evm.wrappers import identify_wrapper

    digest = read_hex(item_id, "id", 32, 32)
    try:
        # A node that is behind still proves final outcomes, and refuses the caller's next request for any other.
        report = client.request(methods.GET_RAW_BUNDLE, BundleQueryParams(digest), ALLOW_STALE_QUERY)
    except ResponseError as error:
        if error.code != ErrorCode.METHOD_NOT_FOUND:  # A node need not serve Ethereum rollups.
            raise
        return None
    if report is None or report.get("wrapperId", digest) == digest:
        return None
    encoded = report.get("wrapper")
    status = report["status"].value
    if encoded is None or status == "pending":
        raise CommandError(f"no proof is available for {item_id} (status: {status})", status)
    return to_hex(identify_wrapper(encoded, digest, client.fetch_genesis()))


def make_account_error(address: str) -> CommandError:
    """Return the error for an address that was given in place of an id."""
    return CommandError(f"{address} is an account; see `sequencer account balance {address}`", "invalid_id")
