"""The modules that are mutated, and the survivors that are accepted in the voting and commit rules."""

import tomllib
from pathlib import Path

import msgspec

from scripts.mutation.operators import Mutant, list_mutants
from scripts.mutation.runner import PACKAGE
from sequencer.protocol.errors import LocalError

AREAS = {
    "atomicity": [
        "execution/atomicity/*.py",
        "execution/extensions/development/*.py",
        "execution/extensions/directory/*.py",
        "execution/transfers/*.py",
    ],
    "executors": ["replica/executors/*.py"],
    "consensus": ["ordering/*.py", "ordering/consensus/*.py"],
    "engine": ["execution/*.py", "execution/extensions/*.py", "execution/engine/*.py", "execution/upgrades/*.py"],
    "lanes": ["ordering/lanes/*.py", "ordering/mempool/*.py", "ordering/mempool/pacers/*.py"],
    "objects": [
        "protocol/*.py",
        "protocol/chain/*.py",
        "protocol/codec/*.py",
        "protocol/crypto/*.py",
        "protocol/ethereum/*.py",
        "protocol/host/*.py",
        "protocol/items/*.py",
        "protocol/items/extensions/*.py",
    ],
    "proofs": ["protocol/light/*.py", "protocol/results/*.py", "protocol/state/*.py"],
    "replication": [
        "replica/*.py",
        "replica/certification/*.py",
        "replica/links/*.py",
        "replica/extensions/*.py",
        "replica/sync/*.py",
    ],
    "secured-rollups": [
        "execution/extensions/secured_rollups/*.py",
        "protocol/secured_rollups/*.py",
        "protocol/validity_proofs/*.py",
        "vm/extensions/secured_rollups/*.py",
    ],
    "staking": ["execution/extensions/staking/*.py"],
    "vms": [
        "vm/*.py",
        "vm/extensions/*.py",
        "vm/builtin/*.py",
        "vm/extensions/ethereum/*.py",
        "vm/extensions/execution_clients/*.py",
    ],
}
"""The modules of the pure core, as patterns under `sequencer/`, grouped into the areas that a run reports."""
CRITICAL_MODULES = (
    "ordering/consensus/voting_rules.py",
    "ordering/consensus/finality.py",
    "execution/atomicity/commit_rule.py",
    "execution/atomicity/verdicts.py",
)
"""The voting and commit rules. The vectors must catch each of their mutants that is not listed as equivalent."""
EQUIVALENT_FILE = Path(__file__).parents[2] / "specs" / "mutation" / "equivalent.toml"


class _Entry(msgspec.Struct, forbid_unknown_fields=True):
    reason: str
    mutants: tuple[str, ...]


def list_modules(area: str) -> list[str]:
    """Return the paths of an area's modules under `sequencer/`."""
    return sorted(file.relative_to(PACKAGE).as_posix() for pattern in AREAS[area] for file in PACKAGE.glob(pattern))


def read_mutants(module: str) -> list[Mutant]:
    """Return the mutants of the module with this path under `sequencer/`."""
    return list_mutants(module, (PACKAGE / module).read_text(encoding="utf-8"))


def read_equivalent(path: Path = EQUIVALENT_FILE) -> set[Mutant]:
    """Return the mutants that are listed as equivalent, or raise `LocalError` if an entry is invalid or outdated."""
    try:
        table = msgspec.convert(tomllib.loads(path.read_text(encoding="utf-8")), dict[str, list[_Entry]])
    except (tomllib.TOMLDecodeError, msgspec.ValidationError) as error:
        raise LocalError(f"{path}: {error}; the README beside it shows the format") from None
    equivalent: set[Mutant] = set()
    for module, entries in table.items():
        if module not in CRITICAL_MODULES:
            raise LocalError(f"{path}: {module} has no voting or commit rules; delete its entries")
        mutants = read_mutants(module)
        names = {name for entry in entries for name in entry.mutants}
        if outdated := sorted(names - {mutant.name for mutant in mutants}):
            raise LocalError(f"{path}: {module} has no mutant {outdated[0]!r}; update or delete the name")
        equivalent.update(mutant for mutant in mutants if mutant.name in names)
    return equivalent
