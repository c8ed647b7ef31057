"""py-evm's Cancun interpreter on the sequencer's journal, with fixes for its known faults.

py-evm is no longer released. Nothing else imports it, so another engine would replace only this package.
"""

import sys

# py_ecc, which py-evm imports, raises the limit to 100,000. That many frames can overflow the C stack.
_previous_limit = sys.getrecursionlimit()
import eth  # noqa: E402, F401

sys.setrecursionlimit(max(_previous_limit, 12_288))  # The EVM nests 1,024 calls, each of which takes several frames.
