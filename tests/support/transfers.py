"""Move gold from alice to bob on the rollup alpha of a `Devnet`."""

from sequencer.node.home.home import read_home
from sequencer.protocol.items.assets import make_balance_key
from sequencer.protocol.light import VerifiedReceipt
from sequencer.sdk.blocking import SyncClient
from sequencer.sdk.builder import Account, BundleBuilder, operation
from sequencer.testing import Devnet


def _get_account(devnet: Devnet, name: str) -> Account:
    accounts = read_home(devnet.get_home("val0")).accounts or ()
    return next(Account(account.seed) for account in accounts if account.name == name)


def pay_bob(devnet: Devnet, node: str, amount: int) -> VerifiedReceipt:
    """Send the transfer through one node, and return its verified receipt."""
    alice = _get_account(devnet, "alice")
    transfer = operation("transfer", "gold", _get_account(devnet, "bob").address, amount)
    with SyncClient(devnet.get_url(node)) as client:
        builder = BundleBuilder(client.fetch_genesis()).add_leg("alpha", alice, [transfer])
        return client.transact(builder, alice)


def get_bobs_gold(devnet: Devnet, node: str) -> int:
    """Return bob's balance according to one node."""
    key = make_balance_key("gold", _get_account(devnet, "bob").address)
    return int(devnet.call(node, "seq_getState", rollup="alpha", key=key)["value"])
