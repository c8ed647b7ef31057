"""The authorizations of EIP-7702, with which an account delegates to a contract's code."""

from typing import NamedTuple

from sequencer.protocol.display import readable
from sequencer.protocol.ethereum import rlp
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.signatures import V_OFFSET, recover_address, sign_digest

DELEGATION_PREFIX = b"\xef\x01\x00"
"""The code of a delegated account is this prefix and the contract's address."""
DELEGATION_BYTES = 23


@readable(hidden=["y_parity", "r", "s"])
class Authorization(NamedTuple):
    """An account's signed consent to use a contract's code as its own (EIP-7702). `authority` is not encoded."""

    chain_id: int
    """Zero for every chain."""
    address: bytes
    """The contract. The zero address removes a delegation."""
    nonce: int
    y_parity: int = 0
    r: int = 0
    s: int = 0
    authority: bytes | None = None
    """The signer, or None if the signature is invalid. Execution then skips the authorization."""

    def sign(self, private_key: bytes) -> Authorization:
        """Return the authorization signed with a 32-byte secp256k1 key."""
        signature = sign_digest(private_key, self._signing_hash)
        r = int.from_bytes(signature[:32])
        s = int.from_bytes(signature[32:64])
        return self._replace(y_parity=signature[64] - V_OFFSET, r=r, s=s).recover()

    def recover(self) -> Authorization:
        """Recover the signer, and return a copy that has it as its `authority`."""
        if self.y_parity > 1:
            return self._replace(authority=None)
        signature = self.r.to_bytes(32) + self.s.to_bytes(32) + bytes((V_OFFSET + self.y_parity,))
        return self._replace(authority=recover_address(self._signing_hash, signature))

    @property
    def _signing_hash(self) -> bytes:
        return keccak(b"\x05" + rlp.encode((self.chain_id, self.address, self.nonce)))
