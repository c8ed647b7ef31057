"""The `tx` and `bundle` commands, which send and inspect transactions.

A bundle is a transaction whose legs, each on one rollup, all take effect or all abort. Users describe one with a draft:
JSON that uses account names and omits the fields that the wallet can fill in.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

from typer import Argument, Option, Typer

from sequencer.cli.bundle_trace import explain, format_failure, format_steps, list_ethereum_legs
from sequencer.cli.common import (
    BundleId,
    CommandError,
    EncryptFlag,
    JsonFlag,
    PassphraseFile,
    RpcUrl,
    call_node,
    read_file,
    require_known,
)
from sequencer.cli.keyring import is_ethereum_address
from sequencer.cli.light import Trust, TrustedGenesis, make_client
from sequencer.cli.output import print_json, print_line, print_result

if TYPE_CHECKING:
    from sequencer.cli.wallet import Wallet
    from sequencer.sdk.client import Client

MAX_DRAFT_BYTES = 1 << 20
WAIT_SECONDS = 30
EXAMPLE_DRAFT = """\
{"payer": "alice", "legs": [
  {"rollup": "alpha", "signer": "alice",
   "operations": [{"name": "transfer", "arguments": ["gold", "bob", 7]}]},
  {"rollup": "beta", "signer": "bob",
   "conditions": [{"kind": "at_least", "key": "pool/gold-silver/gold", "low": 1}],
   "operations": [{"name": "transfer", "arguments": ["silver", "alice", 9]}]}]}
"""

DraftFile = Annotated[Path, Argument(metavar="FILE", help="The bundle as JSON.")]
KeyFiles = Annotated[
    list[str] | None,
    Option("--key", metavar="KEY", help="Key name or key file that signs. Repeatable."),
]
Wait = Annotated[bool, Option(help=f"Wait up to {WAIT_SECONDS} seconds for the outcome.")]
Sender = Annotated[str, Option("--from", metavar="ACCOUNT", help="Key name, key file or devnet account that pays.")]
Recipient = Annotated[str, Option(metavar="ACCOUNT", help="Address (0x...), key name or devnet account.")]
Payee = Annotated[str, Option(metavar="ADDRESS", help="Ethereum address (0x...) on the L1.")]
Amount = Annotated[int, Option(metavar="N", min=1, help="Amount to transfer.")]
Channel = Annotated[int, Option(metavar="N", min=0, max=15, help="Which of the sender's sequence counters to use.")]
SequenceNumber = Annotated[
    int | None, Option(metavar="N", min=0, help="Sequence number. Defaults to the first that is not used or pending.")
]
AbortIfContended = Annotated[
    bool, Option("--abort-if-contended", help="Set `no_wait`: abort instead of queuing behind a pending bundle.")
]

tx_app = Typer(help="Transfer an asset or fee balance, or withdraw ether.")
bundle_app = Typer(help="Send, simulate, trace or cancel a cross-rollup bundle.")


@tx_app.command("send")
def transfer(
    sender: Sender,
    to: Recipient,
    amount: Amount,
    asset: Annotated[str, Option(metavar="NAME", help="Asset to transfer.")] = "gold",
    rollup: Annotated[str, Option(metavar="NAME", help="Rollup to transfer on.")] = "alpha",
    no_wait: AbortIfContended = False,
    channel: Channel = 0,
    sequence: SequenceNumber = None,
    wait: Wait = True,
    passphrase_file: PassphraseFile = None,
    url: RpcUrl = None,
    as_json: JsonFlag = False,
) -> None:
    """Transfer an asset between two accounts."""
    operation = {"name": "transfer", "arguments": [asset, {"account": to}, str(amount)]}
    draft = _make_draft(sender, rollup, operation, channel, sequence) | {"no_wait": no_wait}
    print_result(_submit(url, draft, [sender], passphrase_file, wait), as_json)


@tx_app.command()
def pay(
    sender: Sender,
    to: Recipient,
    amount: Amount,
    channel: Channel = 0,
    sequence: SequenceNumber = None,
    wait: Wait = True,
    passphrase_file: PassphraseFile = None,
    url: RpcUrl = None,
    as_json: JsonFlag = False,
) -> None:
    """Transfer fee balance, which an account needs to send transactions."""
    operation = {"name": "pay", "arguments": [{"account": to}, str(amount)]}
    draft = _make_draft(sender, "system", operation, channel, sequence)
    print_result(_submit(url, draft, [sender], passphrase_file, wait), as_json)


@tx_app.command()
def withdraw(
    sender: Sender,
    to: Payee,
    amount: Annotated[int, Option(metavar="GWEI", min=1, help="Ether to withdraw, in gwei.")],
    rollup: Annotated[str, Option(metavar="NAME", help="Embedded rollup to withdraw from.")] = "alpha",
    channel: Channel = 0,
    sequence: SequenceNumber = None,
    wait: Wait = True,
    passphrase_file: PassphraseFile = None,
    url: RpcUrl = None,
    as_json: JsonFlag = False,
) -> None:
    """Withdraw ether to the L1, where it can be claimed once the epoch is anchored."""
    operation = {"name": "withdraw", "arguments": [_read_payee(to), str(amount)]}
    draft = _make_draft(sender, rollup, operation, channel, sequence)
    print_result(_submit(url, draft, [sender], passphrase_file, wait), as_json)


@tx_app.command()
def set_exit(
    sender: Sender,
    to: Payee,
    channel: Channel = 0,
    sequence: SequenceNumber = None,
    wait: Wait = True,
    passphrase_file: PassphraseFile = None,
    url: RpcUrl = None,
    as_json: JsonFlag = False,
) -> None:
    """Name the L1 address that can claim the account's ether if the network stops."""
    draft = _make_draft(sender, "system", {"name": "set_exit", "arguments": [_read_payee(to)]}, channel, sequence)
    print_result(_submit(url, draft, [sender], passphrase_file, wait), as_json)


