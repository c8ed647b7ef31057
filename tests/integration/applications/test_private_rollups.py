"""Private rollups on real processes."""

import json
import os
import shlex
import shutil
import sys
from base64 import b64encode
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from hashlib import sha256
from pathlib import Path
from secrets import randbelow, token_bytes, token_hex

import pytest

from examples.clients import private_ledger
from sequencer import sdk
from sequencer.cli.main import main
from sequencer.node.extensions.execution_clients.remote.adapter import ClientBlockRecord
from sequencer.protocol.codec import decode
from sequencer.sdk import private_rollups
from sequencer.testing import Devnet, ledger, wait_until
from sequencer.testing.conformance.client.samples import BINDING, Samples
from sequencer.testing.rpc import call, call_batch, send
from tests.support.client_conformance import check_client
from tests.support.terminal import Terminal

pytestmark = [pytest.mark.release, pytest.mark.timeout(400)]

WAIT_SECONDS = 90
AMOUNT = 4_217
SELLER = sdk.Account(b"s" * 32)
CLIENT = """
import sys
from sequencer.sdk.private_rollups import serve_private
from sequencer.testing.ledger import Ledger
chain = Ledger()
queries = {"get_balances": lambda reader: chain.balances.copy()} if "--readable" in sys.argv else None
serve_private(chain, sys.argv[1], signed_queries=queries)
"""
TRAFFIC_RECORDER = """
import os, sys
if "sequencer" in sys.orig_argv[:3]:
    from p2p.noise_socket import NoiseSocket
    original = NoiseSocket.receive
    def receive(self, on_plaintext):
        def record(data):
            with open(os.path.join(os.path.dirname(__file__), f"{os.getpid()}.traffic"), "ab") as file:
                file.write(data)
            on_plaintext(data)
        return original(self, record)
    NoiseSocket.receive = receive
"""
"""A `sitecustomize` module with which each node saves the decrypted messages of its peers."""


def make_command(secrets: Path, *options: str) -> str:
    return shlex.join([sys.executable, "-c", CLIENT, str(secrets), *options])


def make_payment(sender: str, recipient: str, amount: int) -> bytes:
    return ledger.make_payment(sender, recipient, amount, sdk.make_binding(SELLER.address))


def swap(
    client: sdk.SyncClient, entries: Mapping[str, bytes], *, gold: int = 1, signer: sdk.Account = SELLER
) -> sdk.VerifiedReceipt:
    """Pay the seller gold for one entry on each of some rollups."""
    buyer = sdk.Account(client.get_dev_accounts()[0].seed)
    builder = sdk.BundleBuilder(client.fetch_genesis())
    builder.add_leg("alpha", buyer, [sdk.operation("transfer", "gold", SELLER.address, gold)])
    for rollup, entry in entries.items():
        builder.add_transactions(rollup, signer, [entry], gas=ledger.PAYMENT_GAS)
    return client.transact(builder, buyer, [signer], seconds=WAIT_SECONDS)


def read_gain(client: sdk.SyncClient, public_key: bytes, account: str) -> int:
    query = private_rollups.SealedQuery(sdk.Ed25519Signer(token_bytes(32)), public_key, "get_balances")
    balances = query.open(client.query("dark", private_rollups.SEALED_QUERY, query.request))
    return int(balances.get(account, ledger.INITIAL_BALANCE)) - ledger.INITIAL_BALANCE


def find_rollups(chunks: Iterable[bytes], secrets_by_rollup: Mapping[str, Iterable[str]]) -> set[str]:
    """Return the rollups of which a secret occurs as text, in hex, or in any alignment of base64."""
    forms = {}
    for rollup, secrets in secrets_by_rollup.items():
        for secret in map(str.encode, secrets):
            encoded = [b64encode(secret[offset:])[:-4] for offset in range(3)]
            forms.update(dict.fromkeys([secret, secret.hex().encode(), *encoded], rollup))
    found = set()
    for chunk in chunks:
        found |= {rollup for form, rollup in forms.items() if rollup not in found and form in chunk}
    return found


def read_files(home: Path) -> Iterator[bytes]:
    for path in filter(Path.is_file, home.rglob("*")):
        with suppress(FileNotFoundError):
            yield path.read_bytes()


