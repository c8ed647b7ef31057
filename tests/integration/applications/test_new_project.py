"""A project from `sequencer new`, with real forge and viem against a devnet."""

import json
import os
import shutil
import subprocess
from pathlib import Path

from sequencer.api.mnemonic import derive_key
from sequencer.cli.main import main
from tests.support.devnet import COMMAND_TIMEOUT_SECONDS, DevnetProcess
from tests.support.tools import NODE_MODULES, SOLC, TOOL_PATH, needs_foundry, needs_node

CROSSING_SCRIPT = """
import {CALLS} from "../src/ICalls.sol";
contract Cross { function run() external { CALLS.call(902, address(0), ""); } }
"""


def test_directory_with_files_is_left_unchanged(tmp_path: Path) -> None:
    (tmp_path / "foundry.toml").write_text("mine")
    assert main(["new", str(tmp_path)]) == 2
    assert [path.read_text() for path in tmp_path.iterdir()] == ["mine"]


@needs_node
@needs_foundry
def test_library_agrees_with_the_node_or_fails_and_the_script_leads_to_the_trace_of_an_abort(
    tmp_path: Path, devnet: DevnetProcess
) -> None:
    project = tmp_path / "project"
    assert main(["new", str(project)]) == 0
    (project / "node_modules").symlink_to(NODE_MODULES)
    for name in ("CallRules.t.sol", "MailboxRules.t.sol"):
        shutil.copy(Path(__file__).with_name(name), project / "test")
    false_invariant = (project / "test/Supply.t.sol").read_text().replace(" + getSupply(chains[1])", "")
    (project / "test/FalseSupply.t.sol").write_text(false_invariant)
    environment = os.environ | {"PATH": TOOL_PATH, "HOME": str(tmp_path), "FOUNDRY_SOLC": str(SOLC)}
    environment |= {"SEQUENCER_RPC": devnet.ready["rpc"], "PRIVATE_KEY": "0x" + derive_key(3).hex()}

    def run(*command: str, status: int = 0) -> str:
        result = subprocess.run(
            command, cwd=project, env=environment, capture_output=True, text=True, timeout=COMMAND_TIMEOUT_SECONDS
        )
        assert result.returncode == status, result.stdout + result.stderr
        return result.stdout

    (project / "script/Cross.sol").write_text(CROSSING_SCRIPT)
    run("forge", "build")
    suites = json.loads(run("forge", "test", "--json", "--threads", "1", status=1))
    (disproved,) = suites.pop("test/FalseSupply.t.sol:SupplyTest")["test_results"].values()
    assert disproved["reason"] == "the supply has changed"
    results = [each for suite in suites.values() for each in suite["test_results"].items()]
    assert len(results) == 55
    for name, result in results:
        is_explained = any(line.startswith("CrossChainTest: ") for line in result["decoded_logs"])
        expected = ("Failure", True) if "_refused_" in name else ("Success", False)
        assert (result["status"], is_explained) == expected, (name, result["reason"])
    script = "script/Cross.sol", "--rpc-url", f"{devnet.ready['rpc']}/evm/evm-a"
    assert "as in forge script" in run("forge", "script", *script, status=1)

    for _ in range(2):
        output = run("forge", "script", "script/Deploy.s.sol", "--broadcast", "--skip-simulation")
        counter = output.partition("contract Counter ")[2].split()[0]
        for rollup, total in (("evm-a", 0), ("evm-b", 5)):
            url = f"{devnet.ready['rpc']}/evm/{rollup}"
            assert int(run("cast", "call", counter, "total()", "--rpc-url", url), 16) == total

    assert "pass 1" in run("node", "--test", "test/devnet.test.mjs")
    output = run("node", "script/deploy.mjs")
    assert "still 930 and 70" in output
    _, *arguments = output.splitlines()[-1].split()
    assert "Token: insufficient balance" in devnet.run(*arguments).stdout

    environment["SEQUENCER_RPC"] = "http://127.0.0.1:0"
    assert "start `sequencer devnet" in run("forge", "test", "--match-contract", "BridgeTest", status=1)
