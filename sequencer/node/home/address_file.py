"""Keep a node's address book in its home, where it survives restarts and upgrades."""

from pathlib import Path

import msgspec
import trio
from structlog.typing import FilteringBoundLogger

from p2p.address_book import AddressBook
from sequencer.node.store.disk import Disk
from sequencer.protocol.errors import StoreError

ADDRESS_BOOK_FILE = "address_book.json"
SAVE_SECONDS = 2.0


def read_address_book(home: Path, log: FilteringBoundLogger) -> AddressBook:
    """Return the saved book, or an empty one if the file is missing or damaged."""
    try:
        return AddressBook.from_bytes((home / ADDRESS_BOOK_FILE).read_bytes())
    except FileNotFoundError:
        return AddressBook()
    except (OSError, ValueError, msgspec.DecodeError) as error:
        log.warning("address_book_unusable", reason=str(error))
        return AddressBook()


async def save_address_book(home: Path, book: AddressBook, disk: Disk, log: FilteringBoundLogger) -> None:
    """Write the book soon after each change, until cancelled. The node keeps running if a write fails."""
    saved_version = 0
    while True:
        await trio.sleep(SAVE_SECONDS)
        if book.version != saved_version:
            saved_version = book.version
            try:
                await trio.to_thread.run_sync(disk.replace, home / ADDRESS_BOOK_FILE, book.to_bytes())
            except (OSError, StoreError) as error:
                log.warning("address_book_unusable", reason=str(error))