def read_memory(pid: int) -> Iterator[bytes]:
    """Yield a process's writable memory, up to 256 MiB of each range, because allocators reserve far more."""
    with open(f"/proc/{pid}/mem", "rb", buffering=0) as memory:
        for line in Path(f"/proc/{pid}/maps").read_text().splitlines():
            span, mode = line.split()[:2]
            start, end = (int(bound, 16) for bound in span.split("-"))
            if mode.startswith("rw"):
                with suppress(OSError):
                    memory.seek(start)
                    yield memory.read(min(end - start, 1 << 28)).rstrip(b"\0")


def read_responses(url: str, receipts: Iterable[sdk.VerifiedReceipt]) -> Iterator[bytes]:
    """Yield the pages, metrics, results and errors with which a node or the dashboard describes some bundles."""
    calls: list[tuple[str, dict[str, object]]] = [("seq_status", {}), ("seq_rollups", {}), ("cluster_status", {})]
    for rollup in ("system", "alpha", "clear", "dark", "mute"):
        calls.append(("dev_getEntries", {"rollup": rollup}))
        for query in (None, "query_balances", private_rollups.SEALED_QUERY):
            calls.append(("seq_queryClient", {"rollup": rollup, "method": query}))
    for number, receipt in enumerate(receipts, start=1):
        bundle_id = f"0x{receipt.bundle_id.hex()}"
        for method in ("seq_getBundleReceipt", "seq_getTransactionReceipt", "cluster_trace", "cluster_gossip"):
            calls.append((method, {"id": bundle_id}))
        calls.append(("seq_getProof", {"kind": "outcome", "id": bundle_id}))
        calls.append(("seq_getBlock", {"height": receipt.height, "items": True}))
        calls.append(("seq_getRollupState", {"height": receipt.decided_height}))
        calls.append(("seq_getClientBlocks", {"first": number, "last": number}))
    for method, parameters in calls:
        yield json.dumps(call_batch(url, method, [parameters], WAIT_SECONDS)).encode()
    for path in ("health", "metrics", "dashboard"):
        yield send(f"{url}/{path}", "", WAIT_SECONDS, method="GET")[1]


def guess_first_amount(devnet: Devnet, rollup: str, sender: str, recipient: str) -> int | None:
    """Try each amount against the public hash of block 1."""
    (data,) = devnet.call(f"{rollup}-0", "seq_getClientBlocks", first=1, last=1)["blocks"]
    client_hash = decode(bytes.fromhex(data[2:]), ClientBlockRecord, "block").client_hash
    for amount in range(2 * AMOUNT):
        changes = {sender: ledger.INITIAL_BALANCE - amount, recipient: ledger.INITIAL_BALANCE + amount}
        if sha256(bytes(32) + repr(sorted(changes.items())).encode()).digest() == client_hash:
            return amount
    return None


@pytest.mark.guide("private-rollups", "example private")
def test_example_swaps_and_discloses_a_trade(terminal: Terminal) -> None:
    assert terminal.run("example private").has_printed("  alice     4,217 shares", "  bob       5,783 shares")


def test_ledger_of_the_example_passes_every_check(tmp_path: Path) -> None:
    alice = sdk.Ed25519Signer(b"a" * 32)
    bob = sdk.Ed25519Signer(b"b" * 32)
    public_key = private_rollups.create_secret(tmp_path)
    genesis = tmp_path / "genesis.json"
    genesis.write_text(json.dumps({bob.public_key.hex(): 100}))

    def pay_alice(amount: int, memo: str) -> bytes:
        return private_ledger.sign_payment(bob, alice.public_key, amount, sequence=0, memo=memo)

    transactions = {
        "first": pay_alice(5, BINDING),
        "second": private_ledger.sign_payment(alice, bob.public_key, 5, sequence=0, memo=BINDING),
        "failing": pay_alice(101, BINDING),
        "plain": pay_alice(5, ""),
        "misbound": pay_alice(5, f"see {BINDING}"),
        "forged": pay_alice(6, BINDING).replace(b" 6 ", b" 5 "),
    }
    entries = {name: private_rollups.seal(transaction, public_key).entry for name, transaction in transactions.items()}
    command = shlex.join([sys.executable, private_ledger.__file__, str(genesis), str(tmp_path)])
    report = check_client(tmp_path, command, Samples(gas=private_ledger.PAYMENT_GAS, **entries))
    assert (report["failures"], report["skipped"]) == ([], 0)


