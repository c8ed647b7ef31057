"""The transactions from which the checks build their blocks, since only a chain's author can make any."""

from pathlib import Path
from typing import Annotated

from msgspec import Meta, Struct

from sequencer.api.encoding import Hex, from_json
from sequencer.api.user_files import FileError, read_json
from sequencer.protocol.errors import DecodeError, LocalError
from sequencer.protocol.items.extensions.client_legs import make_binding
from sequencer.protocol.items.extensions.wrapper import MAX_WRAPPER_GAS

MAX_FILE_BYTES = 16 << 20
BINDING = make_binding(bytes(32))
"""The memo of the samples, which is `sequencer:` and 64 zeros."""


class Samples(Struct, frozen=True, forbid_unknown_fields=True):
    """Transactions for a client's genesis. Each has the memo `BINDING` unless it says otherwise."""

    gas: Annotated[int, Meta(ge=1, le=MAX_WRAPPER_GAS)]
    """The gas limit of each transaction."""
    first: Hex
    """A transaction that succeeds."""
    second: Hex
    """A transaction that succeeds only after `first`. Its result shows whether `first` has taken effect."""
    failing: Hex
    """A transaction with the sender and the nonce of `first` that fails while it runs, such as an overdraft."""
    plain: Hex
    """The same as `first`, but signed without a memo."""
    misbound: Hex
    """The same as `first`, but signed with other text before the binding in its memo."""
    forged: Hex | None
    """The same as `first` with a wrong signature, or None if the chain has no signatures."""


def read_samples(path: Path) -> Samples:
    """Read a JSON file, or raise `LocalError`."""
    try:
        return from_json(read_json(path, MAX_FILE_BYTES), Samples, "samples")
    except (OSError, FileError, DecodeError) as error:
        problem = f"{path}: {error}" if isinstance(error, DecodeError) else error
        fields = ", ".join(Samples.__struct_fields__)
        raise LocalError(f"--samples: {problem}; name a JSON file with the fields {fields}") from None
