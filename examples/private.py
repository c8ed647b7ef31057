"""Swap gold on a public rollup for shares on a private one.

The example starts its own devnet. Alice pays Bob gold on `alpha`, and Bob pays her shares on `dark`. The swap aborts
once on each rollup, and then commits. The example shows what a validator, the owners and an auditor can read.

Run: `sequencer example private`.
"""

import json
import shlex
import sys
from pathlib import Path
from secrets import token_bytes
from tempfile import TemporaryDirectory
from typing import NamedTuple

from examples.clients import private_ledger
from examples.reporting import Log, make_log, report_result
from examples.session import describe_outcome
from sequencer import sdk
from sequencer.sdk import private_rollups
from sequencer.sdk.rpc import methods
from sequencer.testing import Devnet

GOLD = 7
SHARES = 4_217
INITIAL_SHARES = 10_000
OVERDRAFT = 10**15
"""More than anybody has of either asset."""
PRIVATE_LEG = 1
"""The index of a swap's leg on `dark`."""


class Trade(NamedTuple):
    """What a party keeps in order to prove a swap."""

    bundle: sdk.Bundle
    opening: bytes
    receipt: sdk.VerifiedReceipt


def read_payment(bundle: sdk.Bundle, opening: bytes) -> tuple[bytes, int]:
    """Return the recipient and the amount of a swap's private leg, or raise `VerificationError`."""
    leg = bundle.legs[PRIVATE_LEG]
    payment = private_ledger.parse_payment(private_rollups.disclose(leg.entries[0], opening))
    if payment is None:
        raise sdk.VerificationError("the entry is not a payment")
    return bytes.fromhex(payment["recipient"]), int(payment["amount"])


class Traders:
    """Alice and Bob. `keys` has their keys on the private rollup, which differ from their public accounts."""

    def __init__(self, client: sdk.SyncClient, public_key: bytes, keys: dict[str, sdk.Ed25519Signer]) -> None:
        self.client = client
        self.keys = keys
        self._public_key = public_key
        self._accounts = {entry.name: sdk.Account(entry.seed) for entry in client.get_dev_accounts()}

    def read_account(self, name: str) -> dict[str, int]:
        """Return the `balance` and the `sequence` of a private account, which only its owner can read."""
        query = private_rollups.SealedQuery(self.keys[name], self._public_key, "get_account")
        sealed_answer = self.client.query("dark", private_rollups.SEALED_QUERY, query.request)
        return dict(query.open(sealed_answer))

    def read_gold(self, name: str) -> int:
        """Return a public balance."""
        key = sdk.make_balance_key("gold", self._accounts[name].address)
        return int(self.client.request(methods.GET_STATE, methods.StateParams("alpha", key)).value or 0)

    def swap(self, *, gold: int, shares: int) -> Trade:
        """Send one swap, and wait for its outcome."""
        alice = self._accounts["alice"]
        recipient = self.keys["alice"].public_key
        # The leg's signer is public but needs no funds, so Bob uses a new one for each trade.
        signer = sdk.Account(token_bytes(32))
        payment = private_ledger.sign_payment(
            sender=self.keys["bob"],
            recipient=recipient,
            amount=shares,
            sequence=self.read_account("bob")["sequence"],
            memo=sdk.make_binding(signer.address),
        )
        sealed = private_rollups.seal(payment, self._public_key)

        builder = sdk.BundleBuilder(self.client.fetch_genesis())
        builder.add_leg("alpha", alice, [sdk.operation("transfer", "gold", self._accounts["bob"].address, gold)])
        builder.add_transactions("dark", signer, [sealed.entry], gas=private_ledger.PAYMENT_GAS)
        payer = self.client.get_account(alice.address)
        valid_until = sdk.choose_valid_until(payer.time_ms)
        bundle = builder.build(alice, payer.sequences[0], payer.height, valid_until=valid_until)

        # Alice checks the entry against Bob's opening before she signs.
        if read_payment(bundle, sealed.opening) != (recipient, shares):
            raise sdk.VerificationError("the entry is not the agreed payment")
        receipt = self.client.send_and_wait(sdk.sign_bundle(bundle, [alice, signer]))
        return Trade(bundle, sealed.opening, receipt)


