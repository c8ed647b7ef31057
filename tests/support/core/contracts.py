"""An engine harness for tests of the included contracts."""

from collections.abc import Sequence

from sequencer.api.contracts import CREATE2_DEPLOYER, compute_create2_address, load_contract
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.revert import decode_revert_reason
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.protocol.items.outcome import Status
from sequencer.sdk.abi import encode_call
from tests.support.core.evm import ALICE, CHAIN_A, CHAIN_B, EvmHarness, encode_plain

SUPPLY = 10**6
SALT = bytes(32)
COMMITTED = "committed"


class Chains(EvmHarness):
    """Sends calls, and describes each outcome by its revert reason or abort reason."""

    revert_data = b""
    """What the latest item reverted with."""

    def call(self, chain_id: int, to: bytes, signature: str, *arguments: object, sender: bytes = ALICE) -> Transaction:
        """Return an unsigned call of a contract's function, with the sender's next nonce."""
        return self.make(chain_id, sender, to=to, data=encode_call(signature, *arguments), gas=400_000)

    def send(self, *legs: Transaction, is_plain: bool = False) -> str:
        """Execute the legs as a bundle, or the first as a plain transaction, and describe the outcome."""
        block = self.run(encode_plain(legs[0]) if is_plain else self.encode_bundle(*legs))
        (result,) = block.results
        self.revert_data = b"".join(
            transaction.revert_data for sealed in block.evm_blocks for transaction in sealed.transactions
        )
        if result.status is Status.COMMIT:
            return COMMITTED
        return decode_revert_reason(self.revert_data) or result.reason.removeprefix("NO:").partition("@")[0]

    def create2(self, chain_id: int, initcode: bytes) -> bytes:
        """Create a contract through the CREATE2 deployer, and return its address."""
        assert self.send(self.make(chain_id, to=CREATE2_DEPLOYER, data=SALT + initcode, gas=4_000_000)) == COMMITTED
        return compute_create2_address(SALT, initcode)

    def get_token_balance(self, chain_id: int, token: bytes, owner: bytes) -> int:
        """Return an owner's balance from the mapping in the token's slot 0."""
        return self.get_storage(chain_id, token, int.from_bytes(keccak(owner.rjust(32, b"\0") + bytes(32))))

    def get_supplies(self, token: bytes) -> tuple[int, int]:
        """Return the token's total supply on chain A and on chain B."""
        return self.get_storage(CHAIN_A, token, 2), self.get_storage(CHAIN_B, token, 2)


def make_bridged_token(chain_ids: Sequence[int] = (CHAIN_A, CHAIN_B)) -> bytes:
    """Return the initcode of the token Gold, whose whole supply belongs to Alice."""
    arguments = encode_call("(string,string,address,uint256,uint256[])", "Gold", "GLD", ALICE, SUPPLY, chain_ids)
    return load_contract("BridgedToken").bytecode + arguments
