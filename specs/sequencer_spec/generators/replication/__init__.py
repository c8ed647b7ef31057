"""The vectors for what full nodes, executors and validators do with finalized blocks."""

from types import ModuleType

from sequencer_spec.generators.case import Case, Handler
from sequencer_spec.generators.replication import (
    bounds,
    catch_up,
    client_rollups,
    evidence,
    executors,
    followers,
    geth,
    members,
    outcomes,
    relays,
    restarts,
    submissions,
    watchers,
)
from sequencer_spec.generators.replication.scenario import Suite
from sequencer_spec.generators.replication.steps import (
    DESCRIPTION,
    EXECUTOR_DESCRIPTION,
    FLOOD_DESCRIPTION,
    SUBMISSION_DESCRIPTION,
    run_steps,
)


def _make_handler(name: str, description: str, *modules: ModuleType) -> Handler:
    """Return a handler that has the cases of these modules."""

    def list_cases() -> list[Case]:
        suite = Suite()
        for module in modules:
            module.add_cases(suite)
        return suite.list_cases()

    return Handler(name, description, run_steps, list_cases)


HANDLERS = [
    _make_handler("sync_steps", DESCRIPTION, followers, catch_up),
    _make_handler("member_steps", DESCRIPTION, members, evidence, restarts, outcomes),
    _make_handler("relay_steps", DESCRIPTION, relays),
    _make_handler("submission_steps", DESCRIPTION + SUBMISSION_DESCRIPTION, submissions),
    _make_handler("executor_steps", DESCRIPTION + EXECUTOR_DESCRIPTION, executors, watchers, geth, client_rollups),
    _make_handler("flood_steps", DESCRIPTION + EXECUTOR_DESCRIPTION + FLOOD_DESCRIPTION, bounds),
]
