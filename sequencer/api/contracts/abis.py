"""Find the ABIs with which `sequencer bundle trace` and the dashboard decode calls, events and errors."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

from sequencer.api.contracts import list_contracts, load_contract
from sequencer.api.user_files import FileError, read_json
from sequencer.protocol.ethereum.hashing import keccak

PROJECT_DIRECTORIES = (Path("out"), Path("artifacts"))
"""Where forge and Hardhat write their artifacts, relative to the working directory."""
MAX_ARTIFACT_BYTES = 16 << 20
_SELECTOR_BYTES = {"function": 4, "error": 4, "event": 32}


class AbiMember(NamedTuple):
    """A function, event or error, with its parameters in the JSON format of an ABI."""

    kind: str
    selector: bytes
    """The first four bytes of a call or of revert data, or the first topic of a log."""
    name: str
    inputs: Sequence[Mapping[str, Any]]
    outputs: Sequence[Mapping[str, Any]]


def list_project_signatures() -> list[AbiMember]:
    """Return the signatures that the project in the working directory has compiled so far."""
    return [signature for path in PROJECT_DIRECTORIES if path.is_dir() for signature in read_signatures(path)]


@cache
def list_included_signatures() -> Sequence[AbiMember]:
    """Return the signatures of the contracts that come with this package."""
    return [signature for name in list_contracts() for signature in parse_abi(load_contract(name).abi)]


def read_signatures(path: Path) -> list[AbiMember]:
    """Return the signatures in an ABI file, an artifact, or a directory of those, whose other files are ignored.

    Raises:
        FileError: `path` is a file that does not hold JSON.
    """
    if path.is_dir():
        signatures = []
        for file in sorted(path.rglob("*.json")):
            if file.is_file() and file.parent.name != "build-info":
                with suppress(FileError):
                    signatures += read_signatures(file)
        return signatures
    try:
        content: Any = read_json(path, MAX_ARTIFACT_BYTES)
        return list(parse_abi(content if isinstance(content, list) else content["abi"]))
    except OSError, ValueError, LookupError, TypeError, AttributeError:
        return []


def parse_abi(abi: Iterable[Mapping[str, Any]]) -> Iterator[AbiMember]:
    """Yield the functions, events and errors of an ABI."""
    for entry in abi:
        if (kind := entry["type"]) in _SELECTOR_BYTES:
            digest = keccak(f"{entry['name']}{format_tuple(entry['inputs'])}".encode())
            outputs = entry.get("outputs", [])
            format_tuple(outputs)  # Malformed outputs must fail here, where the caller can skip their file.
            yield AbiMember(kind, digest[: _SELECTOR_BYTES[kind]], entry["name"], entry["inputs"], outputs)


def format_tuple(parameters: Sequence[Mapping[str, Any]]) -> str:
    """Return the types of ABI parameters as in a signature, such as `(string,(uint8,bool)[])`."""
    types = (field["type"].replace("tuple", format_tuple(field.get("components", ()))) for field in parameters)
    return f"({','.join(types)})"