def _read_payee(address: str) -> str:
    if not is_ethereum_address(address):
        raise CommandError(f"--to: expected an Ethereum address, 0x and 40 hex digits, not {address!r}")
    return address.lower()


def _make_draft(sender: str, rollup: str, operation: object, channel: int, sequence: int | None) -> dict[str, Any]:
    leg = {"rollup": rollup, "signer": sender, "operations": [operation]}
    return {"payer": sender, "channel": channel, "sequence": sequence, "legs": [leg]}


@bundle_app.command(epilog=f"\b\nExample FILE:\n{EXAMPLE_DRAFT}")
def send(
    file: DraftFile,
    keys: KeyFiles = None,
    preflight: Annotated[bool, Option("--preflight", help="Reject the bundle if it would abort now.")] = False,
    no_wait: AbortIfContended = False,
    encrypt: EncryptFlag = False,
    wait: Wait = True,
    genesis_file: TrustedGenesis = None,
    trust: Trust = None,
    passphrase_file: PassphraseFile = None,
    url: RpcUrl = None,
    as_json: JsonFlag = False,
) -> None:
    """Sign and send a bundle.

    The chain id, sequence number, validity window and access sets are filled in if omitted. An abort is a normal
    outcome and exits with 0.

    With --encrypt, `no_wait` defaults to true, and `fee` is the sum of both fees. A remote node also needs --genesis or
    --trust, so that it cannot choose the keys.
    """
    if encrypt and preflight:
        raise CommandError("--preflight cannot be used with --encrypt, because a dry run would reveal the bundle")
    draft = _read_draft(file) | ({"no_wait": True} if no_wait else {})
    client = make_client(url, genesis_file, trust)
    print_result(_submit(url, draft, keys, passphrase_file, wait, preflight, encrypt, client), as_json)


