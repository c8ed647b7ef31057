"""Griffe extensions that adapt examples and attributes for the reference."""

import re
from typing import Any

import griffe

EXAMPLE = re.compile(r"^Example:\n(?=    (?!```))", re.MULTILINE)


class CodeExamples(griffe.Extension):
    """Insert the blank line that Markdown requires before an indented code block."""

    def on_instance(self, *, obj: griffe.Object, **_: Any) -> None:
        if obj.docstring is not None:
            obj.docstring.value = EXAMPLE.sub("**Example**\n\n", obj.docstring.value)


class HiddenValues(griffe.Extension):
    """Hide the value of an attribute if it is an implementation detail. Type aliases and plain defaults remain."""

    def on_attribute_instance(self, *, attr: griffe.Attribute, **_: Any) -> None:
        is_set_by_constructor = attr.labels == {"instance-attribute"}  # A field is a class attribute too.
        if is_set_by_constructor or isinstance(attr.value, griffe.ExprDict | griffe.ExprIfExp):
            attr.value = None
