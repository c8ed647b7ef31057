"""Parse a list of L1 endpoints, whose URLs are secrets because providers put the API key in the path or the query.

Entries are separated by commas or white space. Each is an http(s) URL, `env:NAME` for the list in an environment
variable, or `file:PATH` for the list in a file. No message of this module repeats an entry that could be a URL.
"""

import os
import re
from pathlib import Path
from urllib.parse import unquote, urlsplit

from sequencer.api.user_files import read_text
from sequencer.protocol.errors import LocalError

MAX_ENDPOINTS = 16
MAX_FILE_BYTES = 1 << 16
MIN_SECRET_LENGTH = 6
"""The length from which a part of a URL is treated as a secret.

Shorter parts of a URL, such as `v2`, are no keys, and removing them would garble messages.
"""

_REFERENCE = re.compile(r"env:[A-Za-z_]\w*|file:(?!//).+")
_URL = re.compile(r"(?i)(\b[a-z][a-z0-9+]*://)(?:[^\s/,]*@)?([^\s/?#,'\"]*)(?:[^\s,'\"]|['\"]+(?=[\w/%~-]))*")
"""A quotation mark ends a URL, unless more of a path follows it."""


def split_urls(text: str) -> list[str]:
    """Split a list of endpoints without expanding `env:` and `file:`. Raise `LocalError` for a malformed entry."""
    entries = text.replace(",", " ").split()
    if not 0 < len(entries) <= MAX_ENDPOINTS:
        raise LocalError(f"expected 1 to {MAX_ENDPOINTS} endpoints")
    for number, entry in enumerate(entries, 1):
        if not (_REFERENCE.fullmatch(entry) or _is_url(entry)):
            raise LocalError(f"entry {number} is neither a URL such as http://127.0.0.1:8545, env:NAME nor file:PATH")
    return entries


def resolve_urls(text: str, directory: Path = Path()) -> list[str]:
    """Return the URLs in a list of endpoints with `env:` and `file:` expanded, or raise `LocalError`.

    A relative file is looked up in `directory`.
    """
    urls = []
    for entry in split_urls(text):
        if _is_url(entry):
            found = [entry]
        else:
            found = _read_reference(entry, directory).replace(",", " ").split()
        if not found or not all(map(_is_url, found)):
            raise LocalError(f"{entry} must hold http(s) URLs, separated by commas or white space")
        urls += found
    return urls


def make_absolute(text: str) -> str:
    """Return the list with absolute paths, so that it means the same in any directory. Raises like `split_urls`."""
    entries = split_urls(text)
    return ",".join(f"file:{Path(entry[5:]).absolute()}" if entry.startswith("file:") else entry for entry in entries)


def redact_urls(text: str) -> str:
    """Reduce every URL in a text to its scheme, host and port."""
    return _URL.sub(r"\1\2", text)


def hide_secrets(url: str) -> str:
    """Return one URL for a message. Unlike `redact_urls`, this keeps the short parts of its path, which name a node."""
    base, question_mark, _ = url.partition("?")
    parts = re.fullmatch(r"([^/]*//)?(?:[^/]*@)?([^/]*)(.*)", base, re.DOTALL)
    assert parts is not None
    path = re.sub(rf"[^/]{{{MIN_SECRET_LENGTH},}}", "...", parts[3])
    return f"{parts[1] or ''}{parts[2]}{path}{question_mark and '?...'}"


def remove_secrets(text: str, url: str) -> str:
    """Like `redact_urls`, but also remove the secret parts of `url` where a server has quoted them on their own."""
    parts = urlsplit(url)
    text = redact_urls(text)
    for secret in re.split(r"[/&=]", f"{parts.username or ''}/{parts.password or ''}/{parts.path}/{parts.query}"):
        if len(secret) >= MIN_SECRET_LENGTH:
            text = text.replace(secret, "...").replace(unquote(secret), "...")
    return text


def _is_url(entry: str) -> bool:
    try:
        parts = urlsplit(entry)
        return parts.scheme in ("http", "https") and bool(parts.hostname) and parts.port != 0 and entry.isprintable()
    except ValueError:
        return False


def _read_reference(entry: str, directory: Path) -> str:
    kind, _, name = entry.partition(":")
    if kind == "env":
        return os.environ.get(name, "")
    try:
        return read_text(directory / name, MAX_FILE_BYTES)
    except OSError as error:
        raise LocalError(f"cannot read {entry}: {error.strerror}") from None
