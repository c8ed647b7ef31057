"""The `evm bundle` command, and the parts of `balance` and `faucet` that concern Ethereum addresses."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING, Annotated, TypeVar

import typer
from typer import Argument, Option

from sequencer.cli.common import (
    CommandError,
    EncryptFlag,
    ExitCode,
    JsonFlag,
    PassphraseFile,
    RpcUrl,
    reject_options,
    resolve_url,
)
from sequencer.cli.light import Trust, TrustedGenesis, make_client
from sequencer.cli.output import print_json, print_result
from sequencer.protocol.errors import LocalError

if TYPE_CHECKING:
    from sequencer.sdk.client import Client
    from sequencer.sdk.evm import Call, EvmClient, Outcome

FAUCET_WEI = 100 * 10**18
_LEG_USAGE = "--leg ROLLUP TO [SIG [ARGS]...] [--value AMOUNT] [--nonce N]"
_T = TypeVar("_T")

app = typer.Typer(help="Send atomic bundles to EVM rollups.", rich_markup_mode=None)


# The parser cannot express an option with a variable number of values, so it passes the legs through as words.
@app.command(context_settings={"ignore_unknown_options": True})
def bundle(
    words: Annotated[list[str], Argument(metavar="LEGS...", help=f"For each transaction in order: {_LEG_USAGE}")],
    private_key: Annotated[
        str, Option(metavar="KEY", envvar="ETH_PRIVATE_KEY", help="Hex key that signs every leg.", show_envvar=True)
    ],
    simulate: Annotated[bool, Option("--simulate", help="Show the outcome without sending anything.")] = False,
    gas_limit: Annotated[
        int | None,
        Option(metavar="N", min=0, max=2**64 - 1, help="Give each leg this limit, and send even a bundle that fails."),
    ] = None,
    encrypt: EncryptFlag = False,
    payer: Annotated[
        str | None, Option(metavar="ACCOUNT", help="Key name, key file or devnet account that pays for --encrypt.")
    ] = None,
    passphrase_file: PassphraseFile = None,
    genesis_file: TrustedGenesis = None,
    trust: Trust = None,
    url: RpcUrl = None,
    as_json: JsonFlag = False,
) -> None:
    """Send Ethereum transactions that take effect together or not at all.

    ROLLUP is a name or a chain id. TO, SIG and ARGS are those of `cast send`, and SIG may be hex calldata. Without
    --gas-limit, a bundle whose simulation aborts is not sent. The exit code is 1 after an abort.

    --encrypt needs --payer and --gas-limit. With a remote node, it also needs --genesis or --trust. Give each rollup's
    first leg a --nonce to hide the sender from the node.

    \b
    Example:
      sequencer evm bundle --private-key $KEY \\
        --leg evm-a $TOKEN 'transfer(address,uint256)' $BOB 5 \\
        --leg evm-b $BOB --value 1ether
    """
    from sequencer.api.keys import read_passphrase
    from sequencer.cli.wallet import open_wallet
    from sequencer.sdk.evm import RevertedError

    if not encrypt:
        reject_options("requires --encrypt", payer=payer)
    elif simulate or gas_limit is None:
        raise CommandError("--encrypt needs --gas-limit and excludes --simulate, because a simulation reveals the legs")
    elif payer is None:
        raise CommandError("--encrypt needs --payer, the sequencer account that pays for the encrypted bundle")
    calls = parse_legs(words, parse_key("--private-key", private_key), gas_limit)

    async def send(client: EvmClient) -> tuple[Outcome, list[str]]:
        names = [client.get_rollup(call.rollup).name for call in calls]
        try:
            if payer is not None:
                wallet = await open_wallet(client.client, [payer], read_passphrase(passphrase_file))
                if payer not in wallet.accounts:
                    raise CommandError("--payer: must sign, so pass a key name or key file", "unknown_key")
                return await client.send_bundle(calls, encrypt=True, payer=wallet.accounts[payer]), names
            return await (client.simulate if simulate else client.send_bundle)(calls), names
        except RevertedError as error:
            if error.outcome is None:
                raise
            return error.outcome, names

    outcome, names = _run_with_client(url, send, make_client(url, genesis_file, trust))
    _print_outcome(outcome, names, as_json)
    if not outcome.is_committed:
        raise typer.Exit(ExitCode.CHECK_FAILED)


def parse_key(option: str, text: str) -> bytes:
    """Return the secp256k1 private key in an option's value, or raise `CommandError`."""
    from sequencer.protocol.ethereum.transaction import get_address

    try:
        if re.fullmatch(r"(0x)?[0-9a-fA-F]{64}", text) and get_address(key := bytes.fromhex(text[-64:])):
            return key
    except ValueError:
        pass
    raise CommandError(f"{option}: expected a secp256k1 key of 64 hex digits")


def parse_legs(words: Sequence[str], key: bytes, gas: int | None) -> list[Call]:
    """Turn the words of all `--leg` options into calls, or raise `CommandError`."""
    words = [
        part for word in words for part in (word.split("=", 1) if re.match("--(leg|value|nonce)=", word) else [word])
    ]
    starts = [index for index, word in enumerate(words) if word == "--leg"]
    if starts[:1] != [0]:
        raise CommandError(f"unexpected {words[0]!r}; expected {_LEG_USAGE}")
    calls = []
    for number, (start, end) in enumerate(zip(starts, [*starts[1:], len(words)], strict=True)):
        try:
            calls.append(_parse_leg(words[start + 1 : end], key, gas))
        except LocalError as error:
            raise CommandError(f"leg {number}: {error}") from None
    return calls


