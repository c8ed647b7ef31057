"""A pytest plug-in that assigns each test to one of the project's three test commands.

- The *quick* tests are what `uv run pytest` runs. They lie in the `testpaths` of `pyproject.toml`, and have neither
  the marker `engine` nor the marker `release`. This plug-in gives them the marker `quick`.
- `.ci/run` also runs every other test that lacks the marker `release`.
- `.ci/release` runs the tests with the marker `release`.
"""

import pytest

from sequencer.protocol import native
from tests.support.tools import ENGINE_IS_MISSING

QUICK = "quick"
WITHOUT_RELEASE = "not release"
"""The marker expression that `pyproject.toml` sets."""
REST_OF_CI = "not quick and not release"
"""The marker expression with which `.ci/run` continues after the quick tests."""

OTHER_COMMANDS = """\
These were the quick tests, which need no compiler. To run the others:
  uv run pytest tests/unit  runs any directory or file. Tests of the EVM need `uv run sequencer build` first.
  .ci/run                   installs the outside programs, and runs the linters and the tests for every change.
  .ci/release [PACKAGE]     runs the long tests and the campaigns, for one package or for all."""


def pytest_configure(config: pytest.Config) -> None:
    """Select the quick tests unless the command line names paths or markers."""
    if config.args_source is pytest.Config.ArgsSource.TESTPATHS and config.option.markexpr == WITHOUT_RELEASE:
        config.option.markexpr = QUICK


def pytest_itemcollected(item: pytest.Item) -> None:
    """Mark a quick test, and skip a test that needs the EVM engine if the machine has not compiled it."""
    if item.get_closest_marker("engine"):
        item.add_marker(pytest.mark.skipif(not native.IS_LOADED, reason=ENGINE_IS_MISSING))
    elif not item.get_closest_marker("release") and item.nodeid.startswith(tuple(item.config.getini("testpaths"))):
        item.add_marker(QUICK)


def pytest_unconfigure(config: pytest.Config) -> None:
    """End the output with the way to run the tests that were left out. pytest has printed its totals by now."""
    reporter = config.pluginmanager.get_plugin("terminalreporter")
    if reporter is None or not reporter.stats or hasattr(config, "workerinput"):
        return
    if config.option.markexpr == QUICK:
        reporter.write_line(OTHER_COMMANDS)
    elif config.option.markexpr == WITHOUT_RELEASE:
        reporter.write_line("Tests with the marker `release` were left out. Add `-m release` to run them.")
