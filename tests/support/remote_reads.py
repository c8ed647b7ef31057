"""Two contracts that report what a call sees on its own chain and on another one."""

from typing import NamedTuple

from sequencer.api.encoding import to_hex
from sequencer.sdk.abi import encode_call

ORACLE = bytes.fromhex("36601457425f52436020525f5460405260605ff35b425f5500")
"""With calldata, stores the time in slot 0. Without, returns the time, the block number and that slot."""
READER = bytes.fromhex("365f5f3760a05f365f61b0d35afa504260205260806020f3")
"""Passes its input on to `Calls`, and returns its own time and the three words of `ORACLE`."""


class Reading(NamedTuple):
    """The output of `READER`."""

    time: int
    remote_time: int
    remote_number: int
    updated_at: int


def make_read(reader: bytes, chain_id: int, oracle: bytes) -> dict[str, str]:
    """Return the call object with which `READER` asks `ORACLE` on another chain."""
    data = encode_call("staticcall(uint256,address,bytes)", chain_id, oracle, b"")
    return {"to": to_hex(reader), "data": to_hex(data)}


def parse_reading(output: str) -> Reading:
    """Decode the hexadecimal output of `READER`."""
    return Reading(*(int(output[start : start + 64], 16) for start in range(2, len(output), 64)))
