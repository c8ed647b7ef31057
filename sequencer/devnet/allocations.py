"""Apply the `--alloc` option, which funds arbitrary addresses in a new genesis.

An entry is `ADDRESS[,fees=N][,ROLLUP/ASSET=N]...`. An address without amounts gets the balances of a devnet user.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from sequencer.codec import U64_MAX
from sequencer.devnet.accounts import ASSETS, USER_BALANCE, USER_FEE_BALANCE
from sequencer.errors import LocalError
from sequencer.execution.vm.builtin.assets import sum_assets
from sequencer.execution.vm.builtin.transfer import make_balance_key
from sequencer.execution.vm.registry import has_balances
from sequencer.types.genesis import Genesis, Rollup

_AMOUNT = re.compile(r"(?:fees|(?P<rollup>[^/]+)/(?P<asset>[A-Za-z0-9]{1,16}))=(?P<amount>[1-9][0-9]{0,19})")


def allocate(genesis: Genesis, entries: Sequence[str]) -> Genesis:
    """Add the entries' amounts to the genesis. Raise `LocalError` for an invalid amount or an excessive supply."""
    ledgers = [rollup.name for rollup in genesis.rollups if has_balances(rollup)]
    fees = Counter(dict(genesis.fee_balances))
    credits: defaultdict[str, Counter[str]] = defaultdict(Counter)
    for entry in entries:
        account, *amounts = entry.split(",")
        address = bytes.fromhex(account.removeprefix("0x"))
        for text in amounts or _list_defaults(ledgers):
            match = _AMOUNT.fullmatch(text)
            if match is None:
                raise LocalError(f"--alloc {text!r}: expected fees=N or ROLLUP/ASSET=N with a positive integer N")
            if match["rollup"] is None:
                fees[address] += int(match["amount"])
            elif match["rollup"] in ledgers:
                credits[match["rollup"]][make_balance_key(match["asset"], address)] += int(match["amount"])
            else:
                raise LocalError(
                    f"--alloc {text!r}: choose a rollup that has balances ({', '.join(ledgers) or 'none'})"
                )
    rollups = tuple(_credit(rollup, credits[rollup.name]) for rollup in genesis.rollups)
    supplies = sum_assets(entry for rollup in rollups for entry in rollup.state)
    for name, supply in (("fees", fees.total()), *supplies.items()):
        if supply > U64_MAX:
            raise LocalError(f"--alloc: the total supply of {name} exceeds 64 bits; allocate {supply - U64_MAX} less")
    return replace(genesis, rollups=rollups, fee_balances=tuple(sorted(fees.items())))


def _list_defaults(ledgers: Sequence[str]) -> Iterator[str]:
    yield f"fees={USER_FEE_BALANCE}"
    yield from (f"{rollup}/{asset}={USER_BALANCE}" for rollup in ledgers for asset in ASSETS)


def _credit(rollup: Rollup, credits: Counter[str]) -> Rollup:
    state = dict(rollup.state)
    state |= {key: int(state.get(key, 0)) + amount for key, amount in credits.items()}
    return replace(rollup, state=tuple(sorted(state.items())))
