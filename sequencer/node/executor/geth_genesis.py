"""The genesis of a rollup's execution client (A37)."""

from __future__ import annotations

from typing import Any

from sequencer.api.contracts import load_contract
from sequencer.api.encoding import to_hex
from sequencer.protocol.chain.genesis import Genesis, Rollup
from sequencer.protocol.ethereum import rlp
from sequencer.protocol.ethereum.block import MIN_BASE_FEE, Header
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.mailbox import MAILBOX_ADDRESS
from sequencer.protocol.ethereum.state import read_account, read_code
from sequencer.protocol.ethereum.trie import compute_trie_root
from sequencer.protocol.items.wrapper import COURIER
from sequencer.vm.geth.vm import get_block_gas_limit

COURIER_BALANCE = 2**200
"""The initial balance, in wei, of the account that delivers messages.

This is not part of the supply. The courier burns it, or pays advances for which the vault keeps as much (A57).
"""
_BLOCK_FORKS = "homestead eip150 eip155 eip158 byzantium constantinople petersburg istanbul berlin london"
_CANCUN = {
    **{f"{name}Block": 0 for name in _BLOCK_FORKS.split()},
    "terminalTotalDifficulty": 0,
    "shanghaiTime": 0,
    "cancunTime": 0,
    "blobSchedule": {"cancun": {"target": 3, "max": 6, "baseFeeUpdateFraction": 3_338_477}},
}


def make_geth_genesis(genesis: Genesis, rollup: Rollup) -> dict[str, Any]:
    """Return geth's genesis.json. `rollup.state` has the layout of an embedded EVM rollup (A33)."""
    state = dict(rollup.state)
    accounts: dict[str, dict[str, Any]] = {}
    for key, value in rollup.state:  # The keys are sorted, so an account precedes its storage.
        match key.split("/"):
            case ["a", address]:
                nonce, balance, code_hash = read_account(state, bytes.fromhex(address))
                accounts["0x" + address] = _make_account(nonce, balance, read_code(state, code_hash))
            case ["s", address, slot] if isinstance(value, bytes) and "0x" + address in accounts:
                accounts["0x" + address]["storage"]["0x" + slot] = to_hex(value.rjust(32, b"\0"))
    accounts[to_hex(MAILBOX_ADDRESS)] = _make_account(1, 0, load_contract("GethMailbox").deployed_bytecode)
    accounts[to_hex(COURIER)] = _make_account(0, COURIER_BALANCE, b"")
    return {
        "config": {"chainId": rollup.chain_id, **_CANCUN},
        "timestamp": hex(max(0, genesis.first_time_ms // 1_000 - 1)),
        "extraData": to_hex(keccak(genesis.network_id + rollup.chain_id.to_bytes(32))),
        "gasLimit": hex(get_block_gas_limit(rollup)),
        "baseFeePerGas": hex(MIN_BASE_FEE),
        "difficulty": "0x0",
        "alloc": accounts,
    }


def _make_account(nonce: int, balance: int, code: bytes) -> dict[str, Any]:
    return {"nonce": hex(nonce), "balance": hex(balance), "code": to_hex(code), "storage": {}}


def compute_first_block_hash(geth_genesis: dict[str, Any]) -> bytes:
    """Return the hash of block 0 for a result of `make_geth_genesis`."""
    accounts = ((_hash_hex(address), _encode_account(account)) for address, account in geth_genesis["alloc"].items())
    header = Header(
        state_root=compute_trie_root(accounts),
        gas_limit=int(geth_genesis["gasLimit"], 16),
        timestamp=int(geth_genesis["timestamp"], 16),
        extra_data=bytes.fromhex(geth_genesis["extraData"][2:]),
    )
    return compute_cancun_hash(header)


def compute_cancun_hash(header: Header) -> bytes:
    """Return the hash of a block under the Cancun rules, whose headers lack the last field."""
    return keccak(rlp.encode(header[:-1]))


def _encode_account(account: dict[str, Any]) -> bytes:
    values = {_hash_hex(slot): int(value, 16) for slot, value in account["storage"].items()}
    storage_root = compute_trie_root((slot, rlp.encode(value)) for slot, value in values.items() if value)
    nonce = int(account["nonce"], 16)
    balance = int(account["balance"], 16)
    return rlp.encode((nonce, balance, storage_root, _hash_hex(account["code"])))


def _hash_hex(text: str) -> bytes:
    return keccak(bytes.fromhex(text[2:]))
