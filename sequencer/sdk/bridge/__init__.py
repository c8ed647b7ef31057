"""Move ether between the L1 and the rollups, force items through the L1, and exit from a dead network.

Example:
    async with Client(url, genesis) as client, L1Client("http://127.0.0.1:8545") as l1:
        bridge = await Bridge.connect(client, l1)
        await bridge.wait_for_entry(await bridge.deposit(key, "alpha", alice, 10**9))
        await bridge.wait_until_anchored(await bridge.start_withdrawal(alice, "alpha", payee, 10**8))
        await bridge.collect(key, payee)

`l1` calls the endpoints, `scanner` reads the inbox from their logs, and `transactions` sends a payment at most once.
`vault` carries ether to and from attested Ethereum rollups.
A *journal* holds the signed transactions of one operation, so that the operation can be repeated after a crash.
"""

from sequencer.protocol.chain.epoch_change import EpochChange
from sequencer.protocol.chain.l1 import encode_l1_checkpoint
from sequencer.protocol.ethereum.withdrawals import WITHDRAWALS_ADDRESS
from sequencer.protocol.items.assets import ETHER
from sequencer.protocol.items.extensions.accusation import SignedCheckpoint, make_l1_offence
from sequencer.protocol.items.extensions.inbox import WEI_PER_GWEI
from sequencer.protocol.results.claims import Claim, ClaimProof
from sequencer.sdk.bridge.client import Bridge, PartialCollectionError, collect_claims
from sequencer.sdk.bridge.contract import DEFAULT_FREEZE_DELAY_SECONDS, ContractStatus, InboxRecord, SettlementContract
from sequencer.sdk.bridge.l1 import L1Block, L1Client, L1Error, L1Receipt
from sequencer.sdk.bridge.relayer import FeeBudget, PostedCheckpoint, Relayer, Turns
from sequencer.sdk.bridge.transactions import Fees, UnconfirmedError, wait_for_receipt
from sequencer.sdk.sending.journal import PaymentJournal, Signed

__all__ = [
    "DEFAULT_FREEZE_DELAY_SECONDS",
    "ETHER",
    "WEI_PER_GWEI",
    "WITHDRAWALS_ADDRESS",
    "Bridge",
    "Claim",
    "ClaimProof",
    "ContractStatus",
    "EpochChange",
    "FeeBudget",
    "Fees",
    "InboxRecord",
    "L1Block",
    "L1Client",
    "L1Error",
    "L1Receipt",
    "PartialCollectionError",
    "PaymentJournal",
    "PostedCheckpoint",
    "Relayer",
    "SettlementContract",
    "Signed",
    "SignedCheckpoint",
    "Turns",
    "UnconfirmedError",
    "collect_claims",
    "encode_l1_checkpoint",
    "make_l1_offence",
    "wait_for_receipt",
]
