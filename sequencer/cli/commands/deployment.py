"""Deploy the settlement contract for `init`, so that no failure can leave a paid contract without its keys.

A contract's address follows from the sender and the nonce. The network's files are therefore written before the
transaction is sent, and a journal beside them marks the deployment as unfinished until it has been mined.
"""

import shutil
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import trio

from sequencer.api.file_lookups import exists, is_dir
from sequencer.api.genesis_file import read_genesis
from sequencer.api.usage import CommandError
from sequencer.cli.journals import DEPLOYMENT_JOURNAL
from sequencer.cli.sending.payments import get_payment
from sequencer.cli.sending.signals import ignore_signals
from sequencer.node.genesis.files import prepare_directory
from sequencer.node.genesis.network import NetworkSpec
from sequencer.node.genesis.settlement import check_settlement, name_contract
from sequencer.node.home.home import GENESIS_FILE
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.chain.l1 import L1Config
from sequencer.protocol.errors import SequencerError
from sequencer.protocol.ethereum.transaction import Transaction, decode_transaction, get_address
from sequencer.sdk.bridge import L1Client, PaymentJournal
from sequencer.sdk.bridge.contract import DEFAULT_FREEZE_DELAY_SECONDS, SettlementContract, prepare_deployment
from sequencer.sdk.bridge.transactions import transact

_STEP = "deploy"


def deploy_network(
    directory: Path,
    network: NetworkSpec,
    write: Callable[[NetworkSpec], dict[str, object]],
    urls: str,
    key: bytes,
    freeze_delay: int | None,
    recovery_address: bytes,
) -> dict[str, object]:
    """Write a new network's files with `write`, and then deploy its settlement contract.

    Return the result of `write` with the contract's address added.
    """
    check_settlement(network.genesis, freeze_delay)
    prepare_directory(directory)

    async def prepare() -> Transaction:
        async with L1Client(urls) as l1:
            validators = network.genesis.get_committee(0).validators
            return await prepare_deployment(l1, key, validators, freeze_delay or DEFAULT_FREEZE_DELAY_SECONDS)

    transaction = trio.run(prepare)
    config = L1Config(transaction.chain_id or 0, transaction.created_address or b"")
    result = write(replace(network, genesis=name_contract(network.genesis, config, recovery_address)))
    journal = get_payment().open_file(directory / DEPLOYMENT_JOURNAL)
    try:
        trio.run(_send, urls, key, transaction, journal)
    except SequencerError:
        if not journal.ids:  # The genesis names a contract that will never exist.
            for entry in directory.iterdir():
                shutil.rmtree(entry) if is_dir(entry) else entry.unlink()
        raise
    ignore_signals()
    return {**result, "contract": "0x" + config.contract.hex()}


def resume_deployment(directory: Path, urls: str, key: bytes) -> dict[str, object] | None:
    """Finish the deployment of an earlier run and return the result, or return None if there is none."""
    if not exists(directory / DEPLOYMENT_JOURNAL):
        return None
    genesis = read_genesis(directory / GENESIS_FILE)
    journal = get_payment().open_file(directory / DEPLOYMENT_JOURNAL)
    transaction = decode_transaction(journal.get(_STEP)[0])
    if transaction.sender != get_address(key):
        raise CommandError(f"--l1-key: the deployment was started by 0x{transaction.sender.hex()}")
    try:
        trio.run(_send, urls, key, transaction, journal)
    except SequencerError as error:
        if journal.ids:
            raise
        raise CommandError(f"{error}; delete {directory} and start again", "not_deployed") from None
    ignore_signals()
    contract = "0x" + (transaction.created_address or b"").hex()
    return {
        "network_id": "0x" + genesis.network_id.hex(),
        "genesis": str(directory / GENESIS_FILE),
        "contract": contract,
    }


def verify_deployment(genesis: Genesis, urls: str) -> int:
    """Check a contract that someone else has deployed for a new network, and return its freeze delay in seconds."""

    async def verify() -> int:
        async with L1Client(urls) as l1:
            contract = await SettlementContract.connect(l1, genesis.l1)
            return await contract.verify_deployment(genesis.committee.validators)

    delay = trio.run(verify)
    check_settlement(genesis, delay)
    return delay


async def _send(urls: str, key: bytes, transaction: Transaction, journal: PaymentJournal) -> None:
    offers = [transaction]

    async def prepare() -> Transaction:
        if not offers:  # Another nonce would give another address.
            raise CommandError("another transaction of --l1-key took the nonce, so nothing was deployed; try again")
        return offers.pop()

    async with L1Client(urls) as l1:
        l1.require_chain(transaction.chain_id or 0)
        await transact(l1, key, prepare, journal, _STEP)
