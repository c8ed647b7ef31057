"""Take a release from git history, and describe it."""

import io
import re
import subprocess
import tarfile
from pathlib import Path

from tests.releases.samples import Release
from tests.support.repository import ROOT

PATHS = ("sequencer", "p2p", "native", "specs/sequencer_spec", "docs/examples/bundles")
"""The simulator imports the executable specification, and the bundle files become part of a sample."""
_FORMAT = re.compile(r'^(\w*(?:FORMAT|_VERSION)) = (\d+|"ssq-[\w-]+")$', re.MULTILINE)
_DEPLOYER = re.compile(r"^CREATE2_DEPLOYER_CODE = bytes\.fromhex\(.*?\)$", re.MULTILINE | re.DOTALL)


def extract_release(commit: str, tree: Path) -> Release:
    """Copy the source of a commit to a new directory. It is unchanged, apart from the CREATE2 deployer's bytecode."""
    full_commit = subprocess.check_output(["git", "rev-parse", "--verify", f"{commit}^{{commit}}"], cwd=ROOT, text=True)
    data = subprocess.check_output(["git", "archive", full_commit.strip(), *PATHS], cwd=ROOT)
    with tarfile.open(fileobj=io.BytesIO(data)) as archive:
        archive.extractall(tree, filter="tar")
    package = tree / "sequencer"
    _replace_deployer(package / "api/contracts/__init__.py")
    (version,) = re.findall(r'^__version__ = "(.*)"$', (package / "__init__.py").read_text(), re.MULTILINE)
    formats = {
        f"{path.relative_to(package)}:{name}": value.strip('"')
        for path in sorted(package.rglob("*.py"))
        for name, value in _FORMAT.findall(path.read_text())
    }
    return Release(version, full_commit.strip(), int(formats["protocol/version.py:PROTOCOL_VERSION"]), formats)


def _replace_deployer(module: Path) -> None:
    # That bytecode is another project's, and no option keeps it out of a genesis, in which it is only a state value.
    source, count = _DEPLOYER.subn('CREATE2_DEPLOYER_CODE = bytes.fromhex("fe")', module.read_text())
    assert count == 1, f"{module} no longer defines the deployer's code"
    module.write_text(source)
