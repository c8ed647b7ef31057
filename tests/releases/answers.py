"""Save what a release has answered about its history, and find what a later release no longer answers."""

import re
from collections.abc import Collection, Iterator
from typing import Any

import msgspec

from sequencer.testing.rpc import CallError
from tests.releases.program import Network, Program

ANSWERS_FILE = "answers.json"
COMMAND = "command"
"""The endpoint of a question that a command answers. Its method is then the command, and its result is all lines."""

IGNORED_FIELDS: dict[str, set[str]] = {
    # The node keeps these in memory, and only for recent bundles.
    "seq_getTransactionReceipt": {"failures"},
    "seq_getBundleReceipt": {"failures", "gossip", "waited_for", "verdict_path", "expected", "actual"},
    "bundle trace": {"failures", "gossip", "waited_for", "verdict_path", "expected", "actual"},
}
"""The fields that describe the node's present instead of the history, by method."""
_TIMES = re.compile(r"(?<=\d)( at \S+Z|, [\d.]+ s later)(?=: )")
"""The times that the steps of `bundle trace` lack up to 0.9.0."""
_PATH = re.compile(r"(fast path|ordinary path|took \w+ blocks?): ")
"""The beginning of the step of `bundle trace` that puts `verdict_path` into words, in any release."""


class Answer(msgspec.Struct, frozen=True):
    """A question about the history, with the result that the recording release gave."""

    endpoint: str
    method: str
    params: list[Any] | dict[str, Any]
    result: Any


def ask(program: Program, network: Network, endpoint: str, method: str, params: list[Any] | dict[str, Any]) -> Any:
    """Return the result of an RPC call, or the lines of a command."""
    if endpoint == COMMAND:
        return program.run_lines(*method.split(), *params)
    return network.call(endpoint, method, params)


def read_answers(program: Program) -> list[Answer]:
    return msgspec.convert(program.read_json(ANSWERS_FILE), list[Answer])


def list_losses(program: Program, network: Network, answers: list[Answer]) -> list[str]:
    """Ask each question again, and describe the first part of each earlier result that the new one lacks."""
    losses = []
    for answer in answers:
        try:
            result = ask(program, network, answer.endpoint, answer.method, answer.params)
        except (CallError, AssertionError) as error:
            loss: str | None = str(error)
        else:
            loss = next(find_differences(answer.result, result, IGNORED_FIELDS.get(answer.method, ())), None)
        if loss is not None:
            losses.append(f"{answer.endpoint} {answer.method} {answer.params}: {loss}")
    return losses


def find_differences(old: object, new: object, ignored: Collection[str] = (), path: str = "$") -> Iterator[str]:
    """Describe each part of a JSON value that a newer one does not contain. Only objects may have gained members."""
    if isinstance(old, dict) and isinstance(new, dict):
        for name in [name for name in old if name not in ignored]:
            if name in new:
                yield from find_differences(old[name], new[name], ignored, f"{path}.{name}")
            else:
                yield f"{path}.{name} is gone"
    elif isinstance(old, list) and isinstance(new, list) and len(old) == len(new):
        for index, (old_element, new_element) in enumerate(zip(old, new, strict=True)):
            yield from find_differences(old_element, new_element, ignored, f"{path}[{index}]")
    elif isinstance(old, str) and isinstance(new, str) and _is_reworded(old, new):
        return
    elif type(old) is not type(new) or old != new:
        yield f"{path} was {old!r:.200}, and is {new!r:.200}"


def _is_reworded(old: str, new: str) -> bool:
    """Return whether two texts are the same step of `bundle trace` in the words of different releases."""
    return old == _TIMES.sub("", new) or bool(_PATH.match(old) and _PATH.match(new))
