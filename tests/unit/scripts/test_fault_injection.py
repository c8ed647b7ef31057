"""Tests of the parsers in the fault-injection scenarios."""

from scripts.fault_injection.disk_failure import VOTE_LOG_SYNC
from scripts.fault_injection.duplicate_submission import find_executions


def test_every_commit_and_abort_counts_as_an_execution_but_an_inadmissible_copy_does_not() -> None:
    blocks = [
        {"height": height, "results": [{"index": 0, "id": "0x01", "status": status}]}
        for height, status in enumerate(["committed", "inadmissible", "aborted"], start=1)
    ]
    assert find_executions(blocks) == {"0x01": [(1, 0), (3, 0)]}


def test_only_successful_syncs_of_the_vote_log_are_counted() -> None:
    trace = """
12 fdatasync(11</tmp/x/val3/votes/00000001.log>) = 0
12 fdatasync(11</tmp/x/val3/votes/00000001.log>) = -1 EIO (Input/output error) (INJECTED)
13 fdatasync(12</tmp/x/val3/blocks/00000001.seg>) = 0
13 fdatasync(11</tmp/x/val3/votes/00000001.log> <unfinished ...>
"""
    assert len(VOTE_LOG_SYNC.findall(trace)) == 1
