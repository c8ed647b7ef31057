"""The plug-ins that the cases use. `probe` makes whichever mistake a leg asks for."""

from sequencer_spec.execution.plugins import PluginVm
from sequencer_spec.execution.vm import LegView, Revert
from sequencer_spec.types.bundle import AccessMode
from sequencer_spec.types.primitives import StateValue

PLUGIN_DESCRIPTION = """
    [plugins] The cases with a plug-in assume the following.
    The node has version 1 of the plug-in `probe`, and no other plug-in. It is a table with the operations of the VM
    `transfer` and these, whose arguments are always well-formed:
    - `crash()` raises an unexpected error, and `refuse(code)` fails with that code.
    - `write(key, value)` writes without any check of its own. The VM cannot determine its keys.
    - `pad(length, ...)` writes that many zero bytes to kv/0, kv/1 and so on. The VM cannot determine its keys.
    - `output(prefix, count)` outputs 1 under the prefix followed by each decimal number below the count.
    - `total(amount, ...)` outputs their sum minus 1 as `value`, even if that is not a u64.
    - `follow(key)` reads an amount n and writes 1 to kv/<n>. It implies reading the key and writing kv/1.
    - `scan(prefix, count)` reads the prefix followed by each decimal number below the count, and implies these reads.
    - `move(source, target)` writes the amount of one key to another and deletes it. The VM cannot determine its keys.
    """


def _crash(view: LegView) -> None:
    raise ZeroDivisionError


def _refuse(view: LegView, code: str) -> None:
    raise Revert(code)


def _write(view: LegView, key: str, value: StateValue) -> None:
    view.store(key, value)


def _pad(view: LegView, *lengths: int) -> None:
    for index, length in enumerate(lengths):
        view.write(f"kv/{index}", bytes(length))


def _output(view: LegView, prefix: str, count: int) -> None:
    view.outputs |= {f"{prefix}{index}": 1 for index in range(count)}


def _total(view: LegView, *amounts: int) -> None:
    view.outputs["value"] = sum(amounts) - 1


def _follow(view: LegView, key: str) -> None:
    view.write(f"kv/{view.amount(key)}", 1)


def _list_scanned(prefix: str, count: int) -> list[tuple[str, AccessMode]]:
    return [(f"{prefix}{index}", AccessMode.READ) for index in range(count)]


def _scan(view: LegView, prefix: str, count: int) -> None:
    for key, _ in _list_scanned(prefix, count):
        view.read(key)


def _move(view: LegView, source: str, target: str) -> None:
    view.write(target, view.amount(source))
    view.write(source, 0)


PLUGIN_VMS = {
    "probe": PluginVm(
        "transfer",
        operations={
            "crash": _crash,
            "refuse": _refuse,
            "write": _write,
            "pad": _pad,
            "output": _output,
            "total": _total,
            "follow": _follow,
            "scan": _scan,
            "move": _move,
        },
        implied_keys={
            "follow": lambda key: [(key, AccessMode.READ), ("kv/1", AccessMode.WRITE)],
            "scan": _list_scanned,
        },
        dynamic_operations=("write", "pad", "move"),
    ),
    "private": PluginVm("transfer"),  # Only the executors of its rollup have it.
}
