"""The `balance` and `faucet` commands, which inspect and fund an account."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

from typer import Argument, Option

from sequencer.cli.common import JsonFlag, PassphraseFile, RpcUrl, reject_options
from sequencer.cli.evm import fetch_ether_balances, request_ether
from sequencer.cli.keyring import is_ethereum_address
from sequencer.cli.output import print_result

if TYPE_CHECKING:
    from sequencer.cli.wallet import Wallet

AccountName = Annotated[str, Argument(metavar="ACCOUNT", help="Address, key name, key file or devnet account.")]


def balance(
    account: AccountName,
    asset: Annotated[str | None, Option(metavar="NAME", help="Also show the balance of this asset.")] = None,
    rollup: Annotated[str, Option(metavar="NAME", help="Rollup that holds the asset.")] = "alpha",
    passphrase_file: PassphraseFile = None,
    url: RpcUrl = None,
    as_json: JsonFlag = False,
) -> None:
    """Show an account's fee balance, or the wei of an Ethereum address on each EVM rollup."""
    if is_ethereum_address(account):
        reject_options("cannot be used with an Ethereum address", asset=asset)
        print_result({"address": account, **fetch_ether_balances(url, bytes.fromhex(account[2:]))}, as_json)
        return
    from sequencer.api import methods
    from sequencer.cli.wallet import run_with_wallet
    from sequencer.vm.builtin.transfer import make_balance_key

    async def query(wallet: Wallet) -> dict[str, object]:
        address = wallet.get_address(account)
        fee_balance = (await wallet.client.get_account(address)).fee_balance
        result: dict[str, object] = {"address": "0x" + address.hex(), "fee_balance": str(fee_balance)}
        if asset is not None:
            key = methods.StateParams(rollup, make_balance_key(asset, address))
            result[f"{rollup}/{asset}"] = (await wallet.client.request(methods.GET_STATE, key)).value or "0"
        return result

    print_result(run_with_wallet(url, (), passphrase_file, query), as_json)


def faucet(
    account: AccountName,
    assets: Annotated[bool, Option(help="Also send every asset on every rollup that has balances.")] = True,
    passphrase_file: PassphraseFile = None,
    url: RpcUrl = None,
    as_json: JsonFlag = False,
) -> None:
    """Give an account a fee balance and assets on a devnet, or an Ethereum address 100 ether on each EVM rollup."""
    if is_ethereum_address(account):
        print_result({"address": account, **request_ether(url, bytes.fromhex(account[2:]))}, as_json)
        return
    from sequencer.cli.wallet import run_with_wallet
    from sequencer.sdk.faucet import ASSET_AMOUNT, request_funds

    async def fund(wallet: Wallet) -> dict[str, object]:
        address = wallet.get_address(account)
        sent = await request_funds(wallet.client, address, asset_amount=ASSET_AMOUNT if assets else 0)
        return {"address": "0x" + address.hex(), **{name: str(amount) for name, amount in sent.items()}}

    print_result(run_with_wallet(url, (), passphrase_file, fund), as_json)
