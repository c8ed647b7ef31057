"""Reword an error so that it names the option or argument that the user typed.

Nodes, the SDK and the test tools start an error with the name of a field, such as `$.nonce_key` or `params.fraction`.
A field belongs to the command's parameter of the same name, unless `RENAMED_FIELDS` lists it. Any other path stays as
it is, because it points into the user's own JSON.
"""

import re
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from typer.core import TyperGroup

from sequencer.protocol.primitives import NAME_PATTERN

_ARGUMENTS = "legs[0].operations[0].arguments"
RENAMED_FIELDS: Mapping[str, Mapping[str, str]] = {
    "account send": {
        "payer": "--from",
        "legs[0].rollup": "--rollup",
        f"{_ARGUMENTS}[0]": "--asset",
        f"{_ARGUMENTS}[1]": "--to",
        f"{_ARGUMENTS}[2]": "--amount",
    },
    "account pay": {"payer": "--from", f"{_ARGUMENTS}[0]": "--to", f"{_ARGUMENTS}[1]": "--amount"},
    "bridge": {"payer": "--from"},
    "bundle publish": {"payer": "--from"},
    "rollup": {"payer": "--key"},
    "stake": {"payer": "--key"},
}
"""For each command or group, the fields that it fills from a parameter with another name."""
_COMMANDS_WITH_JSON = (("bundle", "send"), ("bundle", "simulate"), ("bridge", "force"), ("query", "rpc"))
"""The commands that take JSON from the user, whose fields can have the names of unrelated options."""

_FIELD_PATTERNS = (
    re.compile(r"(?P<subject>Invalid value for '(?P<field>[^']+)'(?: / '[^']+')*): "),
    re.compile(r"(?P<subject>(?:\$\.|params\.|rollup\.)?(?P<field>[-\w.\[\]]+)): "),
    re.compile(r".*? at (?P<subject>\$\.(?P<field>[\w.\[\]]+))"),
)
"""The ways in which typer, a decoder and a node that rejects a transaction name a field."""
_REPEATABLE_VALUE = re.compile(r"[-+\w.,%]{1,24}")
"""Matches the values that an error may repeat. Keys, mnemonics and URLs can be secret, and never match."""
_LIBRARY_PHRASES = {
    r"[Ee]xpected `?(?:int|float)`? <= (\S+?)(?:\.0)?(?!\S)": r"must be at most \1",
    r"[Ee]xpected `?(?:int|float)`? >= (\S+?)(?:\.0)?(?!\S)": r"must be at least \1",
    r"[Ee]xpected `?str`? of length <= (\d+)": r"must have at most \1 characters",
    rf"[Ee]xpected `?str`? matching regex {re.escape(repr(NAME_PATTERN.pattern))}": (
        "must start with a letter and have 1..32 characters from [a-z0-9-]"
    ),
    r"Input should be a valid \w+, unable to parse string as": "must be",
    r"Input should be less than or equal to": "must be at most",
    r"Input should be greater than or equal to": "must be at least",
    r"Input should be": "must be",
    r"Value error, ": "",
}
"""Plain words for the messages of msgspec and typer."""


class _TypedParameter(NamedTuple):
    label: str
    """The option as the user spelt it, or the argument's name in the usage line."""
    value: object


def reword_error(root: TyperGroup, arguments: Sequence[str], message: str) -> str:
    """Return an error's message in the words of the command line that caused it."""
    for phrase, replacement in _LIBRARY_PHRASES.items():
        message = re.sub(phrase, replacement, message)
    if tuple(arguments[:2]) in _COMMANDS_WITH_JSON and "$." in message:
        return message
    parameters = _find_typed_parameters(root, arguments)
    for pattern in _FIELD_PATTERNS:
        match = pattern.match(message)
        if match is None or match["field"] not in parameters:
            continue
        label, value = parameters[match["field"]]
        if match["subject"] == label:  # The command has worded this error itself.
            break
        before = message[: match.start("subject")]
        after = message[match.end("subject") :]
        is_value_shown = f"'{value}'" in after or after.endswith(f"got {value}") or after.startswith(f": {value} ")
        if isinstance(value, str) and _REPEATABLE_VALUE.fullmatch(value) and not is_value_shown:
            label += f" {value}"
        return before + label + after
    return message


def find_command(root: TyperGroup, arguments: Sequence[str]) -> tuple[Any, list[str]]:
    """Return the command or group that a command line starts with, and the words that name it."""
    command: Any = root
    path: list[str] = []
    for word in arguments:
        if not isinstance(command, TyperGroup) or word not in command.commands:
            break
        path.append(word)
        command = command.commands[word]
    return command, path


def _find_typed_parameters(root: TyperGroup, arguments: Sequence[str]) -> dict[str, _TypedParameter]:
    """Return the parameters on a command line, which may be invalid, under every name that an error can give them."""
    command, path = find_command(root, arguments)
    words = list(arguments[len(path) :])
    spellings = {word.partition("=")[0] for word in words}
    context = command.context_class(
        command, resilient_parsing=True, **(root.context_settings | command.context_settings)
    )
    values, _, _ = command.make_parser(context).parse_args(words)

    typed = {}
    for parameter in command.params:
        value = values.get(parameter.name)
        if value in (None, ()):
            continue
        if parameter.param_type_name == "argument":
            labels = [parameter.metavar]
        else:
            labels = [*parameter.opts, *parameter.secondary_opts]
        label = next((candidate for candidate in labels if candidate in spellings), labels[0])
        field = label.lstrip("-").replace("-", "_").lower()
        for name in (parameter.name, field, *labels):
            typed[name] = _TypedParameter(label, value)
    for depth in range(len(path)):
        renamed = RENAMED_FIELDS.get(" ".join(path[: depth + 1]), {})
        for field, label in renamed.items():
            if label in typed:
                typed.setdefault(field, typed[label])
    return typed
