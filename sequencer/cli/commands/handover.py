"""The commands `bridge approve` and `bridge hand-over`, which give the contract to a continuation (U5)."""

import re
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

from typer import Argument, Option

from sequencer.api.keys import read_passphrase
from sequencer.api.usage import CommandError, JsonFlag
from sequencer.cli.commands.exports import ExportFile, ExportTrust, Predecessor, read_export
from sequencer.cli.commands.members import describe_genesis
from sequencer.cli.common import PassphraseFile
from sequencer.cli.light import get_state_directory
from sequencer.cli.output import print_diagnostic, print_result
from sequencer.cli.sending.evm import parse_key
from sequencer.cli.sending.payments import get_payment, pays, run_payment

if TYPE_CHECKING:
    from sequencer.execution.upgrades.export import VerifiedExport
    from sequencer.protocol.chain.genesis import Genesis
    from sequencer.sdk.bridge import PaymentJournal
    from sequencer.sdk.bridge.contract import SettlementContract

ContinuationFile = Annotated[Path, Option("--genesis", metavar="FILE", help="The genesis of the continuation.")]


def approve(
    home: Annotated[Path, Option(metavar="DIR", help="Your stopped validator's home in the exported network.")],
    genesis_file: ContinuationFile,
    export: ExportFile = None,
    passphrase_file: PassphraseFile = None,
    as_json: JsonFlag = False,
) -> None:
    """Sign your validator's consent that a continuation takes over the contract.

    The command checks that the genesis resumes exactly the exported state. Its validators will control all deposits,
    so compare the printed genesis hash with their operators. The approval is not secret.
    """
    from sequencer.node.home.home import read_home
    from sequencer.protocol.chain.handover import compute_approval_digest
    from sequencer.protocol.ethereum.signatures import sign_digest

    passphrase = read_passphrase(passphrase_file)
    verified = read_export(export, home, None, passphrase)
    genesis = _read_continuation(genesis_file, verified)
    members = {validator.l1_address for validator in verified.committee.validators}
    keys = [key_set for key_set in read_home(home, passphrase).keys.key_sets if key_set.l1_address in members]
    if not keys:
        raise CommandError(f"--home {home}: has no key of the committee of epoch {verified.committee.epoch}", "no_seat")
    approval = sign_digest(keys[0].l1, compute_approval_digest(genesis))
    print_result({**describe_genesis(genesis), "approval": "0x" + approval.hex()}, as_json)


@pays
def hand_over(
    approvals: Annotated[list[str], Argument(metavar="APPROVAL", help="From `sequencer bridge approve`.")],
    genesis_file: ContinuationFile,
    l1: Annotated[str, Option("--l1", metavar="URLS", envvar="SEQUENCER_L1_URL", help="Endpoints of the L1.")],
    l1_key: Annotated[
        str | None,
        Option(
            "--l1-key",
            "--private-key",
            metavar="KEY",
            envvar="SEQUENCER_L1_KEY",
            help="Hex key of an L1 account that pays.",
        ),
    ] = None,
    export: ExportFile = None,
    predecessor: Predecessor = None,
    trust: ExportTrust = None,
    passphrase_file: PassphraseFile = None,
    as_json: JsonFlag = False,
) -> None:
    """Give the contract to a continuation that a quorum of the last committee has approved.

    Anyone can send this. It first posts the exported network's remaining checkpoints.
    """
    from sequencer.protocol.chain.handover import verify_approvals
    from sequencer.protocol.chain.l1 import compute_l1_committee_hash
    from sequencer.sdk.bridge import L1Client
    from sequencer.sdk.bridge.contract import SettlementContract

    if l1_key is None:
        raise CommandError("pass --l1-key, or set SEQUENCER_L1_KEY, for an account with ether on the L1")
    if not all(re.fullmatch(r"0x[0-9a-fA-F]{130}", approval) for approval in approvals):
        raise CommandError("APPROVAL: expected 0x and 130 hex digits, as `sequencer bridge approve` prints them")
    key = parse_key("--l1-key", l1_key)
    signatures = [bytes.fromhex(approval[2:]) for approval in approvals]
    verified = read_export(export, predecessor, trust, read_passphrase(passphrase_file))
    genesis = _read_continuation(genesis_file, verified)
    verify_approvals(genesis, verified.committee, signatures)

    async def run(journal: PaymentJournal) -> dict[str, object]:
        async with L1Client(l1) as client:
            contract = await SettlementContract.connect(client, verified.genesis.l1, journal)
            expected = await contract.read("committeeHash()(bytes32)")
            if expected != compute_l1_committee_hash(genesis.committee.validators):
                await _post_remaining(contract, key, verified)
                await contract.hand_over(key, genesis, verified.committee, signatures)
        return {"status": "handed_over", "genesis_hash": "0x" + genesis.hash.hex()}

    journal = get_payment().open_file(get_state_directory(genesis).with_name("payments") / "hand-over.json")
    run_payment(partial(run, journal), as_json)


async def _post_remaining(contract: SettlementContract, key: bytes, export: VerifiedExport) -> None:
    """Post the checkpoints that the contract lacks, so that it knows the committee that must approve the handover."""
    from sequencer.sdk.bridge.l1 import L1Error

    changes = export.epoch_changes
    anchored = await contract.count_anchored()
    if anchored > export.committee.epoch:
        problem = f"the contract has anchored epoch {anchored - 1}, which is later than the export"
        raise CommandError(f"{problem}; export a later state, unless the contract has been handed over", "stale_export")
    if anchored < export.genesis.first_epoch:
        raise CommandError(
            "the contract still follows an earlier genesis; complete that handover first", "stale_contract"
        )
    committees = (export.genesis.committee.validators, *(change.next_validators for change in changes))
    for change, signers in list(zip(changes, committees, strict=False))[anchored - export.genesis.first_epoch :]:
        print_diagnostic(f"posting the checkpoint of epoch {change.epoch}")
        try:
            await contract.post_checkpoint(key, change, signers)
        except L1Error:
            if await contract.count_anchored() <= change.epoch:  # Otherwise a relayer came first.
                raise


def _read_continuation(path: Path, export: VerifiedExport) -> Genesis:
    from sequencer.api.genesis_file import read_genesis
    from sequencer.execution.upgrades.genesis import verify_continuation

    if export.genesis.l1 is None:
        raise CommandError("the exported network has no L1, so its continuation needs no approval", "no_l1")
    genesis = read_genesis(path)
    if genesis.is_upgrade:
        raise CommandError("a planned upgrade keeps the validators, so it needs no approval", "not_a_recovery")
    verify_continuation(genesis, export)
    return genesis