@pytest.mark.skipif(sys.platform != "linux", reason="reads the memory of the nodes from /proc")
def test_two_private_rollups_swap_and_only_the_unencrypted_control_leaks(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "sitecustomize.py").write_text(TRAFFIC_RECORDER)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    keys = {rollup: private_rollups.create_secret(tmp_path / rollup) for rollup in ("dark", "mute")}
    commands = {
        "clear": ledger.COMMAND,
        "dark": make_command(tmp_path / "dark", "--readable"),
        "mute": make_command(tmp_path / "mute"),
    }
    parties = {rollup: (token_hex(12), token_hex(12)) for rollup in commands}
    overdrafts = {rollup: 10**18 + randbelow(10**18) for rollup in commands}
    secrets = {rollup: [*parties[rollup], str(overdrafts[rollup])] for rollup in commands}

    def make_entry(rollup: str, amount: int) -> bytes:
        payment = make_payment(*parties[rollup], amount)
        return private_rollups.seal(payment, keys[rollup]).entry if rollup in keys else payment

    rollups = ",".join(["alpha", *(f"{rollup}:client:executors=1" for rollup in commands)])
    with Devnet(1, rollups, clients=commands) as devnet, devnet.client() as client:
        entries = {rollup: make_entry(rollup, AMOUNT) for rollup in commands}
        receipts = [swap(client, entries)]
        for rollup in commands:
            # These reach the validator by gossip, so that its peers' traffic also has the control.
            with sdk.SyncClient(devnet.get_url(f"{rollup}-0")) as executor:
                receipts.append(swap(executor, entries | {rollup: make_entry(rollup, overdrafts[rollup])}))
                client.wait_for_final(receipts[-1].bundle_id)
        receipts.append(swap(client, {"dark": entries["dark"][:32] + make_entry("dark", 1)[32:]}))
        receipts.append(swap(client, {"dark": entries["mute"]}))
        receipts.append(swap(client, {"dark": entries["dark"]}, signer=sdk.Account(token_bytes(32))))
        assert [receipt.reason for receipt in receipts] == [
            "",
            "NO:clear:REVERT@legs[1]",
            "NO:dark:REVERT@legs[2]",
            "NO:mute:REVERT@legs[3]",
            "NO:dark:MALFORMED@legs[1]",
            "NO:dark:MALFORMED@legs[1]",
            "NO:dark:BAD_BINDING@legs[1]",
        ]
        assert swap(client, entries, gold=10**15).reason.startswith("NO:alpha:")
        assert read_gain(client, keys["dark"], parties["dark"][1]) == AMOUNT
        assert client.query("clear", "query_balance", parties["clear"][1]) == ledger.INITIAL_BALANCE + AMOUNT
        for rollup, method in (
            ("dark", "query_balances"),
            ("mute", "query_balances"),
            ("mute", private_rollups.SEALED_QUERY),
        ):
            with pytest.raises(sdk.ResponseError, match="unknown method"):
                client.query(rollup, method)
        assert [guess_first_amount(devnet, rollup, *parties[rollup]) for rollup in commands] == [AMOUNT, None, None]

        dashboard = devnet.ready["control"]
        traces = [call(dashboard, "cluster_trace", id=f"0x{receipt.bundle_id.hex()}") for receipt in receipts]
        places: dict[str, Iterable[bytes]] = {
            "traces": [json.dumps(traces).encode()],
            "dashboard": read_responses(dashboard, receipts),
        }
        for node in devnet.nodes:
            pid = devnet.get_pid(node)
            places[f"{node} responses"] = read_responses(devnet.get_url(node), receipts)
            places[f"{node} files"] = read_files(devnet.get_home(node))
            places[f"{node} traffic"] = [(tmp_path / f"{pid}.traffic").read_bytes()]
            places[f"{node} memory"] = read_memory(pid)
        found = {place: find_rollups(chunks, secrets) for place, chunks in places.items()}
        assert found == {place: {"clear"} for place in places}
        for rollup in keys:
            pid = int((devnet.get_home(f"{rollup}-0") / "client/pid").read_text())
            assert find_rollups(read_memory(pid), secrets) == {rollup}


