"""The contract that holds the L1 messages of an embedded EVM rollup (B11).

An *L1 message* is a hash that a contract leaves for a contract on the other layer. In either direction it is one
storage slot of `L1Messages`. A deposit sets the slot of a message from the L1, and every slot becomes a claim without
an amount, whose path a contract on the L1 can check.
"""

from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.primitives import Digest, RollupId

L1_MESSAGES_ADDRESS = (0xB0D9).to_bytes(20)
L1_MESSAGES_CODE = bytes.fromhex(
    "608060405234801561000f575f5ffd5b506004361061003f575f3560e01c80635922170e14610043578063a8c3708814610058578063fbd4"
    "f00a1461006b575b5f5ffd5b6100566100513660046101f2565b61007e565b005b6100566100663660046101f2565b6100b7565b61005661"
    "007936600461021a565b6100ea565b61009561008c338484610194565b60018154915590565b156100b357604051632092180f60e11b8152"
    "60040160405180910390fd5b5050565b6100cd6100c5338484610194565b5f8154915590565b6100b35760405163f058bfd960e01b815260"
    "040160405180910390fd5b604080513360208083019190915281830184905282518083038401815260608084018552815191830191909120"
    "60c088901b6001600160c01b03191660808501529086901b6bffffffffffffffffffffffff19166088840152600160ff1b17609c80840191"
    "9091528351808403909101815260bc9092019092528051910120610172906100c5565b61018f5760405163f058bfd960e01b815260040160"
    "405180910390fd5b505050565b604080516001600160a01b0394851660208083019190915293909416848201526060808501929092528051"
    "80850390920182526080909301909252815191012090565b80356001600160a01b03811681146101ed575f5ffd5b919050565b5f5f604083"
    "85031215610203575f5ffd5b61020c836101d7565b946020939093013593505050565b5f5f5f6060848603121561022c575f5ffd5b833567"
    "ffffffffffffffff81168114610243575f5ffd5b9250610251602085016101d7565b92959294505050604091909101359056"
)
"""The runtime code of `L1Messages.sol`. A rollup's first message installs it, so it needs no place in any genesis."""


def compute_message_slot(index: int, sender: bytes, recipient: bytes) -> bytes:
    """Return the 32-byte slot of a message from the L1, given the inbox index and two fields of its deposit."""
    return keccak(index.to_bytes(8) + sender + recipient)


def compute_message_id(rollup: RollupId, slot: bytes) -> Digest:
    """Return the id of the claim for the message in a 32-byte slot. Its last 20 bytes are the claim's payee."""
    return keccak(rollup.to_bytes(4) + slot)