def send_swap(traders: Traders, log: Log, *, gold: int, shares: int) -> Trade:
    """Send one swap, log its outcome and return it."""
    trade = traders.swap(gold=gold, shares=shares)
    log(f"  The swap {describe_outcome(trade.receipt)}")
    return trade


def run(devnet: Devnet, traders: Traders, log: Log) -> dict[str, object]:
    """Send the three swaps, and return what each party has seen."""
    initial_gold = traders.read_gold("bob")
    log("Bob offers more shares than he has.")
    share_overdraft = send_swap(traders, log, gold=GOLD, shares=OVERDRAFT)
    log("Alice offers more gold than she has.")
    gold_overdraft = send_swap(traders, log, gold=OVERDRAFT, shares=SHARES)
    log(f"Alice pays {GOLD} gold on alpha, and Bob pays {SHARES:,} shares on dark.")
    trade = send_swap(traders, log, gold=GOLD, shares=SHARES)

    leg = trade.bundle.legs[PRIVATE_LEG]
    entry = leg.entries[0]
    block = devnet.call("val0", "seq_getBlock", height=trade.receipt.height, items=True)
    paid_gold = traders.read_gold("bob") - initial_gold
    log(f"A validator sees that Bob has gained {paid_gold} gold, and this private leg:")
    log(f"  signer  0x{leg.signer.hex()[:16]}…, which is used only once")
    log(f"  gas     {leg.client_gas:,}")
    log(f"  entry   0x{entry.hex()[:16]}…, {len(entry):,} bytes")

    log("A signed query returns only its signer's account, and no node can read the answer:")
    balances = {name: traders.read_account(name)["balance"] for name in traders.keys}
    for name, balance in balances.items():
        log(f"  {name:9}{balance:>6,} shares")

    log("An auditor gets the bundle and its opening, and verifies the receipt:")
    audited = traders.client.wait_for_final(trade.bundle.id)
    recipient, disclosed = read_payment(trade.bundle, trade.opening)
    log(f"  A payment of {disclosed:,} shares to 0x{recipient.hex()[:16]}… {describe_outcome(audited)}")

    checks = (
        share_overdraft.receipt.reason.startswith("NO:dark:REVERT"),
        gold_overdraft.receipt.reason.startswith("NO:alpha:"),
        audited.status is sdk.Status.COMMIT,
        entry.hex() in json.dumps(block),
        paid_gold == GOLD,
        balances == {"alice": SHARES, "bob": INITIAL_SHARES - SHARES, "stranger": 0},
    )
    reasons = [swap.receipt.reason for swap in (share_overdraft, gold_overdraft, trade)]
    return {"passed": all(checks), "reasons": reasons, "balances": balances, "disclosed": disclosed}


def main(is_json: bool = False) -> int:
    """Run the example and return its exit status."""
    log = make_log(is_json)
    keys = {name: sdk.Ed25519Signer(token_bytes(32)) for name in ("alice", "bob", "stranger")}
    with TemporaryDirectory() as directory:
        public_key = private_rollups.create_secret(directory)
        genesis = Path(directory, "genesis.json")
        genesis.write_text(json.dumps({keys["bob"].public_key.hex(): INITIAL_SHARES}))
        command = shlex.join([sys.executable, private_ledger.__file__, str(genesis), directory])
        devnet = Devnet(validators=1, rollups="alpha,dark:client:executors=1", clients={"dark": command}, strict=False)
        with devnet, devnet.client() as client:
            result = run(devnet, Traders(client, public_key, keys), log)
    return report_result(result, is_json)


if __name__ == "__main__":
    sys.exit(main())
