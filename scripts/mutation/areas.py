"""Read the files in `specs/mutation`, which assign modules to areas and give the reasons for survivors."""

from __future__ import annotations

import tomllib
from dataclasses import dataclass
from pathlib import Path
from typing import Literal, TypeAlias

import msgspec

from scripts.mutation.operators import Mutant, list_mutants
from scripts.mutation.runner import PACKAGE
from sequencer.protocol.errors import LocalError

DIRECTORY = Path(__file__).parents[2] / "specs" / "mutation"
Kind: TypeAlias = Literal["equivalent", "unspecified", "missed"]


class _Entry(msgspec.Struct, forbid_unknown_fields=True):
    kind: Kind
    reason: str
    mutants: tuple[str, ...] = ("",)
    """Names of mutants, functions or classes. The default covers the whole module or directory."""


@dataclass(frozen=True, slots=True)
class Area:
    """The mutants of one part of the protocol."""

    name: str
    mutants: dict[Mutant, Kind | None]
    """Each mutant, with the kind of its stated reason if it has one."""
    stale: list[str]
    """The names in the file that match no mutant, or only mutants that an earlier entry covers."""


def read_areas(directory: Path = DIRECTORY, prefixes: tuple[str, ...] = ("",)) -> list[Area]:
    """Return all areas, restricted to the modules whose paths start with one of `prefixes`, or raise `LocalError`."""
    areas = []
    for path in sorted(directory.glob("*.toml")):
        try:
            areas.append(_read_area(path, prefixes))
        except (tomllib.TOMLDecodeError, msgspec.ValidationError) as error:
            raise LocalError(f"{path}: {error}; the README beside it shows the format") from None
    return areas


def _read_area(path: Path, prefixes: tuple[str, ...]) -> Area:
    table = tomllib.loads(path.read_text(encoding="utf-8"))
    files = sorted(file for pattern in table.pop("modules", ()) for file in PACKAGE.glob(pattern))
    modules = {
        module: list_mutants(module, file.read_text(encoding="utf-8"))
        for file in files
        if (module := file.relative_to(PACKAGE).as_posix()).startswith(prefixes)
    }
    area = Area(path.stem, {mutant: None for mutants in modules.values() for mutant in mutants}, [])
    for place, entries in msgspec.convert(table, dict[str, list[_Entry]]).items():
        candidates = [mutant for module in modules if module.startswith(place) for mutant in modules[module]]
        for entry in entries:
            for name in entry.mutants:
                found = [each for each in candidates if _is_named(each, name) and area.mutants[each] is None]
                area.mutants.update(dict.fromkeys(found, entry.kind))
                if not found and place.startswith(prefixes):
                    area.stale.append(f"{place} {name}")
    return area


def _is_named(mutant: Mutant, name: str) -> bool:
    return name in ("", mutant.name, mutant.function, mutant.function.partition(".")[0])
