"""Notice an adapter that implements an earlier protocol version.

Most cases have a genesis, which names its version, so such an adapter would fail thousands of them for one reason.
"""

from collections.abc import Callable
from dataclasses import replace
from functools import cache, partial

from sequencer.protocol.codec import decode_untyped, encode
from sequencer.protocol.version import OLDEST_PROTOCOL_VERSION, PROTOCOL_VERSION
from sequencer.testing.conformance.adapter import CommandAdapter
from sequencer.testing.conformance.results import AdapterStartError, CaseFailed, Check
from sequencer.testing.conformance.vectors import DEFAULT_DIRECTORY, from_hex, read_vector_file


def stop_at_earlier_version(checks: list[Check], adapter: CommandAdapter) -> list[Check]:
    """Return checks whose first failure raises `AdapterStartError` instead, if the adapter has an earlier version."""
    check_version = cache(partial(_check_version, adapter))

    def run(original: Callable[[], None]) -> None:
        try:
            original()
        except CaseFailed:
            check_version()
            raise

    return [replace(check, run=partial(run, check.run)) for check in checks]


def _check_version(adapter: CommandAdapter) -> None:
    valid_case = read_vector_file(DEFAULT_DIRECTORY / "genesis.json").cases[0]
    fields = decode_untyped(from_hex(valid_case.input["genesis"]), "genesis")
    assert isinstance(fields, tuple)

    def accepts(version: int) -> bool:
        output = adapter.ask("genesis", {"genesis": "0x" + encode((version, *fields[1:])).hex()})
        return isinstance(output, dict) and output.get("valid") is True

    if accepts(PROTOCOL_VERSION):
        return
    for version in range(PROTOCOL_VERSION - 1, OLDEST_PROTOCOL_VERSION - 1, -1):
        if accepts(version):
            raise AdapterStartError(
                f"--command: the adapter implements protocol version {version}, but this suite tests version "
                f"{PROTOCOL_VERSION}. Let it accept only {PROTOCOL_VERSION} in a genesis, and follow the rules that "
                f'the changelog lists under "If you maintain another implementation". Or run the suite of a release '
                f"with version {version}."
            )
