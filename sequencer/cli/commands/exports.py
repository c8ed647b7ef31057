"""The command `node export`, and the options with which other commands read and verify exports."""

from __future__ import annotations

import time
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

from typer import Option

from sequencer.api.keys import read_passphrase
from sequencer.cli.common import CommandError, JsonFlag, NodeHome, PassphraseFile, read_file
from sequencer.cli.output import print_diagnostic, print_result
from sequencer.protocol.errors import VerificationError

if TYPE_CHECKING:
    from sequencer.execution.continuation.export import VerifiedExport
    from sequencer.protocol.chain.genesis import Genesis
    from sequencer.protocol.light.trust import TrustedEpoch

SECTION = "Continuing another network"

ExportFiles = Annotated[
    list[Path] | None,
    Option(
        "--export",
        metavar="FILE",
        rich_help_panel=SECTION,
        help="A file from `sequencer node export`. Repeat it for a majority of each external rollup's executors.",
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
    """Write a stopped node's state with its proof, so that a new genesis can continue from it.

    The file holds no secrets. Pass it to `sequencer init --export`.
    """
    from sequencer.node.exporter import export_home, read_progress
    from sequencer.node.home.home import read_home
    from sequencer.node.store.disk import Disk

    if output.exists():
        raise CommandError(f"--output {output}: the file exists; choose another name")
    node = read_home(home, read_passphrase(passphrase_file))
    exported, progress = export_home(node, height), read_progress(node)
    Disk().replace(output, exported.to_bytes())
    commitment = exported.commitment
    if later := max(0, progress.stored_height - commitment.height):
        print_diagnostic(f"warning: the export omits {later} later block(s) of this node", "yellow")
    result = {
        "export": str(output),
        "height": commitment.height,
        "epoch": commitment.epoch,
        "ends_epoch": commitment.is_closing,
        "commitment": "0x" + commitment.digest.hex(),
        "trust": progress.trust and str(progress.trust),
    }
    print_result(result, as_json)


def read_exports(
    paths: Sequence[Path] | None, predecessor: Path | None, trust: str | None, passphrase: bytes | None
) -> VerifiedExport:
    """Verify the files of `--export` against `--predecessor`.

    Raises:
        VerificationError: An export is forged, or omits a block that the node in `predecessor` knows to be certified.
    """
    from sequencer.execution.continuation.export import Export, verify_exports
    from sequencer.protocol.chain.inherited_state import MAX_EXPORT_BYTES
    from sequencer.protocol.crypto.signatures import verify_ed25519

    if not paths or predecessor is None:
        raise CommandError(
            "a continuation needs --export FILE and --predecessor, the exported network's home or genesis"
        )
    genesis, trusted, certified_height = _read_predecessor(predecessor, trust, passphrase)
    exports = []
    for path in paths:
        try:
            exports.append(Export.from_bytes(read_file(path, min(path.stat().st_size, MAX_EXPORT_BYTES))))
        except VerificationError as error:
            raise VerificationError(f"{path} is not an export of this version: {error}", check=error.check) from None
    if (height := exports[0].header.height) < certified_height:
        problem = f"the export is of height {height}, but {predecessor} has a certificate for {certified_height}"
        raise VerificationError(f"{problem}; use that node's export, or transactions are lost", check="export.stale")
    verified = verify_exports(exports, genesis, trusted, verify_ed25519)
    for name in verified.restarted:
        remedy = "pass the exports of a majority of its executors to keep it"
        print_diagnostic(f"warning: the registered rollup {name} loses its state in the continuation; {remedy}")
    return verified


def _read_predecessor(
    path: Path, trust: str | None, passphrase: bytes | None
) -> tuple[Genesis, TrustedEpoch | None, int]:
    """Return the exported network, an epoch that its history must include, and a height that it has reached."""
    from sequencer.api.genesis_file import read_genesis
    from sequencer.node.exporter import read_progress
    from sequencer.node.home.home import read_home
    from sequencer.protocol.light.trust import TrustedEpoch, compute_trust_expiry

    if path.is_dir():
        if trust is not None:
            raise CommandError("--trust is needed only if --predecessor is a genesis file")
        home = read_home(path, passphrase)
        progress = read_progress(home)
        return home.genesis, progress.trust, progress.certified_height
    genesis = read_genesis(path)
    if trust is None and compute_trust_expiry(genesis, 0, lambda epoch: None) <= time.time() * 1_000:
        problem = "is so old that its validators could have forged the export"
        raise CommandError(f"--predecessor {path} {problem}; pass a node's home instead, or add --trust", "expired")
    return genesis, None if trust is None else TrustedEpoch.parse(trust), 0
