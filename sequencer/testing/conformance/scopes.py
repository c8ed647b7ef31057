"""Judge a run separately for each *scope*, which is the core or one extension."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal, TypeAlias

from sequencer.testing.conformance.results import Check, Result
from sequencer_spec.generators.requirements import CORE
from sequencer_spec.types.extension import PREREQUISITES, Extension

SCOPES = (CORE, *(extension.value for extension in Extension))
_NEEDING_ENGINE = {Extension.BRIDGE, Extension.ETHEREUM, Extension.DEVELOPMENT, Extension.VALIDITY_PROOFS}
"""The engine also runs the settlement contract and verifies validity proofs."""
ScopeStatus: TypeAlias = Literal["passed", "failed", "incomplete", "not supported", "not run"]


@dataclass(frozen=True, slots=True)
class ScopeResult:
    """What a run shows about the core or about one extension."""

    status: ScopeStatus
    passed: int = 0
    """The number of its cases that have passed."""
    handlers: tuple[str, ...] = ()
    """The handlers that have failed, or else those with a case that it needs and that has not passed."""


def judge_scopes(suite: Sequence[Check], results: Sequence[Result]) -> dict[str, ScopeResult]:
    """Return the result of each scope that has a case in `suite`, which lists the cases before any filter.

    A case belongs to every extension that it needs, except those on which another of them builds. An extension passes
    only if the core and its prerequisites do. It can pass without the cases that it shares with an unsupported
    extension, or with one for which this node lacks its EVM engine.
    """
    requested: set[str] = set()
    supported: set[str] = set()
    for result in results:
        requested.update(_list_scopes(result))
        if not result.is_unsupported:
            supported.update(_list_scopes(result))
    unsupported = requested - supported

    passed = {(result.handler, result.name) for result in results if result.status == "passed"}
    cases: list[Check | Result] = [*suite, *results]  # Only the results have the random cases.
    missing = [
        case for case in cases if (case.handler, case.name) not in passed and unsupported.isdisjoint(case.extensions)
    ]

    lacking_engine = {
        (result.handler, result.name)
        for result in results
        if result.lacks_engine and not _NEEDING_ENGINE.isdisjoint(result.extensions)
    }
    missing_otherwise = [case for case in missing if (case.handler, case.name) not in lacking_engine]

    judged = {}
    for scope in SCOPES:
        if not _list_handlers(scope, suite):
            continue
        if scope in supported:
            judged[scope] = _judge_supported(scope, results, missing if scope in _NEEDING_ENGINE else missing_otherwise)
        elif scope in unsupported:
            judged[scope] = ScopeResult("not supported")
        else:
            judged[scope] = ScopeResult("not run")
    return judged


def _judge_supported(scope: str, results: Sequence[Result], missing: Sequence[Check | Result]) -> ScopeResult:
    passed = sum(result.status == "passed" and scope in _list_scopes(result) for result in results)
    failures = [result for result in results if result.status == "failed"]
    if handlers := _list_handlers(scope, failures):
        return ScopeResult("failed", passed, handlers)
    for needed in (scope, *_list_prerequisites(scope), CORE):
        if handlers := _list_handlers(needed, missing):
            return ScopeResult("incomplete", passed, handlers)
    return ScopeResult("passed", passed)


def _list_handlers(scope: str, cases: Sequence[Check | Result]) -> tuple[str, ...]:
    return tuple(sorted({case.handler for case in cases if scope in _list_scopes(case)}))


def _list_scopes(case: Check | Result) -> tuple[str, ...]:
    implied = {needed for extension in case.extensions for needed in _list_prerequisites(extension)}
    return tuple(extension for extension in case.extensions if extension not in implied) or (CORE,)


def _list_prerequisites(scope: str) -> tuple[str, ...]:
    return next((needed for extension, needed in PREREQUISITES.items() if extension == scope), ())
