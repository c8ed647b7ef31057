"""The Markdown tables that the benchmarks print."""

from scripts.support.tables import format_table


def test_table_rounds_numbers_and_leaves_missing_cells_empty() -> None:
    table = format_table([{"Name": "a", "Rate": 1_234.5678}, {"Name": "b", "Rate": 2.54}, {"Name": "c"}])
    assert table.splitlines() == ["| Name | Rate |", "|---|--:|", "| a | 1,235 |", "| b | 2.5 |", "| c |  |"]
