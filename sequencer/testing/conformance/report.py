"""Present results as text, JSON and JUnit XML."""

import re
import shlex
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import asdict
from textwrap import indent
from xml.etree import ElementTree

from sequencer.testing.conformance.results import Result
from sequencer.testing.conformance.scopes import ScopeResult
from sequencer.testing.conformance.vectors import Json

STATUSES = ("passed", "failed", "skipped")
MAX_FAILURES_SHOWN = 20
MAX_HANDLERS_NAMED = 3
_UNPRINTABLE = re.compile("[\x00-\x08\x0b-\x1f\x7f-\x9f\ud800-\udfff\ufffe\uffff]")


def is_success(results: list[Result]) -> bool:
    """Return whether at least one case passed and none failed."""
    counts = _count(results)
    return counts["passed"] > 0 and counts["failed"] == 0


def summarize(results: list[Result], scopes: Mapping[str, ScopeResult]) -> dict[str, Json]:
    """Return the output of `--json`."""
    return {
        "success": is_success(results),
        **_count(results),
        "missing_engine": _count_lacking_engine(results),
        "scopes": {name: asdict(scope) for name, scope in scopes.items()},
        "handlers": {name: _count(group) for name, group in _group_by_handler(results).items()},
        "rules": {rule: _count(group) for rule, group in _group_by_rule(results).items()},
        "failures": [_get_failure_fields(result) for result in results if result.status == "failed"],
        "skip_reasons": _count_skip_reasons(results),
    }


def format_text(results: list[Result], scopes: Mapping[str, ScopeResult], *, filtered_out: int) -> Iterator[str]:
    """Yield the first failures, one line for each reason for skips and for each scope, and the totals.

    One failure stands for all that have the same wrong fields in a handler, or else the same message. `filtered_out` is
    the number of cases that the user's filters have left out.
    """
    failures: defaultdict[tuple[str, ...], list[Result]] = defaultdict(list)
    for result in results:
        if result.status == "failed":
            symptom = (result.handler, *sorted(result.differences)) if result.differences else (result.message,)
            failures[symptom].append(result)
    for first, *others in list(failures.values())[:MAX_FAILURES_SHOWN]:
        more = f", and {len(others)} more case{'s' * (len(others) > 1)}" if others else ""
        yield f"FAILED {first.handler}: {first.name} [{' '.join(first.rules)}]{more}\n{indent(_explain(first), '  ')}\n"
    if len(failures) > MAX_FAILURES_SHOWN:
        yield "Further failures are omitted. Use --json or --junit for all of them, or --handler, --rule or --case.\n"
    yield from _format_skips(results)
    width = max(map(len, scopes), default=0)
    for name, scope in scopes.items():
        yield f"{name:<{width}}  {_describe_scope(scope)}"
    if filtered_out:
        yield f"The filters have left out {filtered_out} of the cases, so this run does not show conformance."
    yield _format_totals(results)


def _describe_scope(scope: ScopeResult) -> str:
    if scope.status == "passed":
        return f"passed all {scope.passed} cases"
    if not scope.handlers:
        return scope.status
    names = ", ".join(scope.handlers[:MAX_HANDLERS_NAMED])
    if len(scope.handlers) > MAX_HANDLERS_NAMED:
        names += f" and {len(scope.handlers) - MAX_HANDLERS_NAMED} more"
    return f"{scope.status} in {names}"


def _format_skips(results: list[Result]) -> Iterator[str]:
    """Yield one line for each reason for skips. The totals explain those for lack of the EVM engine."""
    by_reason: defaultdict[str, list[Result]] = defaultdict(list)
    for result in results:
        if result.is_unsupported:
            by_reason[result.message].append(result)
    for reason, skipped in by_reason.items():
        handlers = list(_group_by_handler(skipped))
        place = ", ".join(handlers) if len(handlers) <= MAX_HANDLERS_NAMED else f"{len(handlers)} handlers"
        yield f"skipped {len(skipped)} in {place}: {reason}"


