"""Find the journals of the user's open payments, also if no node answers.

A journal's name depends on the network and on the resolved accounts, which only a node can supply. Each journal
therefore also has a *description* of its command, with which a command that fails early can rule it out.
"""

import os
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from hashlib import sha256
from itertools import count
from pathlib import Path
from typing import TYPE_CHECKING

from sequencer.api.file_lookups import is_absent
from sequencer.protocol.directories import get_state_root

if TYPE_CHECKING:
    from sequencer.protocol.chain.genesis import Genesis

DEPLOYMENT_JOURNAL = "deployment.json"
"""The journal of `init`, which lies beside the new network's files."""

_NETWORK_ID = re.compile(r"[0-9a-f]{64}")
_MEANS = {
    *("url", "l1", "as_json", "wait", "collect", "preflight", "genesis", "genesis_file", "trust", "pin_genesis"),
    *("keys", "private_key", "l1_key", "passphrase_file", "payer", "encrypt", "gas_limit", "escape", "no_wait"),
    "attempts",
}
"""The parameters that say how to make a payment, and that a repetition may change."""
_NOTATIONS = {
    "hex": r"0x[0-9a-fA-F]*",
    "number": r"[0-9]+",
    "ether": r"[0-9.]+ether",
    "name": r"[\w-]+",
    "file": r".*(/.*|\.pem|\.json)",
}


@dataclass
class JournalSearch:
    """What a command knows about the place of its journal. Each field that it sets rules out further journals."""

    description: Mapping[str, str] = field(default_factory=dict)
    """That of the command. It is empty unless the command pays."""
    directory: Path | None = None
    """The directory of the network's journals, once a node has named the network."""
    path: Path | None = None
    """The journal's file, once the command knows it."""

    @property
    def may_find(self) -> bool:
        """Whether the command is one that can have a journal."""
        return bool(self.description) or self.path is not None

    def find(self, *, is_usage_error: bool) -> Path | None:
        """Return a file or directory that may have a failed command's payment open, or None if certainly none has."""
        if self.path is not None:
            return None if is_absent(self.path) else self.path
        if not self.description:
            return None
        try:
            paths = list_journals(self.directory)
        except OSError as error:
            return Path(error.filename)
        return next((path for path in paths if self._may_own(path, is_usage_error)), None)

    def _may_own(self, path: Path, is_usage_error: bool) -> bool:
        from sequencer.sdk.sending.journal import DamagedJournalError, read_journal

        try:
            if description := read_journal(path).description:
                return not are_different(description, self.description)
        except FileNotFoundError:
            return False
        except OSError, DamagedJournalError:
            pass
        # The file is unreadable or from 0.9.0. It can be of any command, except one whose arguments are never accepted.
        return not is_usage_error


def iterate_journal_paths(
    directory: Path, values: tuple[object, ...], earlier_values: tuple[object, ...] = ()
) -> Iterator[Path]:
    """Yield the existing journals of the payment with these values, and then paths for a new one without end.

    `earlier_values` are those after which an earlier release has named the same payment, if it has used others.
    """
    name = _name_journal(values)
    known_names = (name, _name_journal(earlier_values)) if earlier_values else (name,)
    yield from (path for path in list_journals(directory) if path.name.startswith(known_names))
    yield directory / f"{name}.json"
    for number in count(1):
        yield directory / f"{name}-{number}.json"


def _name_journal(values: tuple[object, ...]) -> str:
    return sha256(repr(values).encode()).hexdigest()


def get_payments_directory(genesis: Genesis) -> Path:
    """Return the directory of a network's journals. It outlasts an upgrade, so that a retry does not pay again."""
    return get_state_root() / genesis.network_id.hex() / "payments"


def list_journals(directory: Path | None = None) -> list[Path]:
    """Return the journals in a network's directory, or those of all networks. Raise `OSError` if some may be hidden."""
    if directory is None:
        networks = [path for path in _list_entries(get_state_root()) if _NETWORK_ID.fullmatch(path.name)]
        return [path for network in networks for path in list_journals(network / "payments")]
    return [path for path in _list_entries(directory) if path.suffix == ".json"]


def _list_entries(directory: Path) -> list[Path]:
    try:
        return sorted(directory.iterdir())  # `list_matches` would take a broken link for an empty directory.
    except OSError:
        if is_absent(directory):
            return []
        raise


def delete_journals(genesis: Genesis) -> None:
    """Forget the open payments of a network whose history no longer exists, or raise `OSError`."""
    from sequencer.api.durable_files import delete_file

    for path in list_journals(get_payments_directory(genesis)):
        delete_file(path)


def explain_unwritable(directory: Path, error: OSError) -> str:
    """Return the message for a failure below the state directory. Another one would hide the open payments."""
    try:
        can_move = not list_journals()
    except OSError:
        can_move = False
    if can_move:
        remedy = "make it writable, or set XDG_STATE_HOME to a directory that is"
    else:
        remedy = "make that same directory available and writable again (a new one would lack its payments)"
    return f"{error.filename or directory}: {error.strerror}; the command keeps its state in {directory}, so {remedy}"


def describe_command(name: str, parameters: Mapping[str, object]) -> dict[str, str]:
    """Return the description of a command, which has `NOTATION:HASH` for each parameter that defines its payment."""
    description = {key: _describe_value(value) for key, value in parameters.items() if key not in _MEANS}
    exact = {"command": name} | ({"label": str(parameters["label"])} if "label" in parameters else {})
    return description | {key: f"exact:{_hash(text)}" for key, text in exact.items()}


def are_different(first: Mapping[str, str], second: Mapping[str, str]) -> bool:
    """Return whether two descriptions are of different payments.

    Only values in the same notation can show that, because a name and an address, for example, may be one account.
    """
    pairs = ((first[key].partition(":"), second[key].partition(":")) for key in first.keys() & second.keys())
    return any(one[0] == other[0] and one != other for one, other in pairs)


def _describe_value(value: object) -> str:
    if value is None:
        return "default:"
    if isinstance(value, list | tuple):
        notations, _, hashes = zip(*(_describe_value(part).partition(":") for part in (None, *value)), strict=True)
        return f"{_hash(repr(notations))}:{_hash(repr(hashes))}"
    text = str(value)
    notation = next((name for name, pattern in _NOTATIONS.items() if re.fullmatch(pattern, text)), "text")
    if notation == "file":
        text = os.path.basename(text)  # The repetition may run in another directory.
    return f"{notation}:{_hash(text.lower() if notation == 'hex' else text)}"


def _hash(text: str) -> str:
    return sha256(text.encode(errors="surrogatepass")).hexdigest()[:16]
