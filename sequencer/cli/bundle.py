"""The `tx` and `bundle` commands, which send and inspect transactions.

A bundle is a transaction whose legs, each on one rollup, all take effect or all abort. Users describe one with a draft:
JSON that uses account names and omits the fields that the wallet can fill in.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Annotated, Any

from typer import Argument, Option, Typer

from sequencer.cli.bundle_trace import explain, format_failure, format_steps
from sequencer.cli.common import (
    BundleId,
    CommandError,
    JsonFlag,
    PassphraseFile,
    RpcUrl,
    call_node,
    read_file,
    resolve_url,
)
from sequencer.cli.output import print_json, print_line, print_result
from sequencer.keys import read_passphrase

MAX_DRAFT_BYTES = 1 << 20
WAIT_MS = 9_000
EXAMPLE_DRAFT = """\
{"payer": "alice", "legs": [
  {"rollup": "alpha", "signer": "alice",
   "operations": [{"name": "transfer", "arguments": ["gold", {"account": "bob"}, "7"]}]},
  {"rollup": "beta", "signer": "bob",
   "conditions": [{"kind": "at_least", "key": "pool/gold-silver/gold", "low": "1"}],
   "operations": [{"name": "transfer", "arguments": ["silver", {"account": "alice"}, "9"]}]}]}
"""

DraftFile = Annotated[Path, Argument(metavar="FILE", help="The bundle as JSON.")]
KeyFiles = Annotated[
    list[str] | None,
    Option("--key", metavar="FILE", help="Key file, whose path serves as an account name. Repeatable."),
]
Wait = Annotated[bool, Option(help=f"Wait up to {WAIT_MS // 1000} seconds for the outcome.")]
AbortIfContended = Annotated[
    bool, Option("--abort-if-contended", help="Set `no_wait`: abort instead of queuing behind a pending bundle.")
]

tx_app = Typer(help="Send a transfer on one rollup.")
bundle_app = Typer(help="Send, simulate, trace or cancel a cross-rollup bundle.")


@tx_app.command("send")
def transfer(
    sender: Annotated[str, Option("--from", metavar="ACCOUNT", help="Devnet account or key file. Pays the fee.")],
    to: Annotated[str, Option(metavar="ACCOUNT", help="Devnet account or address (0x...).")],
    amount: Annotated[int, Option(metavar="N", min=1, help="Amount to transfer.")],
    asset: Annotated[str, Option(metavar="NAME", help="Asset to transfer.")] = "gold",
    rollup: Annotated[str, Option(metavar="NAME", help="Rollup to transfer on.")] = "alpha",
    no_wait: AbortIfContended = False,
    wait: Wait = True,
    passphrase_file: PassphraseFile = None,
    url: RpcUrl = None,
    as_json: JsonFlag = False,
) -> None:
    """Transfer an asset between two accounts."""
    operation = {"name": "transfer", "arguments": [asset, {"account": to}, str(amount)]}
    draft = {
        "payer": sender,
        "no_wait": no_wait,
        "legs": [{"rollup": rollup, "signer": sender, "operations": [operation]}],
    }
    print_result(_submit(url, _prepare(url, draft, [sender], passphrase_file), wait), as_json)


@bundle_app.command(epilog=f"\b\nExample FILE:\n{EXAMPLE_DRAFT}")
def send(
    file: DraftFile,
    keys: KeyFiles = None,
    preflight: Annotated[bool, Option("--preflight", help="Reject the bundle if it would abort now.")] = False,
    no_wait: AbortIfContended = False,
    wait: Wait = True,
    passphrase_file: PassphraseFile = None,
    url: RpcUrl = None,
    as_json: JsonFlag = False,
) -> None:
    """Sign and send a bundle.

    The chain id, sequence number, validity window and access sets are filled in if omitted. An abort is a normal
    outcome and exits with 0.
    """
    draft = _read_draft(file) | ({"no_wait": True} if no_wait else {})
    transaction = _prepare(url, draft, keys, passphrase_file)
    print_result(_submit(url, transaction, wait, preflight), as_json)


@bundle_app.command()
def simulate(
    file: DraftFile,
    keys: KeyFiles = None,
    passphrase_file: PassphraseFile = None,
    url: RpcUrl = None,
    as_json: JsonFlag = False,
) -> None:
    """Predict a bundle's outcome without sending it."""
    transaction = _prepare(url, _read_draft(file), keys, passphrase_file, sign=False)
    response = call_node(url, "seq_simulateBundle", {"transaction": transaction})
    if as_json:
        print_json(response)
        return
    failures = response.pop("failures")
    print_result(response)
    for failure in failures:
        print_line(f"  {format_failure(failure)}")


