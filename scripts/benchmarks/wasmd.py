"""Start validators of wasmd, a stock chain of the Cosmos SDK, and sign bank transfers for them."""

import json
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import tomlkit

from examples.clients.cosmos.demo import CHAIN_ID, DENOMINATION, get_address, sign_payment
from scripts.benchmarks.comet_networks import VALIDATORS, CometNetwork, run_program, start_nodes
from sequencer.testing.devnet.ports import HOST
from sequencer.testing.devnet.temporary import temporary_directory

_SETTINGS = {"minimum-gas-prices": f"0{DENOMINATION}", "pruning": "nothing", "iavl-disable-fastnode": True}
_BALANCE = 10**12
_STAKE = 10**9
_FEE = 10
_KEYRING = ("--keyring-backend", "test")


def sign_transfers(caller: int, count: int) -> list[bytes]:
    """Return a caller's first transfers to herself. She needs her own account, because an account has one sequence."""
    name = str(caller)
    return [
        sign_payment(name, name, 1, sequence=sequence, memo="", fee=_FEE, account_number=caller)
        for sequence in range(count)
    ]


@contextmanager
def start_network(callers: int) -> Iterator[CometNetwork]:
    """Start a network that funds so many callers, or raise `LocalError`. wasmd must be on PATH."""
    with temporary_directory() as directory:
        homes = [directory / f"node{index}" for index in range(VALIDATORS)]
        validators = [_create_home(home) for home in homes]
        genesis = json.loads((homes[0] / "config/genesis.json").read_text())
        _fund(genesis["app_state"], [*(get_address(str(caller)) for caller in range(callers)), *validators])
        genesis["app_state"]["genutil"]["gen_txs"] = [_sign_stake(home, genesis) for home in homes]
        for home in homes:
            (home / "config/genesis.json").write_text(json.dumps(genesis))
        # Its garbage is collected as rarely as that of the ledger.
        command = ["env", "GOGC=400", "wasmd", "start", "--log_level", "disabled"]
        with start_nodes(homes, lambda _: command) as network:
            yield network


def _create_home(home: Path) -> str:
    """Create a validator's home, and return the address of its operator."""
    run_program("wasmd", "init", home.name, "--chain-id", CHAIN_ID, "--home", home)
    path = home / "config/app.toml"
    config: Any = tomlkit.parse(path.read_text())
    config.update(_SETTINGS)
    config["grpc"]["enable"] = config["api"]["enable"] = False
    path.write_text(tomlkit.dumps(config))
    key = json.loads(run_program("wasmd", "keys", "add", "own", *_KEYRING, "--output", "json", "--home", home))
    return str(key["address"])


def _fund(state: dict[str, Any], addresses: Sequence[str]) -> None:
    for number, address in enumerate(addresses):
        account = {"@type": "/cosmos.auth.v1beta1.BaseAccount", "address": address, "account_number": str(number)}
        state["auth"]["accounts"].append(account)
        state["bank"]["balances"].append(
            {"address": address, "coins": [{"denom": DENOMINATION, "amount": str(_BALANCE)}]}
        )


def _sign_stake(home: Path, genesis: object) -> object:
    """Return the transaction with which a validator joins the genesis."""
    (home / "config/genesis.json").write_text(json.dumps(genesis))
    options = ("--chain-id", CHAIN_ID, *_KEYRING, "--ip", HOST, "--output-document", home / "gentx.json")
    run_program("wasmd", "genesis", "gentx", "own", f"{_STAKE}{DENOMINATION}", *options, "--home", home)
    return json.loads((home / "gentx.json").read_text())
