"""The behaviours that any host can run, by their names in `sequencer devnet --misbehave`."""

import importlib
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from difflib import get_close_matches
from functools import cache
from pathlib import Path

from sequencer.protocol.errors import LocalError
from sequencer.testing.byzantine.behaviour import Behaviour
from sequencer.testing.byzantine.closing_withholder import ClosingWithholder
from sequencer.testing.byzantine.epoch_forger import EpochForger
from sequencer.testing.byzantine.executors import (
    EquivocatingExecutor,
    FalseAttestations,
    FalseEarlyVerdicts,
    ForgedOutputs,
    ForgedSends,
    ForgedTransfers,
    LateVerdicts,
    ReplayedLists,
    StaleEarlyVerdicts,
    WithheldLists,
)
from sequencer.testing.byzantine.field_mutator import FieldMutator
from sequencer.testing.byzantine.flooding_peer import FloodingPeer
from sequencer.testing.byzantine.forging_certifier import ForgingCertifier
from sequencer.testing.byzantine.forging_server import ForgingServer
from sequencer.testing.byzantine.lanes import FalseHave, ForkingLane, UnscreenedLane, WithholdingLane
from sequencer.testing.byzantine.leaders import (
    CensoringLeader,
    EquivocatingLeader,
    LateProposer,
    SilentLeader,
    StallingLeader,
)
from sequencer.testing.byzantine.sandwiching_validator import SandwichingValidator
from sequencer.testing.byzantine.shares import FalseShares, FloodingShares, ForgingShareServer, WithheldShares
from sequencer.testing.byzantine.stale_replayer import StaleReplayer
from sequencer.testing.byzantine.voters import ConflictingVoter, EchoingVoter, SelectiveFinalizer

HOOKS = ("start", "on_epoch", "on_event", "on_effect", "rewrite")
"""The methods that a subclass of `Behaviour`, `RewritingLeader` or `RewritingExecutor` overrides."""
BEHAVIOURS: dict[str, type[Behaviour]] = {
    behaviour.name: behaviour
    for behaviour in (
        EquivocatingLeader,
        ConflictingVoter,
        SilentLeader,
        LateProposer,
        SelectiveFinalizer,
        WithholdingLane,
        ForkingLane,
        FalseHave,
        StaleReplayer,
        ForgingCertifier,
        CensoringLeader,
        FloodingPeer,
        ForgingServer,
        FieldMutator,
        ClosingWithholder,
        EpochForger,
        FalseShares,
        WithheldShares,
        ForgingShareServer,
        FloodingShares,
        UnscreenedLane,
        EchoingVoter,
        SandwichingValidator,
        StallingLeader,
        FalseAttestations,
        ForgedTransfers,
        ForgedOutputs,
        ForgedSends,
        EquivocatingExecutor,
        ReplayedLists,
        WithheldLists,
        LateVerdicts,
        StaleEarlyVerdicts,
        FalseEarlyVerdicts,
    )
}
SIMULATOR_BEHAVIOURS = ("slow_reader", "twins", "dead_executor", "forged_burns", "misleading_executor")
"""The names of the further behaviours that need the simulator's disks, network or workload."""

_registered: dict[str, type[Behaviour]] = {}


@contextmanager
def register_behaviour(behaviour: type[Behaviour]) -> Iterator[str]:
    """Yield a name under which `find_behaviour` finds a class in this process, even if no module exports it.

    Raises:
        LocalError: The class is not a `Behaviour`, or a hook is misspelt.
    """
    name = f"{behaviour.__module__}:{behaviour.__name__}"
    if name in _registered and _registered[name].__base__ is behaviour:
        yield name
        return
    if name in _registered:  # A function may return a different class of the same name for each node.
        name += f"-{len(_registered)}"
    _registered[name] = _name_behaviour(name, behaviour)
    try:
        yield name
    finally:
        del _registered[name]


def find_behaviour(
    name: str, known: Mapping[str, type[Behaviour]] = BEHAVIOURS, role: str | None = None
) -> type[Behaviour]:
    """Return a known behaviour, or import a user's `module:Class`. The module may be in the working directory.

    Raises:
        LocalError: The name is unknown or needs the simulator, the import fails, the class is not a `Behaviour`, a
            hook is misspelt, or `role` is given and the behaviour is for the other kind of node.
    """
    choices = ", ".join(choice for choice, behaviour in known.items() if role in (None, behaviour.role))
    if name not in known and name in SIMULATOR_BEHAVIOURS:
        raise LocalError(f"{name} needs the simulator; run `sequencer simulate --byzantine 1 --behaviours {name}`")
    if name not in known and ":" not in name:
        raise LocalError(f"unknown behaviour {name!r}; give a module:Class, or one of {choices}")
    found = known.get(name) or _registered.get(name) or _import_behaviour(name)
    if role not in (None, found.role):
        base = "ExecutorBehaviour" if role == "executor" else "Behaviour"
        raise LocalError(
            f"{name} is a behaviour of {found.role}s, not of {role}s; give a subclass of {base}, or one of {choices}"
        )
    return found


@cache
def _import_behaviour(name: str) -> type[Behaviour]:
    module, _, attribute = name.partition(":")
    if str(Path.cwd()) not in sys.path:
        sys.path.append(str(Path.cwd()))
    try:
        found = getattr(importlib.import_module(module), attribute, None)
    except ModuleNotFoundError as error:
        raise LocalError(f"{name}: {error}; name a module in the working directory or on PYTHONPATH") from error
    except Exception as error:
        raise LocalError(f"{name}: the import raised {type(error).__name__}: {error}") from error
    if found is None:
        raise LocalError(f"{name}: the module has no {attribute!r}; name a subclass of Behaviour or ExecutorBehaviour")
    return _name_behaviour(name, found)


def _name_behaviour(name: str, found: object) -> type[Behaviour]:
    """Check a user's class, and return a subclass that has this name."""
    if not (isinstance(found, type) and issubclass(found, Behaviour)):
        raise LocalError(f"{name}: expected a subclass of Behaviour or ExecutorBehaviour")
    _check_hooks(name, found)
    return type(found.__name__, (found,), {"name": name})  # Counters and reports use the name that the user gave.


def _check_hooks(name: str, behaviour: type[Behaviour]) -> None:
    """Raise `LocalError` if a public method looks like a hook but is none, so that no host would call it."""
    hooks = [hook for hook in HOOKS if hasattr(behaviour, hook)]
    for method in dir(behaviour):
        if method in hooks or method.startswith("_") or not callable(getattr(behaviour, method)):
            continue
        if method.startswith("on_") or get_close_matches(method.lower(), hooks, cutoff=0.8):
            raise LocalError(
                f"{name}: {method} is not a hook; use one of {', '.join(hooks)}, or name a helper _{method}"
            )
