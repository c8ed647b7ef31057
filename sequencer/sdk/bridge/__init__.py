"""Move ether between the L1 and the rollups, force items through the L1, and exit from a dead network.

Example:
    async with Client(url, genesis) as client, L1Client("http://127.0.0.1:8545") as l1:
        bridge = await Bridge.connect(client, l1)
        await bridge.wait_for_entry(await bridge.deposit(key, "alpha", alice, 10**9))
        await bridge.wait_until_anchored(await bridge.start_withdrawal(alice, "alpha", payee, 10**8))
        await bridge.collect(key, payee)
"""

from sequencer.sdk.bridge.client import Bridge, collect_claims
from sequencer.sdk.bridge.contract import SettlementContract
from sequencer.sdk.bridge.l1 import L1Client, L1Error
from sequencer.sdk.bridge.relayer import Relayer

__all__ = ["Bridge", "L1Client", "L1Error", "Relayer", "SettlementContract", "collect_claims"]
