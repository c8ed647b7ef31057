"""The directories in which failed runs are kept until the user deletes them."""

import os
import tempfile
from pathlib import Path

from sequencer.testing.reports.model import Report
from sequencer.testing.reports.page import render_page

FAILURES_VARIABLE = "SEQUENCER_FAILURES"
DEFAULT_PARENT = ".sequencer/failures"


def make_failure_directory(name: str) -> Path:
    """Create a directory whose name starts with `name`. It is a temporary one if the usual parent is not writable."""
    parent = Path(os.environ.get(FAILURES_VARIABLE) or DEFAULT_PARENT).absolute()
    try:
        parent.mkdir(parents=True, exist_ok=True)
        return Path(tempfile.mkdtemp(prefix=f"{name}-", dir=parent))
    except OSError:
        return Path(tempfile.mkdtemp(prefix=f"sequencer-failure-{name}-"))


def write_report(report: Report, path: Path) -> str:
    """Write the page, and return the summary followed by its path."""
    path.write_text(render_page(report), encoding="utf-8")
    return f"{report.summarize()}\nThe full report is {path}"
