"""The work of `bundle publish`: copy its input to a temporary file, publish that, and show the progress."""

import sys
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from hashlib import file_digest, sha256
from typing import TYPE_CHECKING

import msgpack
import typer

from sequencer.api.durable_files import write_all
from sequencer.api.usage import CommandError
from sequencer.cli.output import print_result
from sequencer.cli.sending.payments import Payment
from sequencer.cli.sending.progress import report_progress
from sequencer.cli.sending.wallet import Wallet
from sequencer.protocol.codec import encode
from sequencer.sdk.builder import pack_entries
from sequencer.sdk.publishing import PublishedBundle, Publisher

if TYPE_CHECKING:
    from io import FileIO


class Spool:
    """A copy of a publication's entries on the disk, in one group for each bundle.

    All entries must be read before the first is sent, because their hash names the journal. They cannot be kept in
    memory, and a second reading could find an empty pipe or a changed file.
    """

    def __init__(self, file: FileIO) -> None:
        self._file = file
        self.group_count = 0

    def add(self, group: list[bytes]) -> None:
        """Append a group, or raise `CommandError`."""
        try:
            write_all(self._file.fileno(), encode(group))
        except OSError as error:
            remedy = "free some space there, or set TMPDIR to another directory"
            problem = f"cannot copy the entries to {tempfile.gettempdir()}: {error.strerror}"
            raise CommandError(f"{problem}; {remedy}") from None
        self.group_count += 1

    def compute_digest(self) -> bytes:
        """Return the SHA-256 hash of the encoded list of all groups."""
        header = msgpack.Packer().pack_array_header(self.group_count)
        self._file.seek(0)
        return file_digest(self._file, lambda: sha256(header)).digest()

    def iterate_groups(self) -> Iterator[list[bytes]]:
        """Yield all groups."""
        self._file.seek(0)
        yield from msgpack.Unpacker(self._file)


@contextmanager
def open_spool(entries: Iterable[bytes]) -> Iterator[Spool]:
    """Copy entries to a file that has no name, or raise `LocalError` if one of them has an invalid size."""
    with tempfile.TemporaryFile(buffering=0) as file:
        spool = Spool(file)
        for group in pack_entries(entries):
            spool.add(group)
        yield spool


async def publish_spool(
    payment: Payment, spool: Spool, wallet: Wallet, *, rollup: str, sender: str, label: str, as_json: bool
) -> None:
    """Publish the entries that the command's journal does not record as published, and print the results."""
    client = wallet.client
    client.genesis.get_data_rollup(rollup)
    address = wallet.get_address(sender, "--from")
    payer = next((account for account in wallet.accounts.values() if account.address == address), None)
    if payer is None:
        raise CommandError("--from: must sign, so pass a key name or key file", "unknown_key")
    journal = payment.begin(client, "publish", rollup, address, spool.compute_digest(), label=label).journal
    # Results would scroll the bar out of sight, so they do not share a terminal.
    has_bar = spool.group_count > 1 and sys.stderr.isatty() and not (as_json and sys.stdout.isatty())
    prints_each = not (has_bar and sys.stdout.isatty())
    bar = typer.progressbar(
        length=spool.group_count, label="Bundles published", show_pos=True, hidden=not has_bar, file=sys.stderr
    )
    with ExitStack() as shown:

        def on_published(published: PublishedBundle) -> None:
            is_last = published.index == spool.group_count - 1
            if has_bar and not bar.pos:  # The id of the first bundle has been printed by now.
                journal.announce = lambda _id, _is_resumed: None
                shown.enter_context(bar)
            bar.update(published.index + 1 - bar.pos)
            if is_last:
                shown.close()
            if is_last or prints_each:
                with payment.print_part(is_last=is_last):
                    print_result(published.to_json(), as_json)

        async with report_progress(client):
            await Publisher(client, rollup, payer, spool.iterate_groups(), on_published, journal).run()
