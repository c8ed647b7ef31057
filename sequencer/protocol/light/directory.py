"""Verification of the directory, which lists the rollups and executors that have joined since the genesis (A50)."""

from sequencer.protocol.chain.directory import DIRECTORY_KEY, amend_genesis, decode_directory, hash_directory
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.errors import VerificationError
from sequencer.protocol.light.chain import decode_file
from sequencer.protocol.light.state import VerifiedState
from sequencer.protocol.primitives import SYSTEM_NAMESPACE


def verify_directory(data: bytes, proven: VerifiedState, genesis: Genesis) -> Genesis:
    """Return the genesis with an encoded directory, or raise `VerificationError` unless `proven` is its hash.

    Empty `data` stands for the directory of the genesis. Only executors' keys can be out of date if `proven` is old.
    """
    expected = SYSTEM_NAMESPACE, DIRECTORY_KEY, hash_directory(data) if data else None
    if (proven.namespace, proven.key, proven.value) != expected:
        raise VerificationError(f"directory: is not that of height {proven.height}", check="directory.hash")
    if data:
        return amend_genesis(genesis, decode_file(decode_directory, data))
    return genesis.original
