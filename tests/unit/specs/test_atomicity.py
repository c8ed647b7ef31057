"""The VMs, operations and reason codes in specs/core/vms.md and atomicity.md match the code."""

from sequencer.protocol.items.outcome import Reason
from sequencer.vm.builtin import amm, key_value, transfer, withdrawal
from sequencer.vm.registry import BUILTIN_VMS
from tests.unit.specs.markdown import get_section, read_document, read_tables, strip_code

DOCUMENT = read_document("specs/core/atomicity.md") + read_document("specs/core/vms.md")


def read_rows(title: str, table: int = 0) -> list[list[str]]:
    return [[strip_code(cell) for cell in row] for row in read_tables(get_section(DOCUMENT, title))[table]]


def test_operations_match_the_built_in_vms() -> None:
    documented = {(row[0], row[1]) for row in read_rows("Built-in VMs")}
    own = {"key_value": (key_value,), "transfer": (transfer, withdrawal), "amm": (amm,), "data": ()}
    operations = {name: [name for module in modules for name in module.OPERATIONS] for name, modules in own.items()}
    assert documented == {(name, operation) for name, names in operations.items() for operation in names}
    assert set(own) == {name for name, vm in BUILTIN_VMS.items() if vm.make_factory is None}


def test_admission_reasons_are_listed_in_the_order_of_the_checks() -> None:
    documented = [row[1] for row in read_rows("A3b · Stateful checks", 0)]
    assert documented == [Reason(reason).value for reason in documented]
    sequence = ["SEQUENCE_USED", "SEQUENCE_GAP", "NOT_YET_VALID", "EXPIRED", "UNDERPRICED", "UNFUNDED"]
    assert documented == [*sequence, "STATE_FULL", "GAS_FULL", "PENDING_FULL", "TRANSFERS_FULL"]
