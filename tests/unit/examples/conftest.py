"""Run each test of the Solana adapter in a thread of its own.

After these tests have run LiteSVM in a thread, opening RocksDB in that thread aborts the process. A node never does
both, because its execution client is another process, but a worker of pytest would.
"""

from concurrent.futures import ThreadPoolExecutor
from inspect import signature

import pytest


def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> bool | None:
    """Run a Solana test and return True, or return None to leave any other test to pytest."""
    if pyfuncitem.path.name != "test_solana.py":
        return None
    arguments = {name: pyfuncitem.funcargs[name] for name in signature(pyfuncitem.obj).parameters}
    with ThreadPoolExecutor(max_workers=1) as thread:
        thread.submit(pyfuncitem.obj, **arguments).result()
    return True
