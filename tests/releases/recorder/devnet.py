"""The sample `devnet`: a validator and an executor with a history on each kind of embedded rollup.

The network has completed one planned upgrade, and was stopped with a pending bundle and a waiting transaction. The
sample also has its user's bundle files, proofs, trust state and exports, and the home of a registered rollup's node.
"""

import shutil
from typing import Any

from tests.releases.answers import COMMAND
from tests.releases.program import NETWORK, Program
from tests.releases.recorder.recording import NEVER, PAYEE, Recording, make_leg
from tests.releases.samples import ETHEREUM_ADDRESS

ROLLUPS = "alpha,beta,gamma:transfer:executors=1,feed:data,large:key_value,evm-a:evm,evm-b:evm"
LARGE_ENTRIES = 2_100
"""With 1 KiB each, they exceed the 2 MiB above which a state moves to `state/`."""
HOUR_MS = 3_600_000
CHAIN = "val0/evm/evm-a"
BALANCE_OF = "0x70a08231" + PAYEE[2:].zfill(64)


def record_devnet(program: Program) -> dict[str, object]:
    """Leave the sample in the program's directory, and return its facts."""
    shutil.copytree(program.tree / "docs/examples/bundles", program.directory / "bundles", ignore=_list_programs)
    entries = {f"kv/{number}": "0x" + f"{number:04x}" * 512 for number in range(LARGE_ENTRIES)}
    options = ["--seed", 1, "--validators", 1, "--rollups", ROLLUPS, "--epoch-seconds", 10]
    options += ["--param", "snapshot_interval_heights=50"]
    options += ["--genesis-state", f"large={program.write_json('large.json', entries)}"]
    with program.start_devnet(*options) as network:
        history = _History(Recording(program, network))
        history.register_rollup()
        network.wait_for_epoch(2)
        history.send_first_bundles()
        history.save_proofs_of_each_kind()
        history.upgrade()
        history.send_later_bundles()
        history.save_answers()
        facts = history.leave_unfinished_work()
    (program.directory / "large.json").unlink()
    (program.directory / "exports").mkdir()
    for node in ("val0", "gamma-0"):
        program.run("node", "export", "--home", f"{NETWORK}/{node}", "--output", f"exports/{node}.export")
    return facts


def _list_programs(_directory: str, names: list[str]) -> list[str]:
    return [name for name in names if not name.endswith(".json")]


