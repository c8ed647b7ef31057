"""Log files that somebody else has touched, or whose disk was full."""

import errno

from sequencer.node.monitoring.logs import open_rotating_file


def test_a_deleted_log_comes_back_and_still_rotates(tmp_path):
    path = tmp_path / "log"
    with open_rotating_file(path, max_bytes=10) as log:
        log.info("one")
        path.unlink()
        for line in ("two", "three", "four"):
            log.info(line)
    assert (path.with_suffix(".1").read_text(), path.read_text()) == ("three\n", "four\n")


def test_a_line_begins_on_its_own_after_a_torn_one(tmp_path, monkeypatch):
    path = tmp_path / "log"
    path.write_text("on")

    def tear():
        with path.open("a") as file:
            file.write("fo")
        raise OSError(errno.ENOSPC, "the disk is full")

    with open_rotating_file(path) as log:
        log.info("two")
        log.info("three")
        with monkeypatch.context() as patch:
            patch.setattr(log.handlers[0].stream, "write", lambda text: tear())
            log.info("four")
        log.info("five")
    assert path.read_text().splitlines() == ["on", "two", "three", "fo", "five"]
