"""The whole bridge, and a fork, on a real geth with the rules of Osaka or of Amsterdam."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
import trio

from sequencer.api.encoding import to_hex
from sequencer.protocol.ethereum.transaction import get_address
from sequencer.testing import Devnet, wait_until
from sequencer.testing.devnet.forks import ForkOptions, pin_forks
from tests.support.cli import JsonCli
from tests.support.geth import needs_geth
from tests.support.geth_l1 import AMSTERDAM_BLOCKS, FUNDED_KEYS, keep_mining, run_geth_l1
from tests.support.tools import needs_engine
from tests.support.upstream import TRADER, ask, wait_for_receipt

pytestmark = [pytest.mark.release, needs_geth, needs_engine, pytest.mark.timeout(600)]

RELAYER_KEY, USER_KEY = FUNDED_KEYS[:2]
PAYEE = "0x" + "7a" * 20
"""An account that does not exist on the L1, so that paying it costs the most gas."""
PAYMENT = {"rollup": "alpha", "signer": "alice", "operations": [{"name": "transfer", "arguments": ["gold", "bob", 7]}]}
WAIT = ("--wait", 120)
ETHER = 10**18


@pytest.fixture(params=AMSTERDAM_BLOCKS)
def fork(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture
def l1(fork: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    for variable in ("XDG_RUNTIME_DIR", "XDG_STATE_HOME"):
        monkeypatch.setenv(variable, str(tmp_path))
    with run_geth_l1(tmp_path / "l1", AMSTERDAM_BLOCKS[fork]) as url, keep_mining(url):
        yield url


def read_balance(url: str, address: str) -> int:
    return int(ask(url, "eth_getBalance", address, "latest"), 16)


def test_deposit_forced_item_withdrawal_freeze_exit_and_refund(
    l1: str, tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    cli = JsonCli(capsys)
    monkeypatch.setenv("ETH_PRIVATE_KEY", USER_KEY.hex())
    (payment := tmp_path / "payment.json").write_text(json.dumps({"payer": "alice", "legs": [PAYMENT]}))
    options = ["--l1", l1, "--l1-key", RELAYER_KEY.hex(), "--epoch-seconds", "2", "--freeze-delay", "200"]
    options += ["--accounts", "2"]
    with Devnet(1, "alpha,evm-a:evm,own:evm:executors=1", full_nodes=1, options=options, strict=False) as devnet:
        executor = devnet.get_url("own-0")
        assert (
            cli("bridge", "deposit", "own", "2ether", "--to", PAYEE, "--rpc", executor, *WAIT)["status"] == "committed"
        )
        assert read_balance(f"{executor}/evm/own", PAYEE) == 2 * ETHER
        assert cli("bridge", "force", payment, *WAIT)["status"] == "committed"

        assert cli("bridge", "deposit", "evm-a", "3ether", "--to", PAYEE, *WAIT)["status"] == "committed"
        assert cli("bridge", "withdraw", "own", "5gwei", "--to", PAYEE, "--rpc", executor, *WAIT)["status"] == "paid"
        assert read_balance(l1, PAYEE) == 5 * 10**9

        devnet.kill("val0")
        assert cli("bridge", "deposit", "evm-a", "4ether", "--wait", 0)["status"] == "pending"
        wait_until(lambda: cli("bridge", "status")["freezable_in_seconds"] == 0, 300, "the freeze delay")
        assert cli("bridge", "freeze")["status"] == "frozen"
        full_node = ("--rpc", devnet.get_url("full0"))
        assert cli("bridge", "exit", "--to", PAYEE, *full_node)["ether"] == "3"
        assert read_balance(l1, PAYEE) == 3 * ETHER + 5 * 10**9

        # The user also gets the little that is left of the devnet's deposits and of the allowance for gas.
        user = to_hex(get_address(USER_KEY))
        before = read_balance(l1, user)
        paid = float(cli("bridge", "exit", "--to", user, "--private-key", FUNDED_KEYS[2].hex(), *full_node)["ether"])
        assert 4 <= paid < 4.01
        assert (read_balance(l1, user) - before) / ETHER == pytest.approx(paid, abs=1e-10)


def test_fork_runs_under_osaka_and_says_so_if_its_upstream_does_not(l1: str, fork: str) -> None:
    warnings = trio.run(pin_forks, ForkOptions({"a": l1}, {}), ())["a"].warnings
    assert ["Amsterdam" in warning for warning in warnings] == [True] * (fork == "amsterdam")
    with Devnet(1, "a:evm", options=["--fork", f"a={l1}"], profile="development") as devnet:
        url = devnet.ready["rollups"][0]["eth_rpc"]
        receipt = wait_for_receipt(url, ask(url, "eth_sendTransaction", {"from": TRADER, "to": PAYEE, "value": "0x1"}))
    assert (receipt["gasUsed"], receipt["logs"]) == (hex(21_000), [])