@bundle_app.command()
def trace(bundle_id: BundleId, url: RpcUrl = None, as_json: JsonFlag = False) -> None:
    """Show how a bundle was ordered and decided."""
    receipt = call_node(url, "seq_getBundleReceipt", {"id": bundle_id})
    if receipt["status"] == "unknown":
        raise CommandError(f"bundle {bundle_id} is unknown to this node", "unknown")
    steps = format_steps(receipt)
    if as_json:
        print_json({**receipt, "explanation": explain(receipt), "steps": steps})
        return
    print_result({name: receipt[name] for name in ("id", "status", "reason", "fee", "is_final")})
    for step in steps:
        print_line(f"  {step}")


@bundle_app.command()
def cancel(
    bundle_id: Annotated[str | None, Argument(metavar="ID", help="Id of a bundle in this node's mempool.")] = None,
    payer: Annotated[str | None, Option(metavar="ACCOUNT", help="The bundle's payer, if ID is omitted.")] = None,
    sequence: Annotated[int | None, Option(metavar="N", help="Its sequence number, if ID is omitted.")] = None,
    channel: Annotated[int, Option(metavar="N", help="Its sequence channel, if ID is omitted.")] = 0,
    keys: KeyFiles = None,
    wait: Wait = True,
    passphrase_file: PassphraseFile = None,
    url: RpcUrl = None,
    as_json: JsonFlag = False,
) -> None:
    """Cancel a bundle that has not been ordered yet.

    Sends an empty bundle with the same sequence number, which costs the base fee. Only the one that is ordered first
    takes effect.
    """
    if bundle_id is not None:
        receipt = call_node(url, "seq_getBundleReceipt", {"id": bundle_id})
        if receipt["status"] != "pending" or receipt["ordered_at"] is not None:
            message = f"cannot cancel {bundle_id}: it is not waiting to be ordered (status: {receipt['status']})"
            raise CommandError(message, "not_cancellable")
        payer, channel, sequence = receipt["payer"], receipt["channel"], receipt["sequence"]
    if payer is None or sequence is None:
        raise CommandError("pass a bundle ID, or both --payer and --sequence")
    # An empty leg on an embedded rollup is decided immediately, without waiting for executors (A18).
    rollup = min(call_node(url, "seq_rollups", {}), key=lambda entry: (entry["kind"] != "embedded", entry["id"]))
    leg = {"rollup": rollup["name"], "signer": payer, "operations": [], "access": []}
    draft = {"payer": payer, "channel": channel, "sequence": sequence, "legs": [leg]}
    print_result(_submit(url, _prepare(url, draft, keys, passphrase_file), wait), as_json)


def _read_draft(path: Path) -> dict[str, Any]:
    try:
        draft = json.loads(read_file(path, MAX_DRAFT_BYTES))
    except (ValueError, RecursionError) as error:
        raise CommandError(f"{path}: invalid JSON: {error}", "invalid_json") from None
    if not isinstance(draft, dict):
        raise CommandError(f"{path}: expected a JSON object", "invalid_file")
    return draft


def _prepare(
    url: str | None,
    draft: Mapping[str, Any],
    keys: Sequence[str] | None,
    passphrase_file: Path | None,
    sign: bool = True,
) -> Mapping[str, Any]:
    """Turn a draft into the RPC's `transaction` parameter. A transaction that is already signed is left unchanged."""
    import trio

    from sequencer.cli.wallet import open_wallet
    from sequencer.sdk.client import Client

    async def prepare() -> Mapping[str, Any]:
        async with Client(resolve_url(url)) as client:
            wallet = await open_wallet(client, keys or (), read_passphrase(passphrase_file))
            bundle = await wallet.complete(draft)
        return {"item": "0x" + wallet.sign(bundle).item_bytes.hex()} if sign else bundle

    return draft if "signatures" in draft or "item" in draft else trio.run(prepare)


def _submit(url: str | None, transaction: Mapping[str, Any], wait: bool, preflight: bool = False) -> dict[str, object]:
    """Send a signed transaction and return the response fields to display."""
    parameters: dict[str, object] = {"transaction": transaction, "preflight": preflight}
    if wait:
        parameters["wait_ms"] = WAIT_MS
    response = call_node(url, "seq_sendTransaction", parameters)
    return {name: response[name] for name in ("id", "status", "height", "index", "reason", "fee") if name in response}
