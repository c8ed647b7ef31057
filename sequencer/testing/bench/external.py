"""The workloads on external Ethereum rollups: plain ERC-20 transfers on one, or bundles of them on two.

The load generator pays for the wrappers itself, so the measurement excludes the gateways. Every transfer pays one unit
to the same address, whose balance therefore counts the transactions that the executors have run.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace

from sequencer.protocol.chain.genesis import MAX_GAS_PER_SECOND, Genesis
from sequencer.protocol.ethereum.transaction import Transaction, get_address, sign_transaction
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.items.wrapper import MAX_WRAPPER_GAS, make_plain_leg
from sequencer.sdk.abi import encode_call
from sequencer.sdk.builder import Account, sign_bundle
from sequencer.sdk.evm.wrappers import draft_wrapper
from sequencer.testing.bench import erc20
from sequencer.testing.devnet.network import DevnetConfig, NetworkSpec, generate_network
from sequencer.testing.load.payments import NO_EXPIRY
from sequencer.testing.load.traffic import VALID_HEIGHTS, LoadTx, Traffic

SINK = (0x51A4).to_bytes(20)
ABORT_PERIOD = 20
MAX_FEE_PER_GAS = 10**12
"""The transactions are signed in advance, and must stay valid while the base fee rises."""


def describe_rollups(vm: str, count: int) -> str:
    """Return the value of `--rollups`."""
    return ",".join(
        f"{name}:{vm}:executors=1:gas_per_second={MAX_GAS_PER_SECOND}" for name in ("left", "right")[:count]
    )


def prepare(config: DevnetConfig, keys: Sequence[bytes]) -> tuple[NetworkSpec, Traffic]:
    """Return a network in which these keys hold fee units, ether and tokens, and their wrappers."""
    network = generate_network(config, funded=[Account(key).address for key in keys])
    addresses = [get_address(key) for key in keys]
    rollups = tuple(erc20.fund(rollup, addresses) for rollup in network.genesis.rollups)
    genesis = replace(network.genesis, rollups=rollups)
    return replace(network, genesis=genesis), WrapperTraffic(genesis, keys)


class WrapperTraffic:
    """The accounts take turns to send and to pay. One bundle in twenty aborts on its second leg."""

    def __init__(self, genesis: Genesis, keys: Sequence[bytes]) -> None:
        self._genesis, self._keys = genesis, keys
        self._turn, self._nonces = 0, Counter[bytes]()

    def make(self, number: int, max_weight: int) -> LoadTx:
        sequence, index = divmod(number, len(self._keys))
        payer, (first, *others) = Account(self._keys[index]), self._genesis.rollups
        if not others:
            keys = [self._take_key() for _ in range(min(max_weight, MAX_WRAPPER_GAS // erc20.TRANSFER_GAS))]
            signed = []
            for key in keys:
                signed.append(sign_transaction(self._make_transfer(key, first.chain_id, 1), key))
                self._nonces[key] += 1
            legs = (make_plain_leg(first.id, signed, payer.address),)
            wrapper = Bundle(self._genesis.chain_id, payer.address, 0, sequence, 0, VALID_HEIGHTS, 0, (), legs)
            return LoadTx.from_signed(number, sign_bundle(wrapper, [payer]), len(keys))
        key, must_abort = self._take_key(), number % ABORT_PERIOD == ABORT_PERIOD - 1
        amounts = {first.chain_id: 1, others[0].chain_id: 2 * erc20.BALANCE if must_abort else 1}
        transfers = [self._make_transfer(key, chain_id, amount) for chain_id, amount in amounts.items()]
        self._nonces[key] += not must_abort
        draft = draft_wrapper(self._genesis, payer.address, transfers, [key, key], NO_EXPIRY)
        item = sign_bundle(replace(draft.build(sequence, 0), valid_until=VALID_HEIGHTS), [payer])
        return LoadTx.from_signed(number, item, expected=Status.ABORT if must_abort else Status.COMMIT)

    def _take_key(self) -> bytes:
        self._turn += 1
        return self._keys[self._turn % len(self._keys)]

    def _make_transfer(self, key: bytes, chain_id: int, amount: int) -> Transaction:
        return Transaction(
            chain_id=chain_id,
            sender=get_address(key),
            nonce=self._nonces[key],
            max_fee_per_gas=MAX_FEE_PER_GAS,
            gas=erc20.TRANSFER_GAS,
            to=erc20.TOKEN_ADDRESS,
            data=encode_call("transfer(address,uint256)", SINK, amount),
        )
