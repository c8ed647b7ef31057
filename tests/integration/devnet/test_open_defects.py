"""The open defects of docs/guarantees.md, as fault scripts that use only the public interface.

Each test is expected to fail with the checker's violation. Once its defect is fixed, remove the marker and the entry.
"""

from __future__ import annotations

import json
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from urllib.request import Request, urlopen

import pytest

from sequencer.testing import Checker, Devnet, ViolationError
from tests.support.tools import needs_engine

pytestmark = pytest.mark.release

WALLETS = 80
WALLET_POLL_SECONDS = 4


class KnownViolationError(Exception):
    """The checker has reported the violation that an open defect causes."""


OPEN_DEFECT = pytest.mark.xfail(raises=KnownViolationError, reason="see the open defects in docs/guarantees.md")


@contextmanager
def name_defect(symptom: str) -> Iterator[None]:
    """Tell the expected violation from any other, which must fail the test."""
    try:
        yield
    except ViolationError as error:
        if symptom not in str(error).splitlines()[0]:
            raise
        raise KnownViolationError(symptom) from error


def poll_balance(url: str, wallet: int, stopped: threading.Event) -> None:
    """Ask for a balance regularly, as a wallet with an IP address of its own behind a proxy."""
    call = {"jsonrpc": "2.0", "id": 1, "method": "eth_getBalance", "params": [f"0x{wallet + 1:040x}", "latest"]}
    headers = {"content-type": "application/json", "x-forwarded-for": f"198.51.100.{wallet + 1}"}
    request = Request(url, json.dumps(call).encode(), headers)
    delay = WALLET_POLL_SECONDS * wallet / WALLETS
    while not stopped.wait(delay):
        started = time.monotonic()
        with suppress(OSError), urlopen(request, timeout=15) as response:
            response.read()
        delay = max(0, started + WALLET_POLL_SECONDS - time.monotonic())


@contextmanager
def run_wallets(url: str) -> Iterator[None]:
    stopped = threading.Event()
    threads = [threading.Thread(target=poll_balance, args=(url, wallet, stopped)) for wallet in range(WALLETS)]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        stopped.set()
        for thread in threads:
            thread.join()


def let_faults_last(checker: Checker, seconds: float) -> None:
    """Let the faults last for some virtual seconds, unless the checker finds a violation."""
    end = time.monotonic() + seconds
    checker.wait(lambda: time.monotonic() > end)


@needs_engine
@pytest.mark.parametrize("fault", ["kill", pytest.param("pause", marks=OPEN_DEFECT)])
def test_wallets_of_a_rollup_without_an_executor_do_not_close_the_rpc_of_other_rollups(fault: str) -> None:
    options = ["--set", 'rpc.trusted_proxies=["127.0.0.1"]']
    devnet = Devnet(validators=1, rollups="inner:evm,right:evm:executors=1", options=options, time="virtual", seed=1)
    with (
        name_defect("reads in a row were refused"),
        devnet,
        Checker(devnet, rate=2) as checker,
        run_wallets(f"{devnet.get_url('val0')}/evm/right"),
    ):
        getattr(devnet, fault)("right-0")
        let_faults_last(checker, seconds=20)
