"""The `keys` commands, which manage named account keys without contacting a node."""

from __future__ import annotations

import re
import secrets
import sys
from pathlib import Path
from typing import Annotated

from typer import Argument, Option, Typer

from sequencer.api.keys import MAX_PASSPHRASE_BYTES, read_passphrase
from sequencer.cli import keyring
from sequencer.cli.common import CommandError, JsonFlag, PassphraseFile
from sequencer.cli.output import print_diagnostic, print_json, print_result

KeyName = Annotated[str, Argument(metavar="NAME", help="Name to use with --from and --to.")]

app = Typer(help=f"Manage account keys.\n\nKeys are stored in ~/.sequencer/keys, or in ${keyring.KEYRING_VARIABLE}.")


@app.command()
def new(name: KeyName, passphrase_file: PassphraseFile = None, as_json: JsonFlag = False) -> None:
    """Generate a key. A passphrase encrypts it."""
    _store(name, secrets.token_bytes(32), read_passphrase(passphrase_file), as_json)


@app.command("import")
def import_key(
    name: KeyName,
    file: Annotated[Path | None, Argument(metavar="[FILE]", help="A PKCS#8 PEM file.")] = None,
    passphrase_file: PassphraseFile = None,
    as_json: JsonFlag = False,
) -> None:
    """Import a key file, or a private key in hex from standard input."""
    passphrase = read_passphrase(passphrase_file)
    _store(name, _read_hex_seed() if file is None else keyring.unlock(file, passphrase), passphrase, as_json)


@app.command("list")
def list_keys(passphrase_file: PassphraseFile = None, as_json: JsonFlag = False) -> None:
    """List the names and addresses of all keys."""
    passphrase = read_passphrase(passphrase_file)
    keys = [_describe(name, passphrase) for name in keyring.list_names()]
    if as_json:
        print_json({"keys": keys})
    elif keys:
        print_result({key["name"]: key["address"] for key in keys})
    else:
        print_diagnostic(f"{keyring.get_directory()} has no keys; create one with `sequencer keys new NAME`")


@app.command()
def show(
    name: Annotated[str, Argument(metavar="KEY", help="Key name or key file.")],
    address: Annotated[bool, Option("--address", "-a", help="Print only the address.")] = False,
    passphrase_file: PassphraseFile = None,
    as_json: JsonFlag = False,
) -> None:
    """Show a key's address and file."""
    key = _describe(name, read_passphrase(passphrase_file))
    if address and not as_json:
        print(key["address"])
    else:
        print_result(key, as_json)


def _describe(name: str, passphrase: bytes | None) -> dict[str, str]:
    path = keyring.find_key_file(name)
    if path is None:
        raise CommandError(f"{name!r} is neither a key file nor in `sequencer keys list`", "unknown_key")
    return {"name": name, "address": "0x" + keyring.resolve_address(name, passphrase).hex(), "file": str(path)}


def _store(name: str, seed: bytes, passphrase: bytes | None, as_json: bool) -> None:
    if passphrase is None and sys.stdin.isatty():
        passphrase = keyring.prompt_secret("New passphrase (empty for none): ") or None
        if passphrase and (len(passphrase) > MAX_PASSPHRASE_BYTES or passphrase != keyring.prompt_secret("Repeat: ")):
            raise CommandError(f"enter the same passphrase of at most {MAX_PASSPHRASE_BYTES} bytes twice")
    keyring.add_key(name, seed, passphrase)
    print_result({**_describe(name, passphrase), "encrypted": passphrase is not None}, as_json)


def _read_hex_seed() -> bytes:
    text = keyring.prompt_secret("Private key: ") if sys.stdin.isatty() else sys.stdin.buffer.read(256)
    match = re.fullmatch(rb"(?:0x)?([0-9a-fA-F]{64})", text.strip())
    if match is None:
        raise CommandError("standard input: expected a private key of 64 hex digits; or pass FILE", "invalid_key")
    return bytes.fromhex(match[1].decode())
