"""A hanging trio test fails alone, and its report shows where it waits."""

import pytest

from tests.support.repository import ROOT

TESTS = """
import gc, threading
import pytest, trio

pytestmark = pytest.mark.timeout(1, func_only=True)

@pytest.fixture
async def stuck_teardown():
    yield
    await trio.sleep_forever()  # in a fixture

async def test_waiting():
    await trio.Event().wait()  # for an event

async def test_mock_clock(autojump_clock):
    while True: await trio.sleep(1_000)  # in virtual time

async def test_fixture(stuck_teardown):
    pass

def test_own_run():
    async def main():
        await trio.sleep_forever()  # in its own run
    trio.run(main)

async def test_busy_loop():
    while True: sum(range(10))  # without a checkpoint

def spin(depth):
    while depth == 0: sum(range(10))
    spin(depth - 1)

async def test_deep_call():
    spin(10)  # far above the interrupted frame

async def test_thread():
    await trio.to_thread.run_sync(threading.Event().wait)  # despite cancellation

@pytest.mark.timeout(60)
async def test_later(autojump_clock):
    gc.collect()
    await trio.sleep(1_000_000)
"""


@pytest.mark.release
def test_each_kind_of_hang_fails_only_its_own_test(pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    pytester.makeini("[pytest]\ntrio_mode = true\nfilterwarnings = error")
    pytester.makepyfile(TESTS)
    result = pytester.runpytest_subprocess(
        "-ppytest_trio.plugin", "-ppytest_timeout", "-ptests.support.hangs", timeout=120
    )
    result.assert_outcomes(failed=7, passed=1)
    for line in TESTS.splitlines():
        if "#" in line:
            assert line.strip() in result.stdout.str()
