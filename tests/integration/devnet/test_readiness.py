"""What a devnet promises when it says that it is ready."""

import os
import shutil
from pathlib import Path

import pytest
import trio

from sequencer.sdk import Account
from sequencer.sdk.evm import Call, EvmClient, SyncEvmClient, derive_key
from sequencer.testing import Devnet
from tests.support.geth import needs_geth
from tests.support.tools import needs_engine

pytestmark = pytest.mark.release

PAYEE = b"\x77" * 20
GETH_DELAY_SECONDS = 10
"""The delay is much longer than the other nodes need to start."""


async def pay_on_both_chains(url: str) -> bool:
    async with EvmClient(url) as evm:
        payer = Account((await evm.client.get_dev_accounts())[0].seed)
        calls = [Call(name, PAYEE, key=derive_key(0), value=7, gas=51_000) for name in ("inner", "outer")]
        return (await evm.send_bundle(calls, payer=payer)).is_committed


@needs_engine
@needs_geth
def test_first_bundle_commits_although_geth_starts_slowly(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    slow_geth = tmp_path / "geth"
    delay = f'case "$*" in *" init "*) sleep {GETH_DELAY_SECONDS};; esac'
    slow_geth.write_text(f'#!/bin/sh\n{delay}\nexec "{shutil.which("geth")}" "$@"\n')
    slow_geth.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}{os.pathsep}{os.environ['PATH']}")
    with Devnet(validators=1, rollups="inner:evm,outer:geth:executors=1") as devnet:
        assert devnet.call("outer-0", "seq_status")["problems"] == {}
        assert trio.run(pay_on_both_chains, devnet.ready["rpc"])
        with SyncEvmClient(devnet.list_urls()) as client:
            assert [client.get_balance(rollup, PAYEE) for rollup in ("inner", "outer")] == [7, 7]
