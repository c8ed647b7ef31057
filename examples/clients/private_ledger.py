"""A ledger with signed payments that runs as a private rollup: `python private_ledger.py GENESIS SECRETS`.

The genesis is a JSON object with the balances of Ed25519 keys in hex. A transaction is the text
`SENDER RECIPIENT AMOUNT SEQUENCE MEMO SIGNATURE`. It does not name its chain, so use a key on only one such ledger.
The ledger itself knows nothing about encryption, which `serve_private` adds in the last line.
"""

import json
import re
import sys
from hashlib import sha256
from pathlib import Path
from typing import NamedTuple

from sequencer.sdk import Ed25519Signer, verify_ed25519
from sequencer.sdk.execution_server import ExecutionBlock, ExecutionFailure, ExecutionHead, ExecutionLeg
from sequencer.sdk.private_rollups import serve_private

PAYMENT_GAS = 50_000
_PAYMENT = re.compile(
    r"(?P<signed>(?P<sender>[0-9a-f]{64}) (?P<recipient>[0-9a-f]{64}) (?P<amount>[0-9]{1,20}) "
    r"(?P<sequence>[0-9]{1,20}) (?P<memo>[ -~]*)) (?P<signature>[0-9a-f]{128})"
)


class LedgerAccount(NamedTuple):
    """A key's funds, and the sequence number of its next payment."""

    balance: int = 0
    sequence: int = 0


def sign_payment(sender: Ed25519Signer, recipient: bytes, amount: int, *, sequence: int, memo: str = "") -> bytes:
    """Return a signed transaction that pays `amount` to the public key `recipient`."""
    text = f"{sender.public_key.hex()} {recipient.hex()} {amount} {sequence} {memo}"
    return f"{text} {sender.sign(text.encode()).hex()}".encode()


def parse_payment(transaction: bytes) -> re.Match[str] | None:
    """Return a transaction's fields by name, or None if it is malformed."""
    return _PAYMENT.fullmatch(transaction.decode(errors="replace"))


class SignedLedger:
    """Accounts in memory. Implements `Chain`."""

    def __init__(self, balances: dict[str, int]) -> None:
        self._accounts = {owner: LedgerAccount(balance) for owner, balance in balances.items()}
        self._head = ExecutionHead(number=0, hash=self._hash_state(), failed=None)

    def get_account(self, owner: bytes) -> dict[str, int]:
        """Return a key's `balance` and next `sequence`."""
        return self._accounts.get(owner.hex(), LedgerAccount())._asdict()

    def get_head(self) -> ExecutionHead:
        return self._head

    def try_block(self, block: ExecutionBlock) -> list[ExecutionFailure | None]:
        return _run_block(block, self._accounts.copy())

    def commit_block(self, block: ExecutionBlock) -> ExecutionHead:
        results = _run_block(block, self._accounts)
        failed = next((bundle.id for bundle, result in zip(block.bundles, results, strict=True) if result), None)
        self._head = ExecutionHead(block.number, self._hash_state(), failed)
        return self._head

    def _hash_state(self) -> bytes:
        return sha256(json.dumps(self._accounts, sort_keys=True).encode()).digest()


def _run_block(block: ExecutionBlock, accounts: dict[str, LedgerAccount]) -> list[ExecutionFailure | None]:
    """Apply the successful bundles to `accounts`. Return each bundle's failure, or None if it has succeeded."""
    results = []
    for bundle in block.bundles:
        tentative = accounts.copy()
        failures = [failure for leg in bundle.legs for failure in _run_leg(leg, tentative)]
        result = failures[0] if failures and not bundle.plain else None
        if result is None:
            accounts.update(tentative)
        results.append(result)
    return results


def _run_leg(leg: ExecutionLeg, accounts: dict[str, LedgerAccount]) -> list[ExecutionFailure]:
    """Apply a leg's valid payments to `accounts`, and return the failures of its other transactions."""
    failures = []
    gas = leg.gas
    for transaction in leg.transactions:
        payment = parse_payment(transaction)
        if payment is None:
            failures.append(ExecutionFailure(leg.index, "MALFORMED"))
        elif not leg.admits(payment["memo"]):
            failures.append(ExecutionFailure(leg.index, "BAD_BINDING"))
        elif gas < PAYMENT_GAS:
            failures.append(ExecutionFailure(leg.index, "OUT_OF_GAS"))
        else:
            gas -= PAYMENT_GAS
            if not _pay(payment, accounts):
                failures.append(ExecutionFailure(leg.index, "REVERT"))
    return failures


def _pay(payment: re.Match[str], accounts: dict[str, LedgerAccount]) -> bool:
    """Apply a payment and return True, or return False if its signature, sequence number or amount is wrong.

    The result is public, so it depends on no account except the signer's.
    """
    signature = bytes.fromhex(payment["signature"])
    if not verify_ed25519(bytes.fromhex(payment["sender"]), payment["signed"].encode(), signature):
        return False
    amount = int(payment["amount"])
    sender = accounts.get(payment["sender"], LedgerAccount())
    if int(payment["sequence"]) != sender.sequence:
        return False
    if not 0 < amount <= sender.balance:
        # Anyone can copy a plain entry. If it stayed valid, its recipient could find the deposit that makes it succeed.
        accounts[payment["sender"]] = sender._replace(sequence=sender.sequence + 1)
        return False
    accounts[payment["sender"]] = LedgerAccount(sender.balance - amount, sender.sequence + 1)
    recipient = accounts.get(payment["recipient"], LedgerAccount())
    accounts[payment["recipient"]] = LedgerAccount(recipient.balance + amount, recipient.sequence)
    return True


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    genesis_path, secrets_directory = sys.argv[1:]
    ledger = SignedLedger(json.loads(Path(genesis_path).read_text()))
    # A handler's first argument is the key that has signed the query, so a reader gets only her own account.
    serve_private(ledger, secrets_directory, signed_queries={"get_account": ledger.get_account})
