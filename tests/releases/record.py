"""Record a network of this protocol version, and how it continues: `python -m tests.releases.record`.

A validator and an executor run a small network until it halts for an upgrade. Its state has a transfer on the
executor's rollup, ether on an EVM rollup, stake that is unbonding, and a bundle that still waits for a rollup without
executors. All keys come from a seed. The recording has the genesis, the plan and the exports, and the digest of the
commitment that this program reaches when it continues them.
"""

import shutil
import tempfile
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import trio
from msgspec import structs

from sequencer.api.genesis_file import read_genesis
from sequencer.api.mnemonic import derive_key
from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.node.extensions.upgrades.plan_file import PlanFile
from sequencer.node.extensions.upgrades.preparation import prepare_start
from sequencer.node.genesis.files import write_homes
from sequencer.node.home.home import read_home, write_genesis
from sequencer.node.home.replica_config import make_replica_config
from sequencer.node.home.storage import open_store
from sequencer.node.home.upgrades import EXPORT_FILE, PLAN_FILE, UPGRADE_DIRECTORY, has_export
from sequencer.node.store.disk import Disk
from sequencer.node.store.store_format import FORMAT_FILE, STORE_FORMAT
from sequencer.protocol.chain.block import FLAG_CLOSING, BlockHeader
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.ethereum.transaction import Transaction, get_address, sign_transaction
from sequencer.protocol.items.bundle import Leg
from sequencer.protocol.items.extensions.evm_bundle import encode_evm_item
from sequencer.protocol.items.item import check_item
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.protocol.version import PROTOCOL_VERSION
from sequencer.replica.recovery import recover
from sequencer.sdk import Account, BundleBuilder, operation, sign_bundle
from sequencer.sdk.evm import Call, EvmClient
from sequencer.testing.devnet.configs import make_configs
from sequencer.testing.devnet.network import DevnetConfig, generate_network
from tests.support.addresses import make_address
from tests.support.homes import Homes
from tests.support.upgrades import commit_transfer
from tests.support.waiting import wait_until

DIRECTORY = Path(__file__).parent
COMMITMENT_FILE = "last_commitment"
TIMEOUT_TICKS = 128
"""It keeps the waiting bundle pending until the upgrade, and lets it time out within the scenario."""
ROLLUPS = "alpha:executors=1,beta,chain:evm,silent:executors=1"
NODES = ("val0", "alpha-0")
PAYEE = b"\x59" * 20
AMOUNT = 5
"""The gold that alice has sent to bob on alpha, the wei that the payee has received, and the unbonding stake."""


def get_recording(protocol_version: int) -> Path:
    """Return the directory for the recording of a protocol version."""
    return DIRECTORY / f"protocol-{protocol_version}"


