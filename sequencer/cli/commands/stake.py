"""The `stake` commands, with which validators join, leave and rotate their keys."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

from typer import Argument, Exit, Option, Typer

from sequencer.api.keys import read_passphrase
from sequencer.cli.common import CommandError, JsonFlag, NodeHome, PassphraseFile, RpcUrl, read_file, reject_options
from sequencer.cli.keyring import resolve_address
from sequencer.cli.output import print_json, print_line, print_result
from sequencer.cli.tracing.outcomes import print_outcome

if TYPE_CHECKING:
    from sequencer.api.results.validators import StakesResponse
    from sequencer.cli.sending.wallet import Wallet
    from sequencer.protocol.items.extensions.accusation import Offence
    from sequencer.sdk.builder import Account, BundleBuilder
    from sequencer.sdk.client import Client

app = Typer(help="Bond stake and register validators.")

Amount = Annotated[int, Argument(metavar="AMOUNT", min=1, max=2**64 - 1, help="Amount in fee units.")]
StakeKey = Annotated[
    str, Option("--key", metavar="ACCOUNT", help="Key name, key file or devnet account that owns the stake.")
]
RotateFlag = Annotated[bool, Option("--rotate", help="First add new signing keys to the home.")]


@app.command()
def bond(
    amount: Amount, key: StakeKey, passphrase_file: PassphraseFile = None, url: RpcUrl = None, as_json: JsonFlag = False
) -> None:
    """Turn fee balance into stake.

    An account that has also registered keys with `set-keys` serves from the epoch after the next one at the earliest.
    A large stake gains its power in steps, and only while its validator signs.
    """
    passphrase = read_passphrase(passphrase_file)
    _transact(lambda builder, account: builder.add_bond(account, amount), key, passphrase, url, as_json)


@app.command()
def unbond(
    amount: Amount, key: StakeKey, passphrase_file: PassphraseFile = None, url: RpcUrl = None, as_json: JsonFlag = False
) -> None:
    """Start to return stake to the fee balance.

    Keep the validator running until `sequencer query validators` no longer lists it. The stake can be slashed until the
    unbonding period has passed.
    """
    passphrase = read_passphrase(passphrase_file)
    _transact(lambda builder, account: builder.add_unbond(account, amount), key, passphrase, url, as_json)


@app.command()
def accuse(
    file: Annotated[Path, Argument(metavar="FILE", help="Evidence of an equivocation, binary or JSON.")],
    key: Annotated[str, Option("--key", metavar="ACCOUNT", help="The account that pays the fee and earns the reward.")],
    passphrase_file: PassphraseFile = None,
    url: RpcUrl = None,
    as_json: JsonFlag = False,
) -> None:
    """Slash a validator that has signed twice, and earn 5% of its stake.

    Validators do this automatically with the evidence that they hold. The command sends one transaction per offender.
    """
    from sequencer.cli.sending.wallet import run_with_wallet
    from sequencer.cli.verification import MAX_FILE_BYTES, split_entries
    from sequencer.sdk.builder import BundleBuilder

    entries = split_entries(read_file(file, MAX_FILE_BYTES)).values()

    async def read_offences(wallet: Wallet) -> dict[bytes, Offence]:
        offences = [await wallet.client.read_offence(entry) for entry in entries]
        return {offence.key: offence for offence in offences}

    passphrase = read_passphrase(passphrase_file)
    exit_code = 0
    for offence in run_with_wallet(url, None, None, read_offences).values():
        try:
            _transact(partial(BundleBuilder.add_accusation, offence=offence), key, passphrase, url, as_json)
        except Exit as error:  # One offender may already be slashed, which must not spare the others.
            exit_code = error.exit_code
    if exit_code:
        raise Exit(exit_code)


@app.command()
def unjail(
    key: StakeKey, passphrase_file: PassphraseFile = None, url: RpcUrl = None, as_json: JsonFlag = False
) -> None:
    """Let a validator that was jailed for being offline be elected again.

    Start its node and let it catch up first. It serves from the epoch after the next one at the earliest.
    """
    passphrase = read_passphrase(passphrase_file)
    _transact(lambda builder, account: builder.add_unjail(account), key, passphrase, url, as_json)


@app.command("export-registration")
def export_registration(
    home: NodeHome,
    account: Annotated[
        str, Option("--account", metavar="ACCOUNT", help="Address, key name or key file of the stake account.")
    ],
    out: Annotated[Path, Option(metavar="FILE", help="File to write.")],
    rotate: RotateFlag = False,
    passphrase_file: PassphraseFile = None,
    as_json: JsonFlag = False,
) -> None:
    """Sign a registration of a home's name, address, hosts and newest keys, for `set-keys --registration`.

    Run this on the validator's machine. It needs neither the stake key nor a network, and the file holds no secret.
    """
    from sequencer.node.home.home import read_home
    from sequencer.node.home.registration import RegistrationFile, make_home_registration, rotate_keys

    passphrase = read_passphrase(passphrase_file)
    node = read_home(home, passphrase)
    address = resolve_address(account, passphrase)
    with out.open("wb") as file:  # A bad path must fail before keys are added.
        registration = make_home_registration(rotate_keys(node) if rotate else node, address)
        file.write(RegistrationFile(node.genesis.network_id, address, registration).to_bytes())
    print_result(
        {"file": str(out), "name": registration.name, "public_key": f"0x{registration.public_key.hex()}"}, as_json
    )


@app.command("set-keys")
def set_keys(
    key: StakeKey,
    home: Annotated[Path | None, Option(metavar="DIR", help="The home from which the validator's node runs.")] = None,
    registration: Annotated[
        Path | None, Option(metavar="FILE", help="The result of `export-registration`, instead of --home.")
    ] = None,
    rotate: RotateFlag = False,
    passphrase_file: PassphraseFile = None,
    url: RpcUrl = None,
    as_json: JsonFlag = False,
) -> None:
    """Register a validator's name, address, hosts and newest signing keys.

    They apply from the epoch after the next one at the earliest. A running node picks up rotated keys by itself. If the
    command fails after it has added them, run it again without --rotate. Never pass a copy of the home. If the stake
    key is on another machine, use `export-registration`.
    """
    from sequencer.node.home.home import read_home
    from sequencer.node.home.registration import make_home_registration, rotate_keys

    passphrase = read_passphrase(passphrase_file)
    if registration is not None:
        reject_options("cannot be used with --registration", home=home, rotate=rotate or None)
        _submit_registration(registration, key, passphrase, url, as_json)
        return
    if home is None:
        raise CommandError("pass --home, or --registration with the result of `sequencer stake export-registration`")
    node = read_home(home, passphrase)

    def register(builder: BundleBuilder, account: Account) -> BundleBuilder:
        return builder.add_registration(
            account, make_home_registration(rotate_keys(node) if rotate else node, account.address)
        )

    _transact(register, key, passphrase, url, as_json, node.genesis.network_id)


def _submit_registration(path: Path, key: str, passphrase: bytes | None, url: str | None, as_json: bool) -> None:
    from sequencer.node.home.registration import MAX_FILE_BYTES, RegistrationFile
    from sequencer.protocol.errors import DecodeError

    try:
        signed = RegistrationFile.from_bytes(read_file(path, MAX_FILE_BYTES))
    except DecodeError as error:
        raise CommandError(f"--registration {path}: {error}; create it with `export-registration`") from None

    def register(builder: BundleBuilder, account: Account) -> BundleBuilder:
        if account.address != signed.account:
            remedy = f"pass its key, or export again with --account 0x{account.address.hex()}"
            raise CommandError(f"--key {key}: the registration is for the account 0x{signed.account.hex()}; {remedy}")
        return builder.add_registration(account, signed.registration)

    _transact(register, key, passphrase, url, as_json, signed.network_id)


@app.command("list")
def list_stakes(
    account: Annotated[
        str | None, Argument(metavar="ACCOUNT", help="Show only this address, key or devnet account.")
    ] = None,
    passphrase_file: PassphraseFile = None,
    url: RpcUrl = None,
    as_json: JsonFlag = False,
) -> None:
    """List the stakes of the validators and candidates, with their power in this epoch and the next."""
    from sequencer.api.encoding import to_json
    from sequencer.cli.sending.wallet import run_with_wallet

    async def query(wallet: Wallet) -> StakesResponse:
        return await wallet.client.get_stakes(None if account is None else wallet.get_address(account))

    response = run_with_wallet(url, (), read_passphrase(passphrase_file), query)
    if as_json:
        print_json(to_json(response))
        return
    for stake in response.stakes:
        print_line(stake.name or "(no keys registered)", "bold cyan")
        fields = to_json(stake)
        del fields["name"]
        print_result(fields, indent="  ")
    print_line(f"Epoch {response.epoch}. Total stake {response.total_staked}, unit {response.stake_unit}")


def _transact(
    add_operation: Callable[[BundleBuilder, Account], BundleBuilder],
    key: str,
    passphrase: bytes | None,
    url: str | None,
    as_json: bool,
    network_id: bytes | None = None,
) -> None:
    """Send a system operation and print its outcome. Exit with 1 if it aborts."""
    from sequencer.cli.sending.wallet import run_with_wallet
    from sequencer.protocol.chain.extensions import Extension, explain_absence
    from sequencer.sdk.builder import BundleBuilder

    async def send(wallet: Wallet) -> dict[str, object]:
        client = wallet.client
        account = get_signer(wallet, key)
        if network_id not in (None, client.genesis.network_id):
            raise CommandError("--rpc belongs to another network than the validator; pass the URL of one of its peers")
        if Extension.STAKING not in client.genesis.extensions:  # `add_operation` may already create keys.
            raise CommandError(f"this command {explain_absence(Extension.STAKING)}")
        return await send_operation(client, add_operation(BundleBuilder(client.genesis), account), account)

    print_outcome(run_with_wallet(url, [key], passphrase, send), as_json)


def get_signer(wallet: Wallet, key: str) -> Account:
    """Return the account that `--key` names."""
    if key not in wallet.accounts:
        raise CommandError(f"--key {key}: an address cannot sign; pass a key name or a key file", "unknown_key")
    return wallet.accounts[key]


async def send_operation(client: Client, builder: BundleBuilder, payer: Account) -> dict[str, object]:
    """Send a system item, and return its verified outcome in the form that `print_outcome` takes."""
    from sequencer.protocol.items.outcome import Status

    receipt = await client.transact(builder, payer)
    result: dict[str, object] = {"id": f"0x{receipt.bundle_id.hex()}", "height": receipt.height}
    if receipt.status is Status.COMMIT:
        return result | {"status": "committed"}
    reported = await client.get_receipt(receipt.bundle_id)
    failures = [f"expected {failure.expected}, got {failure.actual}" for failure in reported.failures]
    return result | {"status": "aborted", "reason": receipt.reason, "failures": failures}
