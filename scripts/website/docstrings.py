"""A Griffe extension that renders the `Example:` section of a docstring as code, and not as a paragraph."""

from __future__ import annotations

import re
from typing import Any

import griffe

EXAMPLE = re.compile(r"^Example:\n(?=    (?!```))", re.MULTILINE)


class CodeExamples(griffe.Extension):
    """Insert the blank line that Markdown requires before an indented code block."""

    def on_instance(self, *, obj: griffe.Object, **_: Any) -> None:
        if obj.docstring is not None:
            obj.docstring.value = EXAMPLE.sub("**Example**\n\n", obj.docstring.value)
