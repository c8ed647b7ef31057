"""The Ethereum methods that read accounts, blocks, transactions and receipts. Unknown objects are null."""

from collections.abc import Callable

from msgspec import Raw

from sequencer.api import ethereum as api
from sequencer.api.encoding import encode_json
from sequencer.api.methods import NoParams
from sequencer.node.rpc.eth.chain import EthChain
from sequencer.node.rpc.eth.objects import BlockFormatter, Json, format_transaction, run_on_block
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.ethereum.block import EvmBlock
from sequencer.protocol.ethereum.state import read_account, read_code, read_storage
from sequencer.protocol.ethereum.transaction import Transaction


async def get_block_number(chain: EthChain, params: NoParams) -> str:
    """Return the number of the latest durable block."""
    return hex(chain.head.number)


async def get_balance(chain: EthChain, params: api.EthAccountParams) -> str:
    """Return an account's balance in wei."""
    return hex(read_account(await chain.get_accounts(params.block), params.address).balance)


async def get_nonce(chain: EthChain, params: api.EthAccountParams) -> str:
    """Return an account's nonce. The tag `pending` also counts its gapless transactions in the mempool."""
    if params.block == "pending":
        return hex(await chain.pool.get_pending_nonce(params.address))
    return hex(read_account(await chain.get_accounts(params.block), params.address).nonce)


async def get_code(chain: EthChain, params: api.EthAccountParams) -> bytes:
    """Return an account's code."""
    state = await chain.get_accounts(params.block)
    return read_code(state, read_account(state, params.address).code_hash)


async def get_storage(chain: EthChain, params: api.StorageParams) -> bytes:
    """Return the 32 bytes of a storage slot."""
    return read_storage(await chain.get_accounts(params.block), params.address, params.slot).to_bytes(32)


async def get_storage_values(chain: EthChain, params: api.StorageValuesParams) -> dict[str, list[bytes]]:
    """Return several storage slots of several accounts."""
    if sum(max(1, len(slots)) for slots in params.requests.values()) > api.MAX_STORAGE_SLOTS:
        raise DecodeError("$.requests", f"must have at most {api.MAX_STORAGE_SLOTS} slots; split the request")
    state = await chain.get_accounts(params.block)
    values = {}
    for key, slots in params.requests.items():
        address = api.read_address(key, f"$.requests.{key[:42]}")
        values[key.lower()] = [read_storage(state, address, slot).to_bytes(32) for slot in slots]
    return values


async def get_raw_header(chain: EthChain, params: api.EthBlockParams) -> bytes | None:
    """Return a header in RLP, or None for an unknown block."""
    block = await chain.get_block(params.block)
    return None if block is None else block.encoded_header


async def get_raw_block(chain: EthChain, params: api.EthBlockParams) -> bytes | None:
    """Return a block in RLP, or None for an unknown block."""
    block = await chain.get_block(params.block)
    if block is None:
        return None
    return await run_on_block(block, BlockFormatter.encode_block)


async def get_raw_receipts(chain: EthChain, params: api.EthBlockParams) -> list[bytes] | None:
    """Return the receipts of a block in the encoding of EIP-2718, or None for an unknown block."""
    block = await chain.get_block(params.block)
    if block is None:
        return None
    return await run_on_block(block, lambda formatter: formatter.block.encode_receipts())


async def get_block(chain: EthChain, params: api.EthBlockParams) -> Raw | None:
    """Return a block by number or hash, or None if it is unknown."""
    is_hydrated = bool(params.hydrated)
    form = "transactions" if is_hydrated else "hashes"
    return await _encode_block(chain, params.block, form, lambda formatter: formatter.format_block(is_hydrated))


async def get_block_receipts(chain: EthChain, params: api.EthBlockParams) -> Raw | None:
    """Return all receipts of a block, or None if it is unknown."""
    return await _encode_block(chain, params.block, "receipts", BlockFormatter.format_receipts)


async def _encode_block(
    chain: EthChain, block_id: api.BlockId, form: str, describe: Callable[[BlockFormatter], object]
) -> Raw | None:
    """Return the JSON of a block's description, or None for an unknown block.

    Clients that ask for the same `form` of a new block share it.
    """
    if not isinstance(block_id, bytes) and (block_id != "pending" or chain.open_pending is None):
        block_id = chain.resolve_number(block_id)

    async def encode() -> Raw | None:
        block = await chain.get_block(block_id)
        if block is None:
            return None
        return await run_on_block(block, lambda formatter: Raw(encode_json(describe(formatter))))

    is_shared = isinstance(block_id, bytes) or (isinstance(block_id, int) and chain.is_recent(block_id))
    return await (chain.share((form, block_id), encode, len) if is_shared else encode())


async def count_transactions(chain: EthChain, params: api.EthBlockParams) -> str | None:
    """Return the number of transactions in a block, or None for an unknown block."""
    block = await chain.get_block(params.block)
    return None if block is None else hex(len(block.transactions))


async def count_uncles(chain: EthChain, params: api.EthBlockParams) -> str | None:
    """Return zero for a block that exists, and None for any other."""
    return None if await chain.get_block(params.block) is None else "0x0"


async def get_transaction_at(chain: EthChain, params: api.IndexParams) -> Json | None:
    """Return a transaction by its block and index, or None if there is none."""
    block = await chain.get_block(params.block)
    if block is None or params.index >= len(block.transactions):
        return None
    return BlockFormatter(block).format_transaction(params.index)


async def get_transaction(chain: EthChain, params: api.HashParams) -> Json | None:
    """Return a pending or included transaction by its hash, or None if it is unknown."""
    found = await _find_transaction(chain, params.hash)
    if isinstance(found, Transaction):
        return format_transaction(found)
    if found is None:
        return None
    return BlockFormatter(found[0]).format_transaction(found[1])


async def get_raw_transaction(chain: EthChain, params: api.HashParams) -> bytes | None:
    """Return the signed bytes of a pending or included transaction, or None if it is unknown."""
    found = await _find_transaction(chain, params.hash)
    if isinstance(found, Transaction):
        return found.raw
    return None if found is None else found[0].transactions[found[1]].raw


async def get_receipt(chain: EthChain, params: api.HashParams) -> Json | None:
    """Return the receipt of an included transaction, or None for a pending or unknown one."""
    found = await _find_transaction(chain, params.hash)
    if found is None or isinstance(found, Transaction):
        return None
    block, index = found
    return await run_on_block(block, lambda formatter: formatter.format_receipt(index))


async def _find_transaction(chain: EthChain, digest: bytes) -> Transaction | tuple[EvmBlock, int] | None:
    """Return a transaction from the mempool, or its block and index, or None if this chain does not know it."""
    pending = chain.pool.get_transaction(digest)
    # A gateway forgets a transaction only some time after its block was stored.
    if pending is not None and pending.chain_id is not None and not chain.rollup.is_external:
        return pending if pending.chain_id == chain.rollup.chain_id else None
    await chain.backend.wait_until_stored()  # A transaction leaves the mempool before its block reaches the disk.
    block = await chain.find_block(digest)
    if block is None or (index := block.find_transaction(digest)) is None:
        return pending
    return (block, index)
