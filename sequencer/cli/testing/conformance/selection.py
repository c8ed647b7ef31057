"""Select cases by extension, handler, rule and name, and show them without running them."""

import json
from collections.abc import Iterable, Sequence
from difflib import get_close_matches
from typing import TYPE_CHECKING

from sequencer.api.usage import CommandError
from sequencer.cli.output import print_json, print_lines

if TYPE_CHECKING:
    from sequencer.testing.conformance.results import Check
    from sequencer.testing.conformance.vectors import VectorFile


def require_binding_cases(
    checks: list[Check], exact: list[Check], handlers: list[str], rules: list[str], text: str
) -> None:
    """Refuse a filter that selects only regression cases, unless those are among `checks`."""
    from sequencer.testing.conformance.results import select_checks

    filters: dict[str, tuple[list[str], list[str], str]] = {f"--handler {name}": ([name], [], "") for name in handlers}
    filters |= {f"--rule {name}": ([], [name], "") for name in rules}
    filters[f"--case {text}" if text else "--vectors"] = ([], [], text)
    for option, arguments in filters.items():
        if select_checks(exact, *arguments) and not select_checks(checks, *arguments):
            raise CommandError(f"{option}: these cases rely on choices of this node; add --regression to run them")


def parse_required(text: str) -> set[str]:
    """Return the extensions that `--require` names, and those on which they build."""
    from sequencer.testing.conformance.scopes import SCOPES
    from sequencer_spec.generators.extensions import add_prerequisites
    from sequencer_spec.types.extension import Extension

    names = [name.strip() for name in text.split(",")]
    for name in names:
        if name not in SCOPES:
            raise CommandError(f"--require: unknown extension {name!r}; choose from {', '.join(SCOPES)}")
    return set(add_prerequisites(extension for extension in Extension if extension in names))


def select_required(checks: Iterable[Check], required: set[str] | None) -> list[Check]:
    """Return the checks that need only the `required` extensions. None stands for all."""
    return [check for check in checks if required is None or required.issuperset(check.extensions)]


def require_selected_handlers(checks: list[Check], required: list[Check], handlers: list[str]) -> None:
    """Refuse a pattern that matches only handlers which `--require` leaves out."""
    from sequencer.testing.conformance.results import select_checks

    for pattern in handlers:
        matching = select_checks(checks, [pattern], [], "")
        if matching and not select_checks(required, [pattern], [], ""):
            needed = min((check.extensions for check in matching), key=len)
            raise CommandError(f"--handler {pattern}: its cases need an extension; add {','.join(needed)} to --require")


def apply_filters(checks: list[Check], handlers: list[str], rules: list[str], text: str) -> list[Check]:
    """Return the checks that pass all filters. Refuse a filter that selects nothing, alone or with the others."""
    from sequencer.testing.conformance.results import select_checks

    for pattern in handlers:
        if not select_checks(checks, [pattern], [], ""):
            similar = get_close_matches(pattern, {check.handler for check in checks}, cutoff=0)
            raise CommandError(f"--handler: no handler of this run matches {pattern!r}; try {', '.join(similar)}")
    for name in rules:
        if not select_checks(checks, [], [name], ""):
            raise CommandError(f"--rule: no case has the rule {name!r}; a run with --json reports all ids")

    selected = select_checks(checks, handlers, rules, text)
    unused = [f"--handler {pattern}" for pattern in handlers if not select_checks(selected, [pattern], [], "")]
    unused += [f"--rule {name}" for name in rules if not select_checks(selected, [], [name], "")]
    if unused or not selected:
        option = unused[0] if unused else f"--case {text}"
        raise CommandError(f"{option}: no case matches this and the other filters; remove one of them")
    return selected


def print_case_list(checks: list[Check], *, as_json: bool) -> None:
    """Print the name and the rules of each case."""
    if as_json:
        fields = ("handler", "name", "rules", "extensions", "file")
        print_json({"cases": [{field: getattr(check, field) for field in fields} for check in checks]})
    else:
        print_lines(f"{check.handler}: {check.name} [{' '.join(check.rules)}]" for check in checks)


def print_single_case(checks: list[Check], files: Sequence[VectorFile], text: str | None, *, as_json: bool) -> None:
    """Print the only selected case, or the one whose whole name is `text`, as its file has it."""
    from msgspec import to_builtins

    check, *others = [check for check in checks if check.name == text] or checks
    if others:
        raise CommandError(
            f"--print: {1 + len(others)} cases match; see them with --list, and choose one with --handler and --case"
        )
    case = next(case for file in files if file.path == check.file for case in file.cases if case.name == check.name)
    document = {"handler": check.handler, "file": check.file, **to_builtins(case)}
    if as_json:
        print_json(document)
    else:
        print_lines(json.dumps(document, indent=2).split("\n"))
