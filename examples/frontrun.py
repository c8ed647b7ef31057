"""Send plain and then encrypted swaps through a validator that sandwiches every swap that it can read.

The example starts its own devnet with one Byzantine validator, and uses only that validator's RPC endpoint. The victim
tolerates 1% of slippage, which the attacker takes from each plain swap. It can read an encrypted swap only after the
order is final, so its purchase comes too late and its copy of the plaintext is rejected. All amounts come from proofs.

Run: `sequencer example frontrun`, or `python -m examples.frontrun`.
"""

import random
import sys
from dataclasses import asdict, dataclass
from pathlib import Path

from examples.reporting import Log, make_log, report_result
from sequencer.sdk import (
    Account,
    Address,
    BundleBuilder,
    Genesis,
    Operation,
    SyncClient,
    compute_amount_out,
    make_balance_key,
    make_reserve_key,
    operation,
)
from sequencer.testing import Devnet

ATTACKER = "val3"
ROLLUP = "beta"
ASSETS = ("gold", "silver")
PLAIN_SWAPS = 5
DEFAULT_ENCRYPTED_SWAPS = 10
AMOUNTS = range(2_000_000, 3_000_000)
SLIPPAGE_PERCENT = 1
BUNDLES_PER_ATTACK = 2
"""A purchase before the victim's swap, and a sale after it."""
ATTACKER_FUNDS = 100_000_000
"""Of each asset, and in fee units."""


@dataclass(frozen=True, slots=True)
class Tally:
    """The result of a series of swaps. Gold and silver are worth about the same, so their amounts are added."""

    swaps: int
    as_quoted: int
    """The swaps that committed and paid exactly the quoted output."""
    victim_loss: int
    """The quoted outputs minus the actual ones."""
    attacks: int
    """The pairs of a purchase and a sale that the attacker got into the log."""
    attacker_gain: int
    attacker_fees: int
    """The sequencing fees of the attacks, in fee units."""


@dataclass(frozen=True, slots=True)
class AttackerState:
    """The attacker's account at one height."""

    sequence: int
    assets: int
    """The sum of its gold and silver."""
    fee_balance: int


class Market:
    """The victim's connection to the attacker's node. Reads are proven at the height of the latest receipt."""

    def __init__(self, client: SyncClient, attacker: Address) -> None:
        accounts = {entry.name: Account(entry.seed, entry.name) for entry in client.get_dev_accounts()}
        self._client = client
        self._victim = accounts["load0"]
        self._sponsor = accounts["load1"]
        self._attacker = attacker
        self._height = 0

    def fund_attacker(self) -> None:
        self._client.pay(self._sponsor, self._attacker, ATTACKER_FUNDS)
        self._send(self._sponsor, [operation("transfer", asset, self._attacker, ATTACKER_FUNDS) for asset in ASSETS])

    def trade(self, count: int, encrypt: bool) -> Tally:
        """Send `count` swaps one after another, and return what the victim and the attacker have lost and gained."""
        before = self._read_attacker()
        shortfalls = [self._swap(encrypt) for _ in range(count)]
        after = self._read_attacker()
        return Tally(
            swaps=count,
            as_quoted=shortfalls.count(0),
            victim_loss=sum(shortfalls),
            attacks=(after.sequence - before.sequence) // BUNDLES_PER_ATTACK,
            attacker_gain=after.assets - before.assets,
            attacker_fees=before.fee_balance - after.fee_balance,
        )

    def _swap(self, encrypt: bool) -> int:
        """Send one swap, and return by how much its output fell short of the quote."""
        # The swap is random, because encryption cannot hide what is easy to guess.
        asset_in, asset_out = random.sample(ASSETS, 2)
        amount = random.choice(AMOUNTS)
        reserve_in = self._read(make_reserve_key(asset_in, asset_out))
        reserve_out = self._read(make_reserve_key(asset_out, asset_in))
        quote = compute_amount_out(reserve_in, reserve_out, amount)
        balance_key = make_balance_key(asset_out, self._victim.address)
        expected = self._read(balance_key) + quote
        min_out = quote * (100 - SLIPPAGE_PERCENT) // 100
        self._send(self._victim, [operation("swap", asset_in, asset_out, amount, min_out)], encrypt)
        return expected - self._read(balance_key)

    def _read_attacker(self) -> AttackerState:
        """Return the attacker's state after all the bundles that it has sent so far."""
        # This empty bundle follows them in the attacker's lane, so its receipt has a height that includes them.
        self._send(self._sponsor, [])
        return AttackerState(
            sequence=self._prove("sequence", address=self._attacker, nonce_key=0),
            assets=sum(self._read(make_balance_key(asset, self._attacker)) for asset in ASSETS),
            fee_balance=self._prove("fee_balance", address=self._attacker),
        )

    def _send(self, account: Account, operations: list[Operation], encrypt: bool = False) -> None:
        builder = BundleBuilder(self._client.genesis).add_leg(ROLLUP, account, operations)
        receipt = self._client.transact(builder, account, encrypt=encrypt)
        self._height = receipt.height

    def _read(self, key: str) -> int:
        return self._prove("state", rollup=ROLLUP, key=key)

    def _prove(self, kind: str, **parameters: object) -> int:
        return int(self._client.get_state_proof(kind, height=self._height, **parameters).value or 0)


def describe(tally: Tally) -> str:
    """Return the tally as two lines of the log."""
    return (
        f"  {tally.as_quoted} of {tally.swaps} paid exactly the quoted output. The victim lost {tally.victim_loss:,}.\n"
        f"  {ATTACKER} attacked {tally.attacks} times, gained {tally.attacker_gain:,}"
        f" and paid {tally.attacker_fees:,} fee units."
    )


def run(devnet: Devnet, swaps: int, log: Log) -> dict[str, object]:
    """Send the plain swaps and `swaps` encrypted ones, and return the result."""
    genesis = Genesis.from_bytes(Path(devnet.ready["genesis"]).read_bytes())
    attacker = next(validator.public_key for validator in genesis.validators if validator.name == ATTACKER)
    with SyncClient(devnet.get_url(ATTACKER), genesis) as client:
        market = Market(client, attacker)
        market.fund_attacker()
        log(f"{ATTACKER} sandwiches swaps of gold and silver. The victim accepts {SLIPPAGE_PERCENT}% of slippage.")
        log(f"\nThe victim sends {PLAIN_SWAPS} plain swaps to {ATTACKER}.")
        plain = market.trade(PLAIN_SWAPS, encrypt=False)
        log(describe(plain))
        log(f"\nThe victim sends {swaps} encrypted swaps to {ATTACKER}.")
        encrypted = market.trade(swaps, encrypt=True)
        log(describe(encrypted))
    is_plain_exploited = plain.attacker_gain > 0 and plain.victim_loss > 0
    is_encrypted_safe = encrypted.attacks > 0 and encrypted.attacker_gain <= 0 and encrypted.as_quoted == swaps
    passed = is_plain_exploited and is_encrypted_safe
    log(f"\nFront-running check: {'passed' if passed else 'FAILED'}.")
    return {"passed": passed, "plain": asdict(plain), "encrypted": asdict(encrypted)}


def main(is_json: bool = False, swaps: int = DEFAULT_ENCRYPTED_SWAPS) -> int:
    """Run the example and return its exit status."""
    log = make_log(is_json)
    with Devnet(rollups=ROLLUP, byzantine={ATTACKER: "sandwiching_validator"}, strict=False) as devnet:
        result = run(devnet, swaps, log)
    return report_result(result, is_json)


if __name__ == "__main__":
    sys.exit(main())
