"""The smallest execution client: a ledger in memory, for simulations, chaos runs and a first look at the protocol.

A transaction is the text `SENDER RECIPIENT AMOUNT [MEMO]`. It has no signature, and every account starts with
`INITIAL_BALANCE`. Run the ledger with `python -m sequencer.testing.ledger`.
"""

import re
import shlex
import sys
from hashlib import sha256

from sequencer.sdk.execution_server import ExecutionBlock, ExecutionFailure, ExecutionHead, ExecutionLeg, serve

INITIAL_BALANCE = 1_000_000
PAYMENT_GAS = 50_000
COMMAND = shlex.join([sys.executable, "-m", "sequencer.testing.ledger"])
"""The value of `executor.command` that runs this ledger."""
_PAYMENT = re.compile(r"(\w{1,80}) (\w{1,80}) (\d{1,20})(?: ([ -~]+))?", re.ASCII)


def make_payment(sender: str, recipient: str, amount: int, memo: str = "") -> bytes:
    """Return a transaction."""
    return f"{sender} {recipient} {amount} {memo}".strip().encode()


class Ledger:
    """Balances by name. Implements `Chain`."""

    def __init__(self) -> None:
        self.balances: dict[str, int] = {}
        self.head = ExecutionHead(number=0, hash=bytes(32), failed=None)

    def get_head(self) -> ExecutionHead:
        return self.head

    def get_balance(self, account: str) -> int:
        """Return an account's balance at the head."""
        return self.balances.get(account, INITIAL_BALANCE)

    def try_block(self, block: ExecutionBlock) -> list[ExecutionFailure | None]:
        results, _ = self._run_block(block)
        return results

    def commit_block(self, block: ExecutionBlock) -> ExecutionHead:
        results, changes = self._run_block(block)
        self.balances |= changes
        failed = next((bundle.id for bundle, result in zip(block.bundles, results, strict=True) if result), None)
        block_hash = sha256(block.parent + repr(sorted(changes.items())).encode()).digest()
        self.head = ExecutionHead(block.number, block_hash, failed)
        return self.head

    def _run_block(self, block: ExecutionBlock) -> tuple[list[ExecutionFailure | None], dict[str, int]]:
        """Return the result of each bundle, and the balances that the successful ones change."""
        results = []
        changes: dict[str, int] = {}
        for bundle in block.bundles:
            tentative = changes.copy()
            failures = [failure for leg in bundle.legs for failure in self._run_leg(leg, tentative)]
            result = failures[0] if failures and not bundle.plain else None
            if result is None:
                changes = tentative
            results.append(result)
        return results, changes

    def _run_leg(self, leg: ExecutionLeg, changes: dict[str, int]) -> list[ExecutionFailure]:
        """Apply the leg's valid payments to `changes`, and return the failures of the others."""
        failures = []
        gas = leg.gas
        for transaction in leg.transactions:
            payment = _PAYMENT.fullmatch(transaction.decode(errors="replace"))
            if payment is None:
                failures.append(ExecutionFailure(leg.index, "MALFORMED", "expected SENDER RECIPIENT AMOUNT [MEMO]"))
            elif not leg.admits(payment[4] or ""):
                failures.append(ExecutionFailure(leg.index, "BAD_BINDING", f"the memo must be {leg.binding}"))
            elif gas < PAYMENT_GAS:
                failures.append(ExecutionFailure(leg.index, "OUT_OF_GAS", f"each payment needs {PAYMENT_GAS} gas"))
            else:
                gas -= PAYMENT_GAS
                if not self._pay(payment[1], payment[2], int(payment[3]), changes):
                    failures.append(ExecutionFailure(leg.index, "REVERT", f"{payment[1]} has less than {payment[3]}"))
        return failures

    def _pay(self, sender: str, recipient: str, amount: int, changes: dict[str, int]) -> bool:
        balance = changes.get(sender, self.get_balance(sender))
        if balance < amount:
            return False
        changes[sender] = balance - amount
        changes[recipient] = changes.get(recipient, self.get_balance(recipient)) + amount
        return True


if __name__ == "__main__":
    ledger = Ledger()
    serve(ledger, {"query_balance": ledger.get_balance, "query_balances": lambda: ledger.balances.copy()})
