"""The CPU time that clients have paid for with the fees of their transactions.

The CPU budget protects consensus from calls that cost their sender nothing. A caller who pays a fee is already limited
by the admission window, so each request that brings a paying transaction earns its address a small *allowance*. While
that lasts, the address need not wait for the calls that belong to a transaction, and they cause no debt.

A call's cost is known only afterwards, so an allowance can be overdrawn. Later payments then repay the overdraft first.
Otherwise one fee would let a call of any cost start at once. For example, a call of 30 ms takes ten payments to repay.
"""

from collections.abc import Callable

from sequencer.api.genesis_condition import SUBMITTING_METHODS
from sequencer.api.waiting import OUTCOME_METHODS

PAID_SECONDS = 0.003
"""The CPU time that one request with a new, paying transaction earns."""
HALF_LIFE_SECONDS = 1.0
"""Allowances halve at this interval, so that nobody can save them up for a flood."""
MIN_SECONDS = PAID_SECONDS / 10
"""A smaller allowance is forgotten."""
MAX_PAYERS = 4_096
"""The number of addresses that have an allowance. The one that has paid least recently is evicted first."""
ACCOUNT_METHODS = frozenset(("seq_getAccount", "seq_getAccounts", "eth_getTransactionCount"))


def is_covered(method: str) -> bool:
    """Return whether calls of a method may use an allowance."""
    return method in OUTCOME_METHODS or method in ACCOUNT_METHODS or method.startswith(SUBMITTING_METHODS)


class Allowances:
    """The allowances of the addresses that have paid most recently, in seconds. An overdraft is negative."""

    def __init__(self, now: float) -> None:
        self._balances: dict[str, float] = {}
        self._halved_at = now

    def __len__(self) -> int:
        return len(self._balances)

    def has_left(self, client: str) -> bool:
        return self._balances.get(client, 0) > 0

    def add_payment(self, client: str) -> None:
        self._balances[client] = self._balances.pop(client, 0) + PAID_SECONDS
        if len(self._balances) > MAX_PAYERS:
            del self._balances[next(iter(self._balances))]

    def spend(self, client: str, seconds: float) -> float:
        """Deduct CPU time, and return the part of it that the allowance has not covered."""
        balance = self._balances.get(client)
        if balance is None:
            return seconds
        self._balances[client] = balance - seconds
        return 0 if seconds <= balance else seconds - max(0, balance)

    def expire(self, now: float, has_debt: Callable[[str], bool]) -> None:
        """Halve the allowances if that is due. An overdraft lasts for as long as its address has a debt."""
        half_lives = (now - self._halved_at) / HALF_LIFE_SECONDS
        if half_lives < 1:
            return
        self._halved_at = now
        factor = 0.5**half_lives
        self._balances = {
            client: balance * factor if balance > 0 else balance
            for client, balance in self._balances.items()
            if balance * factor >= MIN_SECONDS or (balance < 0 and has_debt(client))
        }