def _parse_leg(words: list[str], key: bytes, gas: int | None) -> Call:
    from sequencer.sdk.abi import encode_call, parse_argument, parse_signature
    from sequencer.sdk.evm import Call

    options: dict[str, int] = {}
    for name, kind in (("value", "uint256"), ("nonce", "uint64")):
        if f"--{name}" in words[:-1]:
            index = words.index(f"--{name}")
            options[name], words = parse_argument(kind, words[index + 1]), words[:index] + words[index + 2 :]
    if len(words) < 2 or any(word.startswith("--") for word in words):
        raise LocalError(f"expected {_LEG_USAGE}, got {' '.join(words)!r}")
    rollup, to, signature, *texts = words if len(words) > 2 else [*words, "0x"]
    if signature.startswith("0x") and not texts:
        data = parse_argument("bytes", signature)
    else:
        kinds = parse_signature(signature).inputs
        if len(kinds) != len(texts):
            raise LocalError(f"{signature}: expected {len(kinds)} arguments, got {len(texts)}")
        data = encode_call(signature, *map(parse_argument, kinds, texts))
    chain = int(rollup) if re.fullmatch("[0-9]{1,20}", rollup) else rollup
    value, nonce = options.get("value", 0), options.get("nonce")
    return Call(chain, parse_argument("address", to), data, key=key, value=value, gas=gas, nonce=nonce)


def _print_outcome(outcome: Outcome, rollups: Sequence[str], as_json: bool) -> None:
    item, status = outcome.item, "committed" if outcome.is_committed else "aborted"
    bundle_hash = item and "0x" + item.id.hex()
    hashes = ["0x" + each.hex() for each in item.hashes] if item else [None] * len(rollups)
    legs = [
        {
            "rollup": rollup,
            "hash": each,
            "gas_used": leg.gas_used,
            "error": leg.error,
            "output": "0x" + leg.output.hex(),
        }
        for rollup, each, leg in zip(rollups, hashes, outcome.legs, strict=False)
    ]
    encryption = {}
    if outcome.encrypted is not None:
        encryption = {"encrypted_id": "0x" + outcome.encrypted.signed.id.hex(), "fee": str(outcome.encrypted.fee)}
    if as_json:
        result = {"status": status, "simulated": item is None, "id": bundle_hash, "height": outcome.height}
        print_json({**result, **encryption, "reason": outcome.reason, "revert": outcome.error, "legs": legs})
        return
    fields: dict[str, object] = {
        "status": f"{status} at height {outcome.height}" if item else f"{status} in a simulation; nothing was sent"
    }
    fields |= {name: text for name, text in (("reason", outcome.reason), ("bundle", bundle_hash)) if text} | encryption
    for index, leg in enumerate(legs):
        result_text = leg["error"] or ("succeeded" if outcome.is_committed else "no effect")
        fields[f"leg {index}"] = "  ".join(
            str(part) for part in (leg["rollup"], leg["hash"], f"{leg['gas_used']} gas", result_text) if part
        )
    print_result(fields)


def fetch_ether_balances(url: str | None, address: bytes) -> dict[str, str]:
    """Return an address's balances under the keys `ROLLUP/wei`."""

    async def fetch(client: EvmClient) -> dict[str, str]:
        return {f"{name}/wei": str(await client.get_balance(name, address)) for name in _list_rollups(client)}

    return _run_with_client(url, fetch)


def request_ether(url: str | None, address: bytes) -> dict[str, str]:
    """Pay an address from anvil's last account on every EVM rollup, and return the amounts by `ROLLUP/wei`."""
    from sequencer.sdk.evm import Call
    from sequencer.sdk.faucet import send_from_shared_key
    from sequencer.testing.devnet.genesis.evm_genesis import FAUCET_INDEX, derive_key

    async def pay(client: EvmClient) -> dict[str, str]:
        calls = [Call(name, address, key=derive_key(FAUCET_INDEX), value=FAUCET_WEI) for name in _list_rollups(client)]
        for call in calls:
            if await client.get_balance(call.rollup, call.sender) <= FAUCET_WEI:
                problem = f"the faucet 0x{call.sender.hex()} has no ether on {call.rollup}"
                raise CommandError(f"{problem}; only a devnet funds it, so pay from another account", "faucet")
            await send_from_shared_key(client, call)
        return {f"{call.rollup}/wei": str(call.value) for call in calls}

    return _run_with_client(url, pay)


def _list_rollups(client: EvmClient) -> list[str]:
    if not client.rollups:
        raise CommandError("this network has no embedded EVM rollup, so an address must have 64 hex digits")
    return [rollup.name for rollup in client.rollups]


def _run_with_client(
    url: str | None, action: Callable[[EvmClient], Awaitable[_T]], trusted: Client | None = None
) -> _T:
    import trio

    from sequencer.sdk.evm import EvmClient

    async def run() -> _T:
        async with EvmClient(trusted or resolve_url(url)) as client:
            return await action(client)

    return trio.run(run)
