"""The guide to testing Solidity with pytest works in a project that has the compiler, but not OpenZeppelin."""

from pathlib import Path

import pytest

from sequencer.protocol.errors import LocalError
from sequencer.sdk.evm import compile_contracts
from tests.support.guides import read_blocks
from tests.support.tools import NODE_MODULES, needs_engine, needs_node

GUIDE = "solidity-with-pytest"


@needs_engine
@needs_node
@pytest.mark.release
@pytest.mark.guide("solidity-with-pytest", "sequencer new", "Write the tests")
def test_project_of_the_guide_passes_its_tests(terminal, monkeypatch):
    Path("counter").mkdir()
    Path("node_modules").unlink(missing_ok=True)
    monkeypatch.chdir("counter")
    terminal.run("sequencer new")
    Path("node_modules").mkdir()
    Path("node_modules/solc").symlink_to(NODE_MODULES / "solc")
    for name, section in (("conftest.py", "Compile and deploy"), ("test_counter.py", "Write the tests")):
        (source,) = read_blocks(GUIDE, section, "python")
        Path(name).write_text(source)
    terminal.follow("Write the tests")

    Path("Gold.sol").write_text('import "@openzeppelin/contracts/token/ERC20/ERC20.sol";')
    with pytest.raises(LocalError, match="npm install @openzeppelin/contracts"):
        compile_contracts(Path("Gold.sol"))
