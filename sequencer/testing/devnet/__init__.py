"""Generate, run and test networks of real node processes.

`network` generates keys and a genesis, `directory` writes them to disk, `process` forks the nodes and `supervision`
monitors them. The `devnet` and `init` commands are built on these modules and handle their output. `api.Devnet` runs a
network from Python, and `faults` injects faults into it.
"""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from sequencer.testing.devnet.api import Devnet

__all__ = ["Devnet"]


def __getattr__(name: str) -> object:
    """Import `Devnet` on first use, because every command and every pytest run imports this package."""
    if name != "Devnet":
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from sequencer.testing.devnet.api import Devnet

    return Devnet