def _format_totals(results: list[Result]) -> str:
    totals = _count(results)
    line = ", ".join(f"{count} {status}" for status, count in totals.items())
    if lacking := _count_lacking_engine(results):
        return f"{line}. Run `sequencer build` to include the {lacking} skipped for lack of the EVM engine."
    if not totals["passed"] and not totals["failed"]:
        return f"{line}. A run in which nothing passed is a failure."
    return line


def format_junit(results: list[Result], scopes: Mapping[str, ScopeResult]) -> bytes:
    """Return a JUnit XML report with one test suite per handler, and one whose properties describe the scopes."""
    root = ElementTree.Element("testsuites", _describe_suite("conformance", results))
    if scopes:
        summary = ElementTree.SubElement(root, "testsuite", _describe_suite("scopes", []))
        properties = ElementTree.SubElement(summary, "properties")
        for name, scope in scopes.items():
            ElementTree.SubElement(properties, "property", name=name, value=_describe_scope(scope))
    for handler, group in _group_by_handler(results).items():
        suite = ElementTree.SubElement(root, "testsuite", _describe_suite(handler, group))
        for result in group:
            name = f"{result.name} [{' '.join(result.rules)}]"
            case = ElementTree.SubElement(suite, "testcase", classname=handler, name=name, time=f"{result.seconds:.3f}")
            if result.status != "passed":
                tag = "failure" if result.status == "failed" else "skipped"
                text = _explain(result)
                ElementTree.SubElement(case, tag, message=text.partition("\n")[0]).text = text
    ElementTree.indent(root)
    return bytes(ElementTree.tostring(root, encoding="utf-8", xml_declaration=True)) + b"\n"


def _describe_suite(name: str, results: list[Result]) -> dict[str, str]:
    counts = _count(results)
    return {
        "name": name,
        "tests": str(len(results)),
        "failures": str(counts["failed"]),
        "skipped": str(counts["skipped"]),
        "time": f"{sum(result.seconds for result in results):.3f}",
    }


def _explain(result: Result) -> str:
    """Return the reason for a result, without the characters that would corrupt a terminal or an XML file."""
    fields = f" in {', '.join(result.differences)}" if result.differences else ""
    lines = [result.message.strip() + fields, *map(str, result.differences.values())]
    if result.status == "failed" and result.file is not None:
        options = shlex.join(["--handler", result.handler, "--case", result.name, "--print"])
        lines += [f"the input is in {result.file}", f"see it with {options}"]
    return _UNPRINTABLE.sub("?", "\n".join(lines))


def _count(results: Iterable[Result]) -> dict[str, int]:
    counts = Counter[str](result.status for result in results)
    return {status: counts[status] for status in STATUSES}


def _count_lacking_engine(results: list[Result]) -> int:
    return sum(result.lacks_engine for result in results)


def _count_skip_reasons(results: list[Result]) -> Counter[str]:
    return Counter(f"{result.handler}: {result.message}" for result in results if result.status == "skipped")


def _group_by_handler(results: list[Result]) -> dict[str, list[Result]]:
    groups = defaultdict(list)
    for result in results:
        groups[result.handler].append(result)
    return groups


def _group_by_rule(results: list[Result]) -> dict[str, list[Result]]:
    """Group by section, so that A8.1 and A8.2 count for A8, and sort A9 before A10."""
    groups = defaultdict(list)
    for result in results:
        for rule in {rule.split(".")[0] for rule in result.rules}:
            groups[rule].append(result)
    return dict(sorted(groups.items(), key=lambda item: re.sub(r"\d+", lambda n: n[0].zfill(4), item[0])))


def _get_failure_fields(result: Result) -> dict[str, object]:
    fields = asdict(result)
    del fields["lacks_engine"]  # It concerns only skipped checks.
    fields["difference"] = next(iter(fields["differences"].values()), None)
    return fields