class ContinuedNode:
    """The state of a node of a recorded network, after this program has upgraded its home."""

    def __init__(self, recording: Path, name: str, scratch: Path) -> None:
        network = generate_network(DevnetConfig(1, ROLLUPS, 7, profile="public"))
        self.accounts = {account.name: Account(account.seed, account.name) for account in network.accounts}
        write_homes(network, scratch, make_configs(network))
        path = scratch / name
        self.predecessor = read_genesis(recording / "genesis.bin")
        write_genesis(path, self.predecessor, Disk())
        shutil.copy(recording / FORMAT_FILE, path)
        (path / UPGRADE_DIRECTORY).mkdir()
        shutil.copy(recording / f"{name}.export", path / UPGRADE_DIRECTORY / EXPORT_FILE)
        plan = PlanFile.from_bytes((recording / PLAN_FILE).read_bytes(), PLAN_FILE)
        plan = structs.replace(plan, protocol_version=PROTOCOL_VERSION, store_format=STORE_FORMAT)
        (path / PLAN_FILE).write_bytes(plan.to_bytes())
        home = prepare_start(read_home(path))
        self._store = open_store(home)
        self.engine: ExecutionEngine = recover(make_replica_config(home), self._store.load(), lambda *_: None).engine

    def close(self) -> None:
        """Close the store, from which the engine reads large states."""
        self._store.close()

    def run_block(self, *items: bytes, is_closing: bool = False) -> ExecutedBlock:
        """Execute a block one second after the latest one."""
        parent = self.engine.state.header.get_base(lanes=1)
        header = BlockHeader(
            epoch=parent.epoch,
            view=parent.view + 1,
            height=parent.height + 1,
            parent_view=parent.view,
            parent_digest=parent.digest,
            time_ms=parent.time_ms + 1_000,
            flags=FLAG_CLOSING if is_closing else 0,
            cut=parent.cut,
        )
        rules = self.engine.state.amended_genesis.item_rules
        self.engine.begin(header, [(item, check_item(item, rules, verify_ed25519)) for item in items])
        return self.engine.complete()

    def run_transfers(self) -> ExecutedBlock:
        """Execute a block with bob's first transaction, a transfer on beta, and with a second payment of ether."""
        genesis = self.engine.state.amended_genesis
        bob = self.accounts["bob"]
        # The recorded commitments cover this recipient, which `add_leg` refuses because nobody can own it.
        transfer = operation("transfer", "gold", bytes(32), 1)
        leg = Leg(genesis.get_rollup_by_name("beta").id, bob.address, (), (transfer,), None)
        bundle = replace(BundleBuilder(genesis).add_legs([leg]).build(bob, 0, 0), valid_until=2**48)
        payment = Transaction(
            chain_id=genesis.get_rollup_by_name("chain").chain_id,
            sender=get_address(derive_key(0)),
            nonce=1,
            to=PAYEE,
            value=1,
            gas=10**5,
            max_fee_per_gas=10**10,
        )
        signed_payment = sign_transaction(payment, derive_key(0))
        return self.run_block(sign_bundle(bundle, [bob]).item_bytes, encode_evm_item([signed_payment.raw]))

    def run_scenario(self) -> list[ExecutedBlock]:
        """Execute the transfers, the blocks until the waiting bundle times out, and the epochs that release stake."""
        blocks = [self.run_transfers()]
        blocks += [self.run_block() for _ in range(self.engine.state.config.deadlines.max_wait_ticks)]
        # The two committees that are already elected still rely on the unbonding stake.
        epochs = self.engine.state.amended_genesis.parameters.unbonding_epochs + 2
        blocks += [self.run_block(is_closing=True) for _ in range(epochs)]
        return blocks


async def record(recording: Path, scratch: Path) -> None:
    """Run the network in `scratch`, and write its files to the new directory `recording`."""
    async with trio.open_nursery() as nursery:
        parameters = {"unbonding_ms": 30_000, "timeout_ticks": TIMEOUT_TICKS}
        homes = Homes(scratch, nursery, NODES[:1], rollups=ROLLUPS, epoch_ms=3_000, parameters=parameters)
        await homes.start(*NODES)
        await commit_transfer(homes, AMOUNT)
        async with homes.client("val0") as client:
            owner = homes.stake_accounts["val0"]
            await client.bond(owner, AMOUNT)
            await client.unbond(owner, AMOUNT)
            await EvmClient(client).transact(Call("chain", PAYEE, value=AMOUNT, key=derive_key(0)))
            carol = homes.accounts["carol"]
            builder = BundleBuilder(homes.genesis).add_leg(
                "silent", carol, [operation("transfer", "gold", make_address(0), 1)]
            )
            await client.send(sign_bundle(builder.build(carol, 0, 0), [carol]))
            last_epoch = (await client.get_status()).epoch + 1
        plan = PlanFile(
            genesis_hash=homes.genesis.hash,
            last_epoch=last_epoch,
            protocol_version=PROTOCOL_VERSION + 1,
            store_format=STORE_FORMAT,
        )
        for name in NODES:
            Disk().replace(scratch / name / PLAN_FILE, plan.to_bytes())
        await wait_until(lambda: all(has_export(scratch / name) for name in NODES))
        await homes.kill(*NODES)
    _copy_files(recording, scratch)


def _copy_files(recording: Path, scratch: Path) -> None:
    recording.mkdir()
    for file in ("genesis.bin", PLAN_FILE, FORMAT_FILE):
        shutil.copyfile(scratch / "val0" / file, recording / file)
    for name in NODES:
        shutil.copyfile(scratch / name / UPGRADE_DIRECTORY / EXPORT_FILE, recording / f"{name}.export")
    with closing(ContinuedNode(recording, "val0", scratch / "continued")) as node:
        last_block = node.run_scenario()[-1]
    (recording / COMMITMENT_FILE).write_text(last_block.commitment.digest.hex() + "\n")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory:
        trio.run(record, get_recording(PROTOCOL_VERSION), Path(directory))
