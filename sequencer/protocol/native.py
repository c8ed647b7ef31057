"""Load the extension module that `native/` builds. Contracts and validity rollups need it.

Hashes and signature checks use it if it has loaded. Otherwise they give the same results more slowly.
"""

from __future__ import annotations

from typing import NoReturn

from sequencer.protocol.errors import LocalError

FAILURE = "the EVM engine could not be built"
REMEDY = (
    "install Rust 1.94.1 or later (https://rustup.rs) and a C compiler, "
    "then run `uv sync --reinstall-package shared-sequencer-node` in a checkout or project, "
    "or repeat `uv tool install --reinstall` or `pip install`"
)

try:
    import _sequencer_evm as extension
except ImportError as error:
    LOAD_ERROR: str | None = f"{FAILURE}, because {error}; {REMEDY}"
    """Why the extension is missing and how to get it, or None if it has loaded. Otherwise `extension` raises it."""

    def __getattr__(name: str) -> NoReturn:
        raise LocalError(LOAD_ERROR, check="vm.missing") if name == "extension" else AttributeError(name)

else:
    LOAD_ERROR = None

__all__ = ["FAILURE", "LOAD_ERROR", "explain_missing_rollups", "extension", "require_engine"]


def require_engine(rollup: str) -> None:
    """Raise `LocalError` with the cause and the remedy if this installation cannot execute the named EVM rollup."""
    if LOAD_ERROR is not None:
        raise LocalError(f"rollup {rollup}: {LOAD_ERROR}", check="vm.missing")


def explain_missing_rollups() -> str:
    """Return the advice for a user whose network lacks the EVM rollups of the default devnet."""
    return LOAD_ERROR or "`sequencer devnet` has two unless --rollups says otherwise"
