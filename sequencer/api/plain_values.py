"""Let a command accept plain option values without pydantic, whose import takes a seventh of a short command's time.

typer loads that package for the first option of a command, even for one that was not given. Values that are not
plainly valid still go to typer, so it alone reports errors.
"""

from collections.abc import Callable
from functools import partial
from typing import Any, Literal, get_args, get_origin

from typer.core import TyperCommand


class PlainValueCommand(TyperCommand):
    """A command that converts texts, choices and whole numbers itself."""

    def __init__(self, *arguments: Any, **keywords: Any) -> None:
        super().__init__(*arguments, **keywords)
        parameter: Any
        for parameter in self.params:
            parameter.process_value = partial(_process_value, parameter, parameter.process_value)


def _process_value(parameter: Any, validate: Callable[[Any, Any], Any], context: Any, value: Any) -> Any:
    declared = parameter.type_descriptor
    info = declared.parameter_info
    if info.callback or info.parser or info.pattern or info.min_length or info.max_length:
        return validate(context, value)
    kind = declared.validation_annotation
    if value is None and not parameter.required:
        return None
    if kind is str and _is_text(value):
        return value
    if kind == list[str] and isinstance(value, list | tuple) and value and all(map(_is_text, value)):
        return list(value)
    if get_origin(kind) is Literal and _is_text(value) and value in get_args(kind):
        return value
    if kind is int and _is_whole_number(str(value)):
        number = int(value)
        if (info.min is None or info.min <= number) and (info.max is None or number <= info.max):
            return number
    return validate(context, value)


def _is_text(value: object) -> bool:
    return isinstance(value, str) and value.isascii()


def _is_whole_number(text: str) -> bool:
    return text.isascii() and text.isdecimal() and len(text) <= 20