class _History:
    """The steps of the devnet's user, in the order of the methods."""

    def __init__(self, recording: Recording) -> None:
        self._recording = recording
        self._program = recording.program
        self._network = recording.network
        accounts = self._network.call("val0", "dev_accounts")
        self._addresses = {account["name"]: account["address"] for account in accounts}
        self._first_genesis = recording.copy_genesis("first-genesis.bin")
        self._bundles: dict[str, str] = {}
        self._transactions: list[str] = []
        self._token = ""
        self._last_epoch = 0

    def register_rollup(self) -> None:
        """Register a rollup, and create a home for it, which has `rollup.bin`."""
        self._program.run("rollup", "register", "late", "--vm=transfer", "--executors=1", "--key=faucet")
        self._network.wait_for_epoch(self._network.get_status()["epoch"] + 1)
        self._program.run("init", "--home=late-node", "--full-node", "--executes=late", "--from", self._network.url)

    def send_first_bundles(self) -> None:
        order = {"rollup": "feed", "signer": "alice", "entries": [{"text": "order 17"}, "0x00ff"]}
        legs = [order, make_leg("alpha", "alice", "transfer", "gold", "bob", 7)]
        self._program.write_json("bundles/data.json", {"payer": "alice", "legs": legs})
        for name in ("bundle", "outputs", "data", "swap"):
            self._bundles[name] = self._program.run("bundle", "send", f"bundles/{name}.json")["id"]
        # The first swap has set the key that this one requires to be absent.
        self._bundles["aborted"] = self._program.run("bundle", "send", "bundles/swap.json", codes=[1])["id"]
        self._bundles["encrypted"] = self._program.run("bundle", "send", "bundles/bundle.json", "--encrypt")["id"]
        creation = ["--create", "Token", "Sample", "SMP", ETHEREUM_ADDRESS, 1_000]
        deployment = self._send_ethereum("deployment", "--leg", "evm-a", *creation)
        self._token = deployment["contractAddress"]
        self._pay_tokens("tokens")

    def save_proofs_of_each_kind(self) -> None:
        swap = self._bundles["swap"]
        alice = self._addresses["alice"]
        data_height = self._network.get_receipt(self._bundles["data"])["height"]
        self._network.wait_for_epoch(self._network.get_status()["epoch"] + 1)
        requests: dict[str, dict[str, object]] = {
            "commit": {"kind": "outcome", "id": swap},
            "abort": {"kind": "outcome", "id": self._bundles["aborted"]},
            "inclusion": {"kind": "inclusion", "id": swap},
            "list": {"kind": "list", "rollup": "feed", "height": data_height},
            "absence": {"kind": "list", "rollup": "beta", "height": data_height},
            "state": {"kind": "state", "rollup": "large", "key": "kv/7"},
            "missing-key": {"kind": "state", "rollup": "large", "key": "kv/missing"},
            "sequence": {"kind": "sequence", "address": alice, "nonce_key": 0},
            "fee-balance": {"kind": "fee_balance", "address": alice},
            "effects": {"kind": "effects", "id": self._transactions[-1]},
            "verdict": {"kind": "verdict", "rollup": "gamma", "id": swap},
            "solvency": {"kind": "solvency", "address": alice, "asset": "gold"},
        }
        for name, request in requests.items():
            self._recording.save_proof(name, self._first_genesis, **request)

    def upgrade(self) -> None:
        """Lengthen the epochs, so that a test does not outlast the claims. The executor learns of it from its peer."""
        self._last_epoch = self._network.get_status()["epoch"] + 2
        plan = ["--last-epoch", self._last_epoch, "--param", f"epoch_ms={HOUR_MS}", "--output", "upgrade.toml"]
        self._program.run("node", "plan-upgrade", "--genesis", self._first_genesis, *plan)
        self._program.run("node", "upgrade", "--home", f"{NETWORK}/val0", "--plan", "upgrade.toml")
        self._network.wait_for_epoch(self._last_epoch + 1)
        self._network.process.wait_for(
            lambda: self._network.call("gamma-0", "seq_status")["epoch"] > self._last_epoch, "the executor upgraded"
        )

    def send_later_bundles(self) -> None:
        legs = [make_leg("large", "bob", "set", "kv/7", 7), make_leg("gamma", "bob", "set", "kv/upgraded", 1)]
        self._bundles["later"] = self._recording.send({"payer": "bob", "legs": legs})
        self._bundles["published"] = self._program.run("bundle", "publish", "feed", "hello", "world")["id"]
        self._pay_tokens("later tokens")
        genesis = self._recording.copy_genesis("second-genesis.bin")
        self._recording.save_proof("after-upgrade", genesis, kind="outcome", id=self._bundles["later"])
        self._program.run("proof", "sync", "--genesis", self._first_genesis)
        # The next snapshot then has both the new genesis and the changed large state.
        self._network.wait_for_height(self._network.get_status()["height"] + 50)

    def save_answers(self) -> None:
        ask = self._recording.ask
        for bundle_id in self._bundles.values():
            self._recording.ask_about_bundle(bundle_id)
        heights = {name: self._network.get_receipt(bundle_id)["height"] for name, bundle_id in self._bundles.items()}
        alice = self._addresses["alice"]
        for name in ("swap", "later"):
            self._recording.ask_about_bundle(self._bundles[name], "gamma-0")
            ask(COMMAND, "bundle trace", self._bundles[name])
            ask("val0", "seq_getProof", kind="inclusion", id=self._bundles[name])
            ask("val0", "seq_getProof", kind="verdict", rollup="gamma", id=self._bundles[name])
        for height in (1, heights["outputs"], heights["published"]):
            ask("val0", "seq_getState", rollup="alpha", key=f"balance/gold/{alice[2:]}", height=height)
            ask("val0", "seq_getState", rollup="large", key="kv/7", height=height)
        ask("val0", "seq_getProof", kind="list", rollup="feed", height=heights["data"])
        ask("val0", "seq_getProof", kind="solvency", address=alice, asset="gold", epoch=self._last_epoch)
        ask("val0", "seq_getSolvency", epoch=self._last_epoch)
        ask("val0", "seq_getEpochChanges", **{"from": 0, "limit": self._last_epoch + 1})
        ask("val0", "seq_findIds", prefix=self._bundles["swap"][:12])
        ask("val0", "seq_networkId")
        ask("val0", "dev_accounts")
        stream = ["--from", 1, "--until", heights["published"], "--genesis", self._first_genesis]
        ask(COMMAND, "bundle follow", "feed", *stream)
        self._save_ethereum_answers()
        self._recording.write_answers()

    def leave_unfinished_work(self) -> dict[str, object]:
        """Leave a transaction behind a gap in its sequence, and a bundle whose executor is dead. Return the facts."""
        payment = [make_leg("beta", "carol", "transfer", "gold", "bob", 3)]
        waiting = {"payer": "carol", "sequence": 1, "valid_until": NEVER, "legs": payment}
        waiting_id = self._recording.send(waiting, "--no-wait")
        gap = self._program.write_json("gap.json", {"payer": "carol", "sequence": 0, "legs": payment})
        self._program.run("fault", "kill", "gamma-0")
        legs = [make_leg("large", "dave", "set", "kv/pending", 1), make_leg("gamma", "dave", "set", "kv/pending", 1)]
        pending_id = self._recording.send({"payer": "dave", "legs": legs}, "--no-wait")
        process = self._network.process
        height = process.wait_for(lambda: self._network.get_receipt(pending_id)["height"], "the bundle was ordered")
        self._network.wait_for_height(height)
        assert self._network.get_receipt(pending_id)["status"] == "pending"
        return {
            "bundles": self._bundles,
            "bundle_files": {"bundle": "committed", "outputs": "committed", "data": "committed", "swap": "aborted"},
            "pending": {"id": pending_id, "height": height, "key": "kv/pending"},
            "waiting": {"id": waiting_id, "gap": gap},
            "proofs": self._recording.proofs,
        }

    def _pay_tokens(self, name: str) -> None:
        transfer = ["--leg", "evm-a", self._token, "transfer(address,uint256)", PAYEE, 5]
        self._send_ethereum(name, *transfer, "--leg", "evm-b", PAYEE, "--value", 9)

    def _send_ethereum(self, name: str, *legs: object) -> Any:
        """Send a bundle whose first leg is on `CHAIN`, and return that leg's receipt."""
        self._bundles[name] = self._program.run("bundle", "send", *legs)["id"]
        trace = self._network.call("val0", "seq_getBundleReceipt", {"id": self._bundles[name]})
        self._transactions.append(trace["legs"][0]["leg_hash"])
        return self._network.call(CHAIN, "eth_getTransactionReceipt", [self._transactions[-1]])

    def _save_ethereum_answers(self) -> None:
        ask = self._recording.ask
        for transaction in self._transactions:
            block = ask(CHAIN, "eth_getTransactionReceipt", transaction)["blockNumber"]
            ask(CHAIN, "eth_getTransactionByHash", transaction)
            ask(CHAIN, "eth_getBlockByNumber", block, True)
            ask(CHAIN, "eth_getBalance", ETHEREUM_ADDRESS, block)
            ask(CHAIN, "eth_call", {"to": self._token, "data": BALANCE_OF}, block)
            ask(CHAIN, "debug_traceTransaction", transaction, {"tracer": "callTracer"})
            ask("val0", "seq_getProof", kind="effects", id=transaction)
        ask(CHAIN, "debug_traceTransaction", self._transactions[1])
        ask(CHAIN, "eth_getLogs", {"fromBlock": "0x0", "toBlock": block, "address": self._token})
        ask("val0/evm/evm-b", "eth_getBalance", PAYEE, "0x2")
        ask(COMMAND, "bundle trace", self._bundles["tokens"])
