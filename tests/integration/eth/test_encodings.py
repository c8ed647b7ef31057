"""Headers and receipts have the encoding of another Ethereum implementation."""

from sequencer.protocol.ethereum.block import EvmBlock, Header, IncludedTransaction, Log
from sequencer.testing.devnet.l1.anvil import Anvil
from sequencer.testing.rpc import call
from tests.support.core.evm import ALICE
from tests.support.tools import needs_foundry

HEADER_FIELDS = (
    *("parentHash", "sha3Uncles", "miner", "stateRoot", "transactionsRoot", "receiptsRoot", "logsBloom", "difficulty"),
    *("number", "gasLimit", "gasUsed", "timestamp", "extraData", "mixHash", "nonce", "baseFeePerGas"),
    *("withdrawalsRoot", "blobGasUsed", "excessBlobGas", "parentBeaconBlockRoot", "requestsHash"),
)


def read(text: str) -> bytes:
    return bytes.fromhex(text[2:])


@needs_foundry
def test_A33_block_of_anvil_has_the_same_hash_and_roots_in_our_encoding(l1_anvil: Anvil) -> None:
    emit_log = {"from": f"0x{ALICE.hex()}", "data": "0x600760205fa1"}
    receipt = call(l1_anvil.url, "eth_sendTransactionSync", emit_log)
    block = call(l1_anvil.url, "eth_getBlockByHash", receipt["blockHash"], False)
    fields = zip(HEADER_FIELDS, Header(), strict=True)
    header = Header._make(int(block[name], 16) if isinstance(kind, int) else read(block[name]) for name, kind in fields)
    assert (header.hash, header.requests_hash) == (read(block["hash"]), Header().requests_hash)
    assert Header.from_bytes(header.to_bytes()) == header
    (log,) = (
        Log(read(each["address"]), tuple(map(read, each["topics"])), read(each["data"])) for each in receipt["logs"]
    )
    raw = read(call(l1_anvil.url, "eth_getRawTransactionByHash", receipt["transactionHash"]))
    for logs in ((log,), ()):
        included = IncludedTransaction(raw, ALICE, b"", True, header.gas_used, logs, b"")
        assert EvmBlock(1, header.to_bytes(), (included,)).matches_header() == bool(logs)
