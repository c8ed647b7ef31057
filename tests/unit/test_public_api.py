"""The public Python API. `mkdocs build --strict` also checks that every type in its signatures has an entry."""

import ast
import inspect
import re
from collections.abc import Iterator
from importlib import import_module
from textwrap import dedent

import pytest

from scripts.website.public_modules import PUBLIC_MODULES
from sequencer.sdk import BundleBuilder, Client, Sender
from sequencer.sdk.bridge import Bridge
from sequencer.sdk.evm import EvmClient
from sequencer.testing import Devnet
from tests.support.repository import ROOT, read_example

MAIN_METHODS = {
    BundleBuilder: ("add_leg", "build"),
    Client: ("fetch_genesis", "transact", "send", "send_and_wait", "wait_for_final", "get_state_proof"),
    Sender: ("send_nowait",),
    EvmClient: ("send_bundle",),
    Bridge: ("deposit", "start_withdrawal"),
    Devnet: ("attach", "control", "call_many"),
}


def list_private_imports(program: str) -> Iterator[str]:
    """Yield the names that a program imports from the project, but that are not public."""
    for node in ast.walk(ast.parse(program)):
        if not isinstance(node, ast.Import | ast.ImportFrom):
            continue
        for alias in node.names:
            path = f"{node.module}.{alias.name}" if isinstance(node, ast.ImportFrom) else alias.name
            if path in PUBLIC_MODULES or not path.startswith(("sequencer.", "p2p.")):
                continue
            module, _, name = path.rpartition(".")
            if module not in PUBLIC_MODULES or name not in import_module(module).__all__:
                yield path


def test_import_of_a_private_module_or_name_is_found() -> None:
    program = "from sequencer import vm\nfrom sequencer.sdk import Client, verification\nimport sequencer.replica"
    assert list(list_private_imports(program)) == ["sequencer.sdk.verification", "sequencer.replica"]


@pytest.mark.parametrize("directory", ["docs", "examples"])
def test_guides_and_examples_import_only_public_names(directory: str) -> None:
    programs = [(path, path.read_text()) for path in (ROOT / directory).rglob("*.py")]
    for path in (ROOT / directory).rglob("*.md"):
        for block in re.findall(r"```python[^\n]*\n(.*?)```", path.read_text(), re.DOTALL):
            programs.append((path, dedent(block)))
    assert programs
    assert [(path, name) for path, program in programs for name in list_private_imports(program)] == []


@pytest.mark.parametrize("path", PUBLIC_MODULES)
def test_public_module_is_listed_and_has_its_exports_and_examples(path: str) -> None:
    module = import_module(path)
    assert f"`{path}`" in (ROOT / "docs/index.md").read_text()
    assert f"reference/{path}.md" in (ROOT / "mkdocs.yml").read_text()
    assert [name for name in module.__all__ if not hasattr(module, name)] == []
    for name in PUBLIC_MODULES[path]:
        assert list(list_private_imports(read_example(getattr(module, name)))) == []


@pytest.mark.parametrize("owner", MAIN_METHODS)
def test_main_methods_list_their_errors(owner: type) -> None:
    for name in MAIN_METHODS[owner]:
        assert "\nRaises:\n" in (inspect.getdoc(getattr(owner, name)) or ""), name