def run_command(devnet: Devnet, *arguments: str) -> None:
    assert main([*arguments, "--key", "alice", "--rpc", devnet.ready["rpc"]]) == 0


def add_executor(devnet: Devnet, name: str, *, seat: int, secrets: Path) -> None:
    devnet.add_rollup_node(name, "dark", {"executor.command": make_command(secrets, "--readable")})
    devnet.set_executor(name, seat)


def is_frozen(devnet: Devnet, executor: str) -> bool:
    return any(rollup["is_frozen"] for rollup in devnet.call(executor, "seq_status")["rollups"])


def is_serving(devnet: Devnet, executor: str, public_key: bytes, gain: int) -> bool:
    """Return whether all seats have their newest keys, and a healthy executor shows Alice's gain."""
    with suppress(OSError, sdk.ClientError), sdk.SyncClient(devnet.get_url(executor)) as client:
        client.fetch_genesis()
        seats = [seat for rollup in client.get_directory().rollups for seat in rollup.seats]
        has_keys = all(seat.public_key == seat.next_public_key for seat in seats)
        is_healthy = not devnet.call(executor, "seq_status")["problems"]
        has_roots = not any(rollup.awaits_first_roots for rollup in client.get_directory().rollups)
        return has_keys and has_roots and is_healthy and read_gain(client, public_key, "alice") == gain
    return False


def test_private_rollup_survives_a_missed_key_restarts_an_upgrade_and_a_new_executor(tmp_path: Path) -> None:
    secrets = tmp_path / "secrets"
    old_key = private_rollups.create_secret(secrets)
    outdated = shutil.copytree(secrets, tmp_path / "outdated")
    informed = ["dark-0", "dark-1"]
    gain = 0

    def wait_for(executors: list[str]) -> None:
        wait_until(lambda: all(is_serving(devnet, name, old_key, gain) for name in executors), WAIT_SECONDS, "the gain")

    def pay(public_key: bytes, executors: list[str]) -> None:
        nonlocal gain
        wait_for(executors)
        with sdk.SyncClient(devnet.get_url("val0")) as client:
            assert (
                swap(client, {"dark": private_rollups.seal(make_payment("bob", "alice", 1), public_key).entry}).reason
                == ""
            )
        gain += 1
        wait_for(executors)

    with Devnet(1, "alpha", options=["--epoch-seconds", "3"], strict=False) as devnet:
        run_command(devnet, "rollup", "register", "dark", "--vm", "client", "--executors", "3")
        for seat, name in enumerate(informed):
            add_executor(devnet, name, seat=seat, secrets=secrets)
        add_executor(devnet, "dark-2", seat=2, secrets=outdated)
        pay(old_key, [*informed, "dark-2"])

        head = devnet.call("dark-0", "seq_queryClient", rollup="dark")["head"]
        new_key = private_rollups.create_secret(secrets, first_block=head["number"] + 1)
        devnet.kill_client("dark-0")
        devnet.restart("dark-1")
        pay(new_key, informed)
        pay(old_key, informed)
        wait_until(lambda: is_frozen(devnet, "dark-2"), WAIT_SECONDS, "the executor without the key to freeze")
        with sdk.SyncClient(devnet.get_url("dark-2")) as client, pytest.raises(sdk.ResponseError):
            read_gain(client, old_key, "alice")

        devnet.kill("dark-2")
        shutil.copytree(secrets, outdated, dirs_exist_ok=True)
        devnet.restart("dark-2")
        output = devnet.get_home("dark-2") / "client/output.log"
        wait_until(lambda: ".secret is late" in output.read_text(), WAIT_SECONDS, "the refusal of the late secret")
        devnet.kill("dark-2")
        shutil.rmtree(output.parent)
        for path in devnet.get_home("dark-2").glob("payloads.sqlite*"):
            path.unlink()
        devnet.restart("dark-2")
        pay(new_key, [*informed, "dark-2"])

        devnet.schedule_upgrade("fee_base=500")
        devnet.wait_for_upgrade(WAIT_SECONDS)
        pay(new_key, [*informed, "dark-2"])

        add_executor(devnet, "dark-new", seat=0, secrets=secrets)
        wait_for(["dark-new"])
        for name in informed:
            devnet.kill(name)
        pay(new_key, ["dark-new", "dark-2"])
