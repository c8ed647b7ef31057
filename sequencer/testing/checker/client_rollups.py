"""Check the clients of a client rollup against each other, and read the checker's markers from the test ledger."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from sequencer.node.home.home import read_home
from sequencer.testing import ledger
from sequencer.testing.devnet.ready import Ready
from sequencer.testing.invariants import Invariant, State


def read_commands(ready: Ready) -> dict[str, str]:
    """Return the command of each client rollup whose clients a devnet starts, given its ready file."""
    commands = {node["rollup"]: read_home(Path(node["home"])).config.executor.command for node in ready["executors"]}
    return {rollup: command for rollup, command in commands.items() if command}


def read_ledger(balances: Mapping[str, int]) -> tuple[State, int]:
    """Return the markers in the test ledger's balances, and the amount by which its supply has grown."""
    markers = {account.replace("_", "/"): "1" for account in balances}
    return markers, sum(balance - ledger.INITIAL_BALANCE for balance in balances.values())


class HeadAudit:
    """Compares the heads that the clients of one rollup report. This works for any chain."""

    def __init__(self) -> None:
        self._hashes: dict[int, str] = {}

    def check(self, executor: str, head: Mapping[str, Any]) -> tuple[Invariant, str] | None:
        """Return the invariant that a result of `execution_head` breaks and a description, or None."""
        number = head["number"]
        if head["failed"] is not None:
            return "atomicity", f"the committed bundle {head['failed']} failed in block {number} on {executor}"
        if self._hashes.setdefault(number, head["hash"]) != head["hash"]:
            return "agreement", f"the client of {executor} contradicts an earlier hash of block {number}"
        return None
