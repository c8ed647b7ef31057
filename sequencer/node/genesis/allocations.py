"""Apply the `--alloc` option, which funds arbitrary addresses in a new genesis.

An entry is `ADDRESS[,fees=N][,ROLLUP/ASSET=N]...`. An address without amounts gets the balances of a devnet user.
An Ethereum address takes `ROLLUP/wei=N` instead, and by default gets 10,000 ether on each embedded EVM rollup.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from sequencer.api.typed_addresses import is_address, parse_address, parse_ethereum_address
from sequencer.node.genesis.accounts import ASSETS, USER_BALANCE, USER_FEE_BALANCE
from sequencer.node.genesis.evm_accounts import ACCOUNT_BALANCE
from sequencer.protocol.chain.genesis import Genesis, Rollup
from sequencer.protocol.codec import U64_MAX
from sequencer.protocol.errors import LocalError
from sequencer.protocol.ethereum.state import make_account_key, read_account
from sequencer.protocol.ethereum.transaction import ADDRESS_BYTES
from sequencer.protocol.items.assets import make_balance_key, sum_assets
from sequencer.vm.registry import has_balances

_AMOUNT = re.compile(r"(?:fees|(?P<rollup>[^/]+)/(?P<asset>[A-Za-z0-9]{1,16}))=(?P<amount>[1-9][0-9]{0,19})")
_WEI = re.compile(r"(?P<rollup>[^/]+)/wei=(?P<amount>[1-9][0-9]{0,47})")
"""The limit of 48 digits keeps the sum of all balances far below 256 bits."""


def allocate(genesis: Genesis, entries: Sequence[str]) -> Genesis:
    """Add the entries' amounts to the genesis. Raise `LocalError` for an invalid entry or an excessive supply."""
    ledgers = [rollup.name for rollup in genesis.rollups if has_balances(rollup)]
    fees = Counter(dict(genesis.fee_balances))
    credits: defaultdict[str, Counter[str]] = defaultdict(Counter)
    for entry in entries:
        account, *amounts = entry.split(",")
        if is_address(account, ADDRESS_BYTES):
            genesis = _allocate_ether(genesis, parse_ethereum_address(account, "--alloc"), amounts)
            continue
        address = parse_address(account, "--alloc")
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


def _allocate_ether(genesis: Genesis, address: bytes, amounts: Sequence[str]) -> Genesis:
    states = {rollup.name: dict(rollup.state) for rollup in genesis.rollups if rollup.chain_id}
    if not states:
        raise LocalError(f"--alloc 0x{address.hex()}: an Ethereum address needs a rollup NAME:evm in --rollups")
    for text in amounts or [f"{name}/wei={ACCOUNT_BALANCE}" for name in states]:
        match = _WEI.fullmatch(text)
        if match is None or match["rollup"] not in states:
            expected = f"ROLLUP/wei=N with N in 1..10^48-1 and ROLLUP one of {', '.join(states)}"
            raise LocalError(f"--alloc {text!r}: expected {expected}")
        state = states[match["rollup"]]
        account = read_account(state, address)
        state[make_account_key(address)] = account._replace(balance=account.balance + int(match["amount"])).to_bytes()
    rollups = [
        replace(rollup, state=tuple(sorted(states[rollup.name].items()))) if rollup.name in states else rollup
        for rollup in genesis.rollups
    ]
    return replace(genesis, rollups=tuple(rollups))


def _list_defaults(ledgers: Sequence[str]) -> Iterator[str]:
    yield f"fees={USER_FEE_BALANCE}"
    yield from (f"{rollup}/{asset}={USER_BALANCE}" for rollup in ledgers for asset in ASSETS)


def _credit(rollup: Rollup, credits: Counter[str]) -> Rollup:
    state = dict(rollup.state)
    state |= {key: int(state.get(key, 0)) + amount for key, amount in credits.items()}
    return replace(rollup, state=tuple(sorted(state.items())))
