"""py-evm's Cancun interpreter on the sequencer's journal, with fixes for its known faults.

py-evm is no longer released. Nothing else imports it, so another engine would replace only this package.
"""

import logging
import sys

logging.getLogger("eth").setLevel(logging.WARNING)  # Otherwise a verbose root logger would record every gas charge.

import eth  # noqa: E402, F401

# The EVM nests 1,024 calls, each of which takes several frames. py_ecc, which py-evm imports, has raised the limit to
# 100,000, and that many frames can overflow the C stack.
sys.setrecursionlimit(12_288)
