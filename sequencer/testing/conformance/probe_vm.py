"""The plug-in `probe`, which makes whichever mistake a leg asks for. The vectors of `execution_plugins` define it."""

from typing import Any

from sequencer.vm.builtin.context import LegContext, Revert
from sequencer.vm.definition import VMDefinition
from sequencer.vm.registry import BUILTIN_VMS


def _crash(context: LegContext, arguments: tuple[Any, ...]) -> None:
    raise ZeroDivisionError


def _refuse(context: LegContext, arguments: tuple[Any, ...]) -> None:
    raise Revert(arguments[0])


def _write(context: LegContext, arguments: tuple[Any, ...]) -> None:
    context.set(*arguments)


def _pad(context: LegContext, arguments: tuple[Any, ...]) -> None:
    for index, length in enumerate(arguments):
        context.set(f"kv/{index}", bytes(length))


def _output(context: LegContext, arguments: tuple[Any, ...]) -> None:
    prefix, count = arguments
    context.outputs.update({f"{prefix}{index}": 1 for index in range(count)})


def _total(context: LegContext, arguments: tuple[Any, ...]) -> None:
    context.outputs["value"] = sum(arguments) - 1


def _follow(context: LegContext, arguments: tuple[Any, ...]) -> None:
    context.set(f"kv/{context.get_amount(arguments[0])}", 1)


def _scan(context: LegContext, arguments: tuple[Any, ...]) -> None:
    prefix, count = arguments
    for index in range(count):
        context.get(f"{prefix}{index}")


def _move(context: LegContext, arguments: tuple[Any, ...]) -> None:
    source, target = arguments
    context.set(target, context.get_amount(source))
    context.set(source, 0)


_OPERATIONS = {
    "crash": _crash,
    "refuse": _refuse,
    "write": _write,
    "pad": _pad,
    "output": _output,
    "total": _total,
    "follow": _follow,
    "scan": _scan,
    "move": _move,
}
PROBE = VMDefinition(
    operations={**BUILTIN_VMS["transfer"].operations, **_OPERATIONS}, dynamic_operations=("write", "pad", "move")
)
