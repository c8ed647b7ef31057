"""Run `sequencer conformance --client` in the test's process."""

import json
from contextlib import redirect_stdout
from io import StringIO
from pathlib import Path
from typing import Any

from sequencer.api.encoding import encode_json
from sequencer.cli.main import main
from sequencer.testing.conformance.client.samples import Samples


def check_client(directory: Path, command: str, samples: Samples, case: str = "") -> Any:
    """Return the JSON report of the cases whose name contains `case`."""
    path = directory / "samples.json"
    path.write_text(encode_json(samples))
    with redirect_stdout(StringIO()) as output:
        status = main(["conformance", "--client", command, "--samples", str(path), "--case", case, "--json"])
    report = json.loads(output.getvalue())
    assert status == (0 if report["success"] else 1)
    return report
