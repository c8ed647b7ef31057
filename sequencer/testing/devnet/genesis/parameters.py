"""Apply the `--param` option, which sets protocol parameters in a new genesis."""

from __future__ import annotations

from collections.abc import Sequence
from difflib import get_close_matches

import msgspec

from sequencer.protocol.errors import LocalError
from sequencer.protocol.parameters import Parameters


def override_parameters(parameters: Parameters, entries: Sequence[str]) -> Parameters:
    """Apply `NAME=VALUE` entries. Raise `LocalError` for an unknown name or a value outside its range."""
    fields = {field.name: field.type for field in msgspec.structs.fields(Parameters)}
    changes = {}
    for entry in entries:
        name, _, value = entry.partition("=")
        if name not in fields:
            close = get_close_matches(name, fields, 1)
            remedy = f"did you mean {close[0]}?" if close else f"choose from {', '.join(fields)}"
            raise LocalError(f"--param {entry}: unknown parameter; {remedy}")
        try:
            changes[name] = msgspec.convert(value, fields[name], strict=False)
        except msgspec.ValidationError as error:
            raise LocalError(f"--param {entry}: {error}") from None
    changed = msgspec.structs.replace(parameters, **changes)
    changed.verify("--param")
    return changed
