"""Where the author of a plug-in finds its exceptions, on each kind of rollup."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from sequencer.testing import wait_until
from tests.support.devnet import DevnetProcess, start_devnet
from tests.support.plugins import write_distribution

pytestmark = pytest.mark.release

SOURCE = """\
from sequencer import vm

def crash(context, arguments):
    return {}["missing"]

BROKEN = vm.VMDefinition(version="1", operations={**vm.TRANSFER_OPERATIONS, "crash": crash})
"""
ERROR = "KeyError: 'missing' (broken_vm.py, line 4)"
ROLLUPS = "alpha,mine:broken,far:broken:executors=1,safe:broken:executors=1:security=optimistic"


@pytest.fixture(scope="module")
def devnet(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DevnetProcess]:
    directory = tmp_path_factory.mktemp("plugin-exceptions")
    write_distribution(directory / "site", "broken-vm", {"broken": "broken_vm:BROKEN"})
    (directory / "site/broken_vm.py").write_text(SOURCE)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYTHONPATH", str(directory / "site"))
        with start_devnet(directory, "--validators", "1", "--rollups", ROLLUPS) as process:
            patch.undo()
            yield process


@pytest.mark.parametrize(("rollup", "node"), [("mine", "val0"), ("far", "far-0"), ("safe", "safe-0")])
def test_exception_has_its_file_and_line_in_the_trace_and_in_the_log(
    devnet: DevnetProcess, tmp_path: Path, rollup: str, node: str
) -> None:
    legs = [
        {"rollup": "alpha", "signer": "alice", "operations": [{"name": "transfer", "arguments": ["gold", "bob", 1]}]},
        {"rollup": rollup, "signer": "alice", "operations": [{"name": "crash", "arguments": []}]},
    ]
    draft = tmp_path / "bundle.json"
    draft.write_text(json.dumps({"payer": "alice", "legs": legs}))
    bundle_id = json.loads(devnet.run("bundle", "send", str(draft), "--json").stdout)["id"]

    lines = [line.strip() for line in devnet.run("bundle", "trace", bundle_id).stdout.splitlines()]
    assert lines[lines.index("operation 0: crash()") + 1].endswith(ERROR)

    nodes = (*devnet.ready["validators"], *devnet.ready["executors"])
    log = next(Path(each["home"]) / "node.log" for each in nodes if each["name"] == node)
    wait_until(lambda: bundle_id[2:] in log.read_text(), 60, "the exception is logged")
    (event,) = (json.loads(line) for line in log.read_text().splitlines() if bundle_id[2:] in line)
    assert (event["event"], event["error"]) == ("vm_error", ERROR)
