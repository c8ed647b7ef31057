"""Reduce the results of a case's steps to the part that binds every implementation."""

import json

from sequencer.testing.conformance.vectors import Binding, Json

_MESSAGE_FIELDS = ("sent", "published")


def select_binding(binding: Binding, expected: Json, actual: Json) -> tuple[Json, Json]:
    """Return copies of both outputs without the differences that the specification permits.

    Apart from what `binding` names, a node may repeat a message, reorder the messages of one step, and ban a peer in
    an earlier step. The parts of a malformed output are left as they are, so that the comparison reports them.
    """
    expected = _remove_ignored(expected, binding.ignored)
    actual = _remove_ignored(actual, binding.ignored)
    pairs = [
        (wanted, result)
        for wanted, result in zip(list_results(expected), list_results(actual), strict=False)
        if isinstance(wanted, dict) and isinstance(result, dict)
    ]
    earlier: list[Json] = []
    for index, (wanted, result) in enumerate(pairs):
        _postpone_early_bans(pairs[index:])
        for field in _MESSAGE_FIELDS:
            required = wanted.get(field, ())
            if isinstance(result.get(field), list | dict):
                result[field] = _remove_optional(result[field], required, earlier, binding.at_least)
            earlier += required
        _normalize(wanted, binding.only)
        _normalize(result, binding.only)
    return expected, actual


def list_results(output: Json) -> list[Json]:
    """Return the result of the startup, if the output has one, and those of the steps."""
    if isinstance(output, dict) and isinstance(output.get("steps"), list):
        return [output.get("start"), *output["steps"]]
    return output if isinstance(output, list) else [output]


def _get_type(message: Json) -> str:
    """Return the `type` of an object, or the first word of a text."""
    return str(message.get("type") if isinstance(message, dict) else message).partition(" ")[0]


def _remove_ignored(value: Json, ignored: frozenset[str], field: str = "") -> Json:
    """Return a copy without the keys and messages of ignored types. `field` is the key that holds `value`."""
    if isinstance(value, dict):
        return {key: _remove_ignored(value[key], ignored, key) for key in value if _get_type(key) not in ignored}
    if isinstance(value, list):
        kept = [element for element in value if field not in _MESSAGE_FIELDS or _get_type(element) not in ignored]
        return [_remove_ignored(element, ignored) for element in kept]
    return value


def _remove_optional(messages: Json, required: Json, earlier: list[Json], at_least: frozenset[str]) -> Json:
    """Remove the messages that a node may send in addition to the required ones."""

    def is_optional(message: Json) -> bool:
        return _get_type(message) in at_least or _identify(message) in map(_identify, (*earlier, *required))

    if isinstance(messages, dict):
        return {name: peers for name, peers in messages.items() if name in required or not is_optional(name)}
    missing = list(required)
    # A faulty version of a required message stays, so that the report shows the field that is wrong.
    absent = [_identify(message) for message in required if message not in messages]
    kept = []
    for message in messages:
        if message in missing:
            missing.remove(message)
            kept.append(message)
        elif not is_optional(message) or _identify(message) in absent:
            kept.append(message)
    return kept


def _identify(message: Json) -> Json:
    """Return what a message has in common with its repetitions."""
    if not isinstance(message, dict):
        return message
    return {key: value for key, value in message.items() if key not in ("to", "durable", "is_resend")}


def _postpone_early_bans(pairs: list[tuple[Json, Json]]) -> None:
    """Move each ban in the first actual result to the first step that expects it."""
    banned = pairs[0][1].get("banned")
    if isinstance(banned, list):
        for peer in list(banned):
            due = next((result for wanted, result in pairs if peer in wanted.get("banned", ())), None)
            if due is not None and due is not pairs[0][1]:
                banned.remove(peer)
                due["banned"] = sorted({peer, *due.get("banned", ())})


def _normalize(result: dict[str, Json], only: frozenset[str]) -> None:
    for field, value in list(result.items()):
        if (only and field not in only) or (field in ("banned", *_MESSAGE_FIELDS) and value in ([], {})):
            del result[field]
        elif field in _MESSAGE_FIELDS and isinstance(value, list):
            value.sort(key=lambda message: (_get_type(message), json.dumps(message, sort_keys=True)))
