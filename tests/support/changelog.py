"""Read the changelog's incompatible changes, and find the public names that have gone without an upgrade step.

An entry announces a removal in a sentence such as "`chaos --minutes` is gone." or "`A` and `B.c` are gone.". A later
sentence of the same entry gives the upgrade step, and begins with one of `STEP_VERBS`.

An entry may omit the first words of a name, as long as no remaining name ends in the same words. `timeout` therefore
announces nothing while any function takes a timeout, whereas `Client.send(timeout)` does. The entry for a module, a
class, a command or a table of settings covers all that it contains.
"""

import re
from collections.abc import Iterable, Iterator

from scripts.public_names import Name, format_name, split_words

UNRELEASED = "Unreleased"
STEP_VERBS = ("Call", "Delete", "Import", "Pass", "Read", "Remove", "Rename", "Replace", "Run", "Set", "Use", "Write")

_SENTENCE_BREAK = re.compile(r"(?<=\.) (?=[A-Z`\[])")
_REMOVAL = re.compile(r"(.*?) (?:is|are) gone\b")


def read_incompatible_changes(changelog: str) -> dict[str, list[str]]:
    """Return the entries under "Incompatible changes" by version, newest first. Each is one line without emphasis."""
    changes = {}
    for version, section in re.findall(r"(?ms)^## (\S+)(.*?)(?=^## |\Z)", changelog):
        text = "".join(re.findall(r"(?ms)^### Incompatible changes$(.*?)(?=^### |\Z)", section))
        changes[version] = [" ".join(entry.replace("**", "").split()) for entry in re.split(r"(?m)^- ", text)[1:]]
    return changes


def find_silent_removals(before: set[Name], after: set[Name], entries: Iterable[str]) -> list[str]:
    """Return the names that have gone although no entry announces them. An owner stands for the names below it."""
    gone = [name for name in before - after if len(name) == 1 or name[:-1] in after]
    endings = [
        words
        for entry in entries
        for words in _list_announced(entry)
        if not any(_ends_with(name, words) for name in after)
    ]
    return sorted(format_name(name) for name in gone if not any(_ends_with(name, words) for words in endings))


def _list_announced(entry: str) -> Iterator[Name]:
    sentences = _SENTENCE_BREAK.split(entry)
    for index, sentence in enumerate(sentences):
        has_step = any(later.partition(" ")[0] in STEP_VERBS for later in sentences[index + 1 :])
        if has_step and (removal := _REMOVAL.match(sentence)):
            yield from map(split_words, re.findall(r"`(.*?)`", removal[1]))


def _ends_with(name: Name, words: Name) -> bool:
    return name[-len(words) :] == words
