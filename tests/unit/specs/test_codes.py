"""The specifications list exactly the reasons, error codes and operations that the code defines."""

import ast
import re

from sequencer.api.errors import ErrorCode
from sequencer.protocol.items.extensions.wrapper import INVALID_WRAPPER
from sequencer.protocol.items.outcome import Reason
from sequencer.vm.registry import BUILTIN_VMS
from tests.support.repository import ROOT, get_sources
from tests.unit.specs.markdown import (
    Section,
    get_section,
    read_document,
    read_extended_table,
    read_tables,
    split_sections,
    strip_code,
)

VMS = read_document("specs/core/vms.md")
_CODE = re.compile(r"[A-Z]{3,}(?:_[A-Z]+)*\Z")


def find_raised_codes(source: str) -> set[str]:
    """Return the upper-case strings passed as the first argument of any call, such as `Revert`."""
    return {
        node.args[0].value
        for node in ast.walk(ast.parse(source))
        if isinstance(node, ast.Call) and node.args and isinstance(node.args[0], ast.Constant)
        if isinstance(node.args[0].value, str) and _CODE.match(node.args[0].value)
    }


def read_codes(section: Section) -> set[str]:
    """Return the codes that the tables of a section list, in their first two columns."""
    cells = [strip_code(cell) for table in read_tables(section) for row in table for cell in row[:2]]
    return {cell for cell in cells if _CODE.match(cell)}


def test_documented_reasons_match_the_code() -> None:
    assert sorted(strip_code(row[0]) for row in read_extended_table("Reason")) == sorted(Reason)


def test_revert_codes_in_the_documents_match_the_code() -> None:
    paths = [*get_sources("sequencer/execution"), *get_sources("sequencer/vm")]
    raised = {code for path in paths for code in find_raised_codes(path.read_text())}
    documented = read_codes(get_section(VMS, "Conditions")) | read_codes(get_section(VMS, "Built-in VMs"))
    operations, *_ = read_tables(get_section(read_document("specs/extensions/staking.md"), "K1b · Staking operations"))
    documented |= {code for row in operations for code in re.findall(r"`([A-Z_]+)`", row[2])}
    documented |= read_codes(get_section(read_document("specs/extensions/directory.md"), "A51 · Registration"))
    documented |= read_codes(get_section(read_document("specs/extensions/directory.md"), "A52 · The keys of executors"))
    assert documented == raised


def test_failure_codes_of_ethereum_transactions_match_the_code() -> None:
    names = (
        "execution/atomicity/evm_bundles.py",
        "vm/extensions/ethereum/mailbox.py",
        "vm/extensions/ethereum/legs.py",
        "protocol/ethereum/admission.py",
    )
    raised = {code for name in names for code in re.findall(r'"([A-Z_]{4,})"', (ROOT / "sequencer" / name).read_text())}
    # The VM imports this code, because a gateway's index needs it too.
    raised.add(INVALID_WRAPPER)
    documented = read_codes(get_section(read_document("specs/extensions/ethereum/evm.md"), "A32 · Commit and abort"))
    documented |= read_codes(
        get_section(read_document("specs/extensions/ethereum/wrappers.md"), "A47 · External EVM rollups")
    )
    assert documented | {"BUSY", "EXPIRED", "OVERSIZE"} == raised  # The last two are reasons for a rejection.


def test_scanner_finds_a_new_revert_code() -> None:
    assert find_raised_codes("raise Revert('NEW_CODE', 'a', 'b')\nx = Reason('x')\nf('lower')") == {"NEW_CODE"}


def test_operations_in_the_documents_match_the_code() -> None:
    (rows, _) = read_tables(next(s for s in split_sections(VMS) if s.title == "Built-in VMs"))
    documented = {strip_code(row[1]) for row in rows}
    assert documented == {operation for vm in BUILTIN_VMS.values() for operation in vm.operations}


def test_error_codes_in_rpc_match_the_code() -> None:
    (rows,) = read_tables(get_section(read_document("specs/extensions/rpc.md"), "Errors"))
    assert {(int(row[0]), strip_code(row[1])) for row in rows} == {(int(code), code.name) for code in ErrorCode}
