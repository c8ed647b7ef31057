"""Run geth as a development Ethereum chain. Unlike anvil, it can follow the rules of Amsterdam."""

import json
import re
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import count
from pathlib import Path
from threading import Event

from sequencer.api.encoding import to_hex
from sequencer.api.mnemonic import derive_key
from sequencer.protocol.ethereum.transaction import Transaction, get_address, sign_transaction
from sequencer.testing import wait_until
from tests.support.upstream import ask

AMSTERDAM_BLOCKS = {"osaka": None, "amsterdam": 0}
"""The value of `amsterdam_block` for a chain that has the rules of one fork throughout."""
FUNDED_KEYS = [derive_key(index) for index in range(4)]
GENESIS_TIME = 4_000_000_000
"""This lies in the future, so geth makes each block exactly one second later than its parent."""
GAS_LIMIT = 60_000_000
BLOCK_SECONDS = 0.1

_MINER_KEY = derive_key(99)
_LISTENING = re.compile(r"HTTP server started +endpoint=(\S+) auth=false")


@contextmanager
def run_geth_l1(directory: Path, amsterdam_block: int | None) -> Iterator[str]:
    """Yield the URL of a chain that mines each transaction at once, and finalizes every 32nd block.

    It has the rules of Osaka before `amsterdam_block`, or for ever if that is None.
    """
    genesis = json.loads(subprocess.run(["geth", "--dev", "dumpgenesis"], capture_output=True, check=True).stdout)
    genesis["config"].pop("bogotaTime", None)
    genesis["config"]["amsterdamTime"] = None if amsterdam_block is None else GENESIS_TIME + amsterdam_block
    genesis |= {"gasLimit": hex(GAS_LIMIT), "timestamp": hex(GENESIS_TIME)}
    genesis["alloc"] |= {get_address(key).hex(): {"balance": hex(10**24)} for key in (*FUNDED_KEYS, _MINER_KEY)}
    directory.mkdir(exist_ok=True)
    (genesis_file := directory / "genesis.json").write_text(json.dumps(genesis))
    command = ["geth", "--datadir", str(directory), "--cache", "16"]
    subprocess.run([*command, "init", str(genesis_file)], capture_output=True, check=True)
    command += ["--dev", "--dev.gaslimit", str(GAS_LIMIT), "--ipcdisable", "--nodiscover", "--maxpeers", "0"]
    command += ["--http", "--http.addr", "127.0.0.1", "--http.port", "0"]
    log = directory / "log"
    with log.open("wb") as file, subprocess.Popen(command, stdout=file, stderr=file) as process:
        try:
            wait_until(lambda: process.poll() is not None or bool(_LISTENING.search(log.read_text())), 120, "geth")
            found = _LISTENING.search(log.read_text())
            assert found, log.read_text()
            yield f"http://{found[1]}"
        finally:
            process.kill()


@contextmanager
def keep_mining(url: str) -> Iterator[None]:
    """Have such a chain mine several blocks per second, so that they become final and its time passes quickly."""
    chain_id = int(ask(url, "eth_chainId"), 16)
    address = get_address(_MINER_KEY)
    stopped = Event()

    def mine() -> None:
        for nonce in count():
            unsigned = Transaction(
                chain_id=chain_id,
                nonce=nonce,
                gas=21_000,
                to=address,
                max_fee_per_gas=10**11,
                max_priority_fee_per_gas=10**9,
            )
            ask(url, "eth_sendRawTransaction", to_hex(sign_transaction(unsigned, _MINER_KEY).raw))
            if stopped.wait(BLOCK_SECONDS):
                return

    with ThreadPoolExecutor(1) as pool:
        mining = pool.submit(mine)
        try:
            yield
        finally:
            stopped.set()
        mining.result()
