"""Lay out the `--help` of a command, with its options in sections."""

from __future__ import annotations

import re
from typing import Any

from typer import Typer
from typer.core import TyperCommand

from sequencer.node.genesis import rollups

GENESIS_SECTION = "The genesis"
L1_SECTION = "Settling on an L1"
STORAGE_SECTION = "Storage"

_RANGE = r"(?:[-\d.e+]+<=?)?x[<>]=?[-\d.e+]+"
_RANGE_NOTE = re.compile(rf" *\[{_RANGE}\]|; {_RANGE}|{_RANGE}; ")
"""Matches typer's notes such as `[0<=x<=255]`. Few users reach those limits, and the error for a value names them."""


class SectionedCommand(TyperCommand):
    """A command whose plain help groups its options by `rich_help_panel`."""

    def format_options(self, ctx: Any, formatter: Any) -> None:
        sections: dict[str, list[tuple[str, str]]] = {"Arguments": [], "Options": []}
        for parameter in self.get_params(ctx):
            record = parameter.get_help_record(ctx)
            if record is None:
                continue
            usage, description = record
            title = getattr(parameter, "rich_help_panel", None) or f"{parameter.param_type_name.title()}s"
            sections.setdefault(title, []).append((usage, _RANGE_NOTE.sub("", description)))
            if description.startswith(rollups.HELP):
                sections["An entry of --rollups is NAME[:VM][:OPTION=VALUE]..."] = rollups.describe_entry()
        for title, records in sections.items():
            if records:
                with formatter.section(title):
                    formatter.write_dl(records)


def use_sections(app: Typer) -> None:
    """Give this layout to the commands of an application and of its groups, unless they have their own class."""
    for command in app.registered_commands:
        if command.cls in (None, TyperCommand):
            command.cls = SectionedCommand
    for group in app.registered_groups:
        assert group.typer_instance is not None
        use_sections(group.typer_instance)