@bundle_app.command()
def simulate(
    file: DraftFile,
    keys: KeyFiles = None,
    passphrase_file: PassphraseFile = None,
    url: RpcUrl = None,
    as_json: JsonFlag = False,
) -> None:
    """Predict a bundle's outcome without sending it."""
    from sequencer.cli.wallet import is_signed, run_with_wallet

    transaction = draft = _read_draft(file)
    if not is_signed(draft):
        transaction = run_with_wallet(url, keys, passphrase_file, lambda wallet: wallet.complete(draft))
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
    require_known(url, bundle_id, receipt["status"])
    steps = format_steps(receipt)
    if as_json:
        print_json({**receipt, "explanation": explain(receipt), "steps": steps})
        return
    fields = {name: receipt[name] for name in ("id", "status", "reason", "fee", "is_final")}
    if list_ethereum_legs(receipt):
        del fields["fee"]  # These legs pay for gas instead.
    print_result(fields)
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

    Sends an empty bundle with the same sequence number, which still costs a fee. Only the one that is ordered first
    takes effect.
    """
    if bundle_id is not None:
        receipt = call_node(url, "seq_getBundleReceipt", {"id": bundle_id})
        if receipt["status"] != "pending" or receipt["ordered_at"] is not None:
            message = f"cannot cancel {bundle_id}: it is not waiting to be ordered (status: {receipt['status']})"
            raise CommandError(message, "not_cancellable")
        if list_ethereum_legs(receipt):
            message = (
                f"cannot cancel {bundle_id} here; send an Ethereum transaction with the same nonce and higher fees"
            )
            raise CommandError(message, "not_cancellable")
        payer, channel, sequence = receipt["payer"], receipt["channel"], receipt["sequence"]
    if payer is None or sequence is None:
        raise CommandError("pass a bundle ID, or both --payer and --sequence")
    # An empty leg on an embedded rollup is decided immediately, without waiting for executors (A18).
    rollup = min(call_node(url, "seq_rollups", {}), key=lambda entry: (entry["kind"] != "embedded", entry["id"]))
    leg = {"rollup": rollup["name"], "signer": payer, "operations": [], "access": []}
    draft = {"payer": payer, "channel": channel, "sequence": sequence, "legs": [leg]}
    print_result(_submit(url, draft, keys, passphrase_file, wait), as_json)


def _read_draft(path: Path) -> dict[str, Any]:
    try:
        draft = json.loads(read_file(path, MAX_DRAFT_BYTES))
    except (ValueError, RecursionError) as error:
        raise CommandError(f"{path}: invalid JSON: {error}", "invalid_json") from None
    if not isinstance(draft, dict):
        raise CommandError(f"{path}: expected a JSON object", "invalid_file")
    return draft


def _submit(
    url: str | None,
    draft: Mapping[str, Any],
    keys: Sequence[str] | None,
    passphrase_file: Path | None,
    wait: bool,
    preflight: bool = False,
    encrypt: bool = False,
    client: Client | None = None,
) -> dict[str, object]:
    """Send a draft or a signed transaction, and return the fields to display."""
    from sequencer.api.encoding import to_hex, to_json
    from sequencer.cli.wallet import run_with_wallet

    async def submit(wallet: Wallet) -> Any:
        if encrypt:
            # Until the order is final, the user gets only the id that is safe to send to a node.
            submitted, item = await wallet.submit_encrypted(draft)
            result = to_json(await wallet.wait(item, WAIT_SECONDS) if wait else submitted)
            return {**result, "encrypted_id": to_hex(submitted.id)}
        submitted = await wallet.submit(draft, preflight)
        return to_json(await wallet.wait(submitted.id, WAIT_SECONDS) if wait else submitted)

    response = run_with_wallet(url, keys, passphrase_file, submit, client)
    shown = ("id", "encrypted_id", "status", "height", "index", "reason", "fee")
    return {name: response[name] for name in shown if name in response}
