"""Run CometBFT's unmodified key-value application on a data rollup.

The example starts its own devnet. Alice publishes entries such as `colour=blue`, each bundle together with a payment on
another rollup. One copy of the application is killed and resumes, and a second one starts from nothing. Both must end
with the same state, which has only valid entries whose payments have committed.

Run: `sequencer example kvstore`, or `python -m examples.kvstore`. It needs CometBFT's `abci-cli` on PATH.
"""

from __future__ import annotations

import json
import shutil
import socket
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from examples.abci import Application
from examples.session import describe_outcome
from sequencer.sdk import Account, BundleBuilder, LocalError, Status, SyncClient, VerifiedReceipt, operation
from sequencer.testing import Devnet, wait_until

COMETBFT_VERSION = "0.38.21"
INSTALL_COMMAND = f"go install github.com/cometbft/cometbft/abci/cmd/abci-cli@v{COMETBFT_VERSION}"
ROLLUP = "feed"
MAX_WAIT_SECONDS = 120.0


@contextmanager
def run_kvstore(home: Path) -> Iterator[Application]:
    """Run the application with its database in `home`, and kill it at the end."""
    address = home.with_suffix(".sock")
    address.unlink(missing_ok=True)
    command = ["abci-cli", "kvstore", "--persist", str(home), "--address", f"unix://{address}"]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process, socket.socket(socket.AF_UNIX) as connection:
        try:
            wait_until(lambda: connection.connect_ex(str(address)) == 0, MAX_WAIT_SECONDS, "abci-cli to listen")
            connection.settimeout(MAX_WAIT_SECONDS)
            with connection.makefile("rwb") as stream:
                yield Application(stream)
        finally:
            process.kill()


def run(client: SyncClient, directory: Path, log: Callable[[str], object]) -> dict[str, bool]:
    """Publish entries, execute them on two copies of the application, and return the result of each check."""
    genesis = client.fetch_genesis()
    accounts = {entry.name: Account(entry.seed) for entry in client.get_dev_accounts()}
    alice = accounts["alice"]

    def publish(name: str, entry: str, gold: int = 1) -> VerifiedReceipt:
        sender = accounts[name]
        builder = BundleBuilder(genesis).add_data(ROLLUP, sender, [entry.encode()])
        builder.add_leg("alpha", sender, [operation("transfer", "gold", accounts["carol"].address, gold)])
        receipt = client.transact(builder, sender)
        log(f"  {name} publishes {entry!r} and pays {gold:,} gold: {describe_outcome(receipt)}")
        return receipt

    log("The application executes an entry, and is then killed.")
    first_height = publish("alice", "colour=blue").decided_height
    with run_kvstore(directory / "first") as application:
        application.follow(client, ROLLUP, alice.address, first_height)

    log("\nMeanwhile, one entry is unpaid, one is invalid, one has another publisher, and one is in order.")
    unpaid = publish("alice", "unpaid=yes", gold=10**12)
    invalid = publish("alice", "junk")
    publish("bob", "stranger=yes")
    last_height = publish("alice", "shape=round").decided_height

    log("\nThe application resumes, and a second copy starts from nothing.")
    with run_kvstore(directory / "first") as resumed, run_kvstore(directory / "second") as fresh:
        resumed_height = resumed.get_height()
        states = []
        for application in (resumed, fresh):
            application.follow(client, ROLLUP, alice.address, last_height)
            keys = ("colour", "unpaid", "junk", "stranger", "shape")
            states.append({key: value.decode() for key in keys if (value := application.query(key.encode()))})
            log(f"  Height {application.get_height()}, hash 0x{application.get_hash().hex()}: {states[-1]}")
        log("\nThe application cannot veto a bundle, so Alice has paid for the invalid entry.")
        return {
            "resumed": resumed_height == first_height,
            "copies_agree": resumed.get_hash() == fresh.get_hash() and states[0] == states[1],
            "only_valid_entries": states[0] == {"colour": "blue", "shape": "round"},
            "unpaid_aborted": unpaid.status is Status.ABORT,
            "invalid_paid": invalid.status is Status.COMMIT,
        }


def main(is_json: bool = False) -> int:
    """Run the example and return its exit status."""
    if shutil.which("abci-cli") is None:
        raise LocalError(f"abci-cli is not on PATH; install it with `{INSTALL_COMMAND}`")
    log: Callable[[str], object] = (lambda line: None) if is_json else partial(print, flush=True)
    with (
        Devnet(1, f"alpha,{ROLLUP}:data") as devnet,
        devnet.client() as client,
        tempfile.TemporaryDirectory() as directory,
    ):
        checks = run(client, Path(directory), log)
    passed = all(checks.values())
    log(f"ABCI check: {'passed' if passed else 'FAILED'}.")
    if is_json:
        print(json.dumps({"passed": passed, "checks": checks}))
    return 0 if passed else 1


if __name__ == "__main__":
    sys.exit(main())
