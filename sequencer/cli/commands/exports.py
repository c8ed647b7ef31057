"""The command `node export`, and the options with which other commands read and verify exports."""

import time
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

from typer import Option

from sequencer.api.file_lookups import exists, is_dir
from sequencer.api.keys import read_passphrase
from sequencer.api.usage import CommandError, JsonFlag
from sequencer.cli.common import NodeHome, PassphraseFile
from sequencer.cli.output import print_diagnostic, print_result
from sequencer.protocol.errors import VerificationError

if TYPE_CHECKING:
    from sequencer.execution.upgrades.export import VerifiedExport
    from sequencer.protocol.chain.commitment import Commitment
    from sequencer.protocol.chain.genesis import Genesis
    from sequencer.protocol.light.trust import TrustedEpoch

SECTION = "Resuming from an export"

ExportFile = Annotated[
    Path | None,
    Option(
        "--export",
        metavar="FILE",
        rich_help_panel=SECTION,
        help="A file from `sequencer node export`.",
    ),
]
Predecessor = Annotated[
    Path | None,
    Option(
        metavar="PATH",
        rich_help_panel=SECTION,
        help="Your stopped node's home in the exported network, or else that network's genesis file.",
    ),
]
ExportTrust = Annotated[
    str | None,
    Option(
        "--trust",
        metavar="EPOCH:DIGEST",
        rich_help_panel=SECTION,
        help="As `sequencer node export` prints it. A genesis file that is older than two weeks needs this.",
    ),
]


def export(
    home: NodeHome,
    output: Annotated[Path, Option(metavar="FILE", help="File to create.")],
    height: Annotated[
        int | None, Option(metavar="N", min=1, help="A recent certified height. Defaults to the newest.")
    ] = None,
    passphrase_file: PassphraseFile = None,
    as_json: JsonFlag = False,
) -> None:
    """Write a stopped node's state with its proof, to recover a network that has lost its quorum.

    The file holds no secrets. Pass it to `sequencer init --export`.
    """
    from sequencer.cli.commands.earlier_homes import format_options, run_earlier_command
    from sequencer.node.extensions.upgrades.exports import export_home, read_progress
    from sequencer.node.home.home import read_home

    if exists(output):
        raise CommandError(f"--output {output}: the file exists; choose another name")
    options = format_options(home=home, output=output, height=height, passphrase_file=passphrase_file, json=as_json)
    if run_earlier_command(home, ["export", *options]):
        return
    node = read_home(home, read_passphrase(passphrase_file))
    commitment, trust = export_home(node, output, height)
    progress = read_progress(node)
    if later := max(0, progress.stored_height - commitment.height):
        print_diagnostic(f"warning: the export omits {later} later block(s) of this node", "yellow")
    result = {
        "export": str(output),
        "height": commitment.height,
        "epoch": commitment.epoch,
        "ends_epoch": commitment.is_closing,
        "commitment": "0x" + commitment.digest.hex(),
        "trust": trust and str(trust),
    }
    print_result(result, as_json)


def read_export(
    path: Path | None, predecessor: Path | None, trust: str | None, passphrase: bytes | None
) -> VerifiedExport:
    """Verify the file of `--export` against `--predecessor`.

    Raises:
        VerificationError: The export is forged, or omits a block that the node in `predecessor` knows to be certified.
    """
    from sequencer.execution.upgrades.export import verify_export
    from sequencer.node.extensions.upgrades.exports import read_export_file
    from sequencer.protocol.crypto.signatures import verify_ed25519

    if path is None or predecessor is None:
        raise CommandError(
            "a continuation needs --export FILE and --predecessor, the exported network's home or genesis"
        )
    exported, states = read_export_file(path)
    genesis, trusted, certified_height = _read_predecessor(predecessor, exported.commitment, trust, passphrase)
    if (expected := exported.commitment.genesis_hash) != genesis.hash:
        problem = f"--predecessor {predecessor}: the export was made under another genesis, 0x{expected.hex()}"
        raise VerificationError(f"{problem}; pass that one or a home that has it", check="export.genesis_hash")
    if (height := exported.header.height) < certified_height:
        problem = f"the export is of height {height}, but {predecessor} has a certificate for {certified_height}"
        raise VerificationError(f"{problem}; use that node's export, or transactions are lost", check="export.stale")
    verified = verify_export(exported, genesis, trusted, verify_ed25519, states)
    return replace(verified, snapshot=replace(verified.snapshot, external_states=()))


def _read_predecessor(
    path: Path, exported: Commitment, trust: str | None, passphrase: bytes | None
) -> tuple[Genesis, TrustedEpoch | None, int]:
    """Return the exported network, an epoch that its history must include, and a height that it has reached.

    The epoch is None and the height is 0 if the predecessor and `trust` do not establish them.
    """
    from sequencer.api.genesis_file import read_genesis
    from sequencer.node.extensions.upgrades.exports import can_run, read_progress
    from sequencer.node.home.home import read_home
    from sequencer.node.home.upgrades import read_predecessors
    from sequencer.protocol.light.trust import TrustedEpoch, compute_trust_expiry

    if is_dir(path):
        home = read_home(path, passphrase)
        genesis = home.genesis
        earlier = read_predecessors(path, genesis)
        if earlier and genesis.predecessor is not None and genesis.predecessor.commitment == exported:
            return earlier[0], None, 0  # The node has already resumed from this very block.
        if can_run(home):
            if trust is not None:
                raise CommandError("--trust is needed only if --predecessor is a genesis file")
            progress = read_progress(home)
            return genesis, progress.trust, progress.certified_height
    else:
        genesis = read_genesis(path)
    if trust is None and compute_trust_expiry(genesis, genesis.first_epoch, lambda epoch: None) <= time.time() * 1_000:
        problem = "is so old that its validators could have forged the export"
        raise CommandError(
            f"--predecessor {path} {problem}; pass a home of this release instead, or add --trust", "expired"
        )
    return genesis, None if trust is None else TrustedEpoch.parse(trust), 0
