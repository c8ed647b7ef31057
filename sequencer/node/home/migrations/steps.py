"""The step from each store format to the next. A step never changes once it is released, and is never removed."""

import re
import tomllib
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import Any, NamedTuple

import tomlkit
from tomlkit.container import Container
from tomlkit.items import Comment, Null, Table

from sequencer.node.home.config_file import parse_document


class Step(NamedTuple):
    """The changes from one store format to the next."""

    change_settings: Callable[[tomlkit.TOMLDocument], None] = lambda document: None
    """Edits the contents of `config.toml` in memory."""
    convert_files: Callable[[Path, Path], Iterable[float]] = lambda home, staging: ()
    """Reads a home, and writes each file that must be replaced to the same place in an empty staging directory.

    It changes nothing in the home, so it need not expect a crash. A staged directory must exist in the home too.
    It yields the fraction of its work that is done.
    """


def _comment_out_defaults(document: tomlkit.TOMLDocument) -> None:
    """Turn the values that nobody has chosen into comments, so that later defaults apply to the home."""
    defaults = tomllib.loads(Path(__file__).with_name("format_10_defaults.toml").read_text())
    if "response_budget_bytes" not in document.as_string():  # Release 0.7.0 has written the file.
        defaults["rpc"]["limits"]["max_write_seconds"] = 10.0
    _comment_out(document, defaults)


def _comment_out(table: Container, defaults: Mapping[str, Any]) -> None:
    for index, (key, item) in enumerate(table.body):
        if key is None or key.key not in defaults or key.is_dotted():
            continue
        if isinstance(item, Table):
            _comment_out(item.value, defaults[key.key])
        # A value with a comment beside it, or one that spans lines, is the user's work.
        elif item.unwrap() == defaults[key.key] and not item.trivia.comment and "\n" not in item.as_string():
            comment = tomlkit.comment(f"{key.key} = {item.as_string()}")
            comment.trivia.trail = item.trivia.trail
            table.body[index] = (None, comment)


def _remove_paying_gateway(document: tomlkit.TOMLDocument) -> None:
    """Delete `executor.pays_for_bundles`, with the comment lines that describe it."""
    table = document.get("executor", {})
    if "pays_for_bundles" not in table:
        return
    if isinstance(table, Table):
        body = table.value.body
        index = next(index for index, (key, _) in enumerate(body) if key is not None and key.key == "pays_for_bundles")
        while index > 0 and isinstance(body[index - 1][1], Comment):
            index -= 1
            body[index] = (None, Null())
    del table["pays_for_bundles"]


def _remove_key_from_executor(document: tomlkit.TOMLDocument) -> None:
    """Clear an executor's `l1.url` if it can hold a provider's key, which `init` has copied there without need."""
    l1 = document.get("l1", {})
    if not document.get("executor", {}).get("rollup") or l1.get("relayer_key_file"):
        return
    if re.search(r"://[^/\s,]*(@|\?|/[^\s,])", str(l1.get("url", ""))):
        l1["url"] = ""


def _change_settings_of_format_10(document: tomlkit.TOMLDocument) -> None:
    _remove_key_from_executor(document)
    _remove_paying_gateway(document)
    _comment_out_defaults(document)


STEPS: dict[int, Step] = {
    10: Step(change_settings=_change_settings_of_format_10),
}
"""The steps by the format from which they start."""


def convert_settings(text: bytes, formats: range) -> bytes:
    """Return a `config.toml` after the steps from these formats, or raise `ConfigError` if it is not TOML."""
    for number in formats:
        document = parse_document(text)
        STEPS[number].change_settings(document)
        text = document.as_string().encode()
    return text
