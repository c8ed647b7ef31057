"""The `erc20` workload: signed transfers of the `Token` contract on one embedded EVM rollup."""

import random
from collections.abc import Sequence
from dataclasses import replace

from sequencer.api.contracts import load_contract
from sequencer.node.genesis.network import NetworkSpec
from sequencer.protocol.chain.genesis import Rollup
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.state import list_account_entries, make_storage_key
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.testing.devnet.network import DevnetConfig, generate_network
from sequencer.testing.devnet.traffic.signer import EthereumSender, make_plain_item
from sequencer.testing.load.traffic import LoadTx, Traffic

MAX_ACCOUNTS = 50_000
"""The most accounts that can be funded. Each account takes two of a rollup's genesis entries."""
TOKEN_ADDRESS = (0xE2C20).to_bytes(20)
BALANCE = 10**20
"""Each account's initial amount of wei, and of the token."""
GAS_BUDGET = 10**9
"""The gas per second and the burst. No validator can execute that much, so the budget limits nothing."""
TRANSFER_GAS = 60_000
_TRANSFER_SELECTOR = keccak(b"transfer(address,uint256)")[:4]


def prepare(config: DevnetConfig, keys: Sequence[bytes]) -> tuple[NetworkSpec, Traffic]:
    """Return a network with a raised gas budget in which these keys hold ether and tokens, and their transfers."""
    network = generate_network(config)
    (rollup,) = network.genesis.rollups
    traffic = TokenTraffic(rollup, keys)
    genesis = replace(
        network.genesis,
        rollups=(fund(rollup, traffic.addresses),),
        parameters=replace(network.genesis.parameters, evm_gas_per_second=GAS_BUDGET, evm_gas_burst=GAS_BUDGET),
    )
    return replace(network, genesis=genesis), traffic


def fund(rollup: Rollup, addresses: Sequence[bytes]) -> Rollup:
    """Return the rollup with the token, and with ether and tokens for these addresses."""
    state = dict(rollup.state)
    state.update(list_account_entries(TOKEN_ADDRESS, code=load_contract("Token").deployed_bytecode))
    for address in addresses:
        state.update(list_account_entries(address, BALANCE))
        state[make_storage_key(TOKEN_ADDRESS, get_balance_slot(address))] = BALANCE.to_bytes(32).lstrip(b"\0")
    return replace(rollup, state=tuple(sorted(state.items())))


def get_balance_slot(address: bytes) -> int:
    """Return the storage slot of a balance. `balanceOf` is the first variable of Token.sol."""
    return int.from_bytes(keccak(address.rjust(32, b"\0") + bytes(32)))


def make_transfer(rollup: Rollup, recipient: bytes, amount: int) -> Transaction:
    """Return a transfer of the token, without its sender, nonce and fee."""
    data = _TRANSFER_SELECTOR + recipient.rjust(32, b"\0") + amount.to_bytes(32)
    return Transaction(chain_id=rollup.chain_id, gas=TRANSFER_GAS, to=TOKEN_ADDRESS, data=data)


class TokenTraffic:
    """The accounts take turns to send one unit of the token to a random other account."""

    def __init__(self, rollup: Rollup, keys: Sequence[bytes]) -> None:
        self._rollup = rollup
        self._senders = [EthereumSender(key) for key in keys]
        self.addresses = [sender.address for sender in self._senders]
        self._random = random.Random(0)

    def make(self, number: int, max_weight: int) -> LoadTx:
        nonce, index = divmod(number, len(self._senders))
        # The bare VM runs the same series beside the network, and must not use up the network's nonces.
        self._senders[index].nonces[self._rollup.chain_id] = nonce
        recipient = self.addresses[index - self._random.randrange(1, len(self._senders))]
        signed = self._senders[index].sign_plain(make_transfer(self._rollup, recipient, 1))
        return LoadTx.from_signed(number, make_plain_item(self._rollup, signed))
