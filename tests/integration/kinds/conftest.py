"""A devnet with one validator and one Ethereum rollup of each kind."""

from collections.abc import Iterator

import pytest

from sequencer.sdk import Account
from sequencer.sdk.blocking import SyncClient
from sequencer.testing.rpc import call
from tests.integration.kinds.chains import KINDS, Chain, Json
from tests.support.devnet import start_devnet


@pytest.fixture(scope="module")
def ready(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Json]:
    """The devnet's ready file. Another embedded rollup, `peer`, receives cross-chain calls."""
    rollups = ",".join(f"{kind}:{options}" for kind, options in KINDS.items())
    arguments = ("--validators", "1", "--rollups", f"{rollups},peer:evm")
    with start_devnet(tmp_path_factory.mktemp("devnet"), *arguments) as devnet:
        yield devnet.ready


@pytest.fixture(scope="module")
def chains(ready: Json) -> list[Chain]:
    """The rollups in the order of `KINDS`."""
    url = ready["validators"][0]["rpc"]
    with SyncClient(url) as client:
        accounts = client.get_dev_accounts()
    return [
        Chain(kind, int(call(f"{url}/evm/{kind}", "eth_chainId"), 16), url, Account(account.seed))
        for kind, account in zip(KINDS, accounts, strict=False)
    ]
