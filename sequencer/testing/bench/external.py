"""The workloads on external Ethereum rollups: plain ERC-20 transfers on one, or bundles of them on two.

The load generator pays for the wrappers itself, so the measurement excludes the gateways. Every transfer pays one unit
to the same address, whose balance therefore counts the transactions that the executors have run.
"""

from collections.abc import Sequence
from dataclasses import replace
from itertools import cycle

from sequencer.node.genesis.network import NetworkSpec
from sequencer.protocol.chain.genesis import Genesis, Rollup
from sequencer.protocol.chain.kinds import MAX_GAS_PER_SECOND
from sequencer.protocol.ethereum.transaction import Transaction, get_address
from sequencer.protocol.items.extensions.wrapper import MAX_WRAPPER_GAS
from sequencer.protocol.items.outcome import Status
from sequencer.sdk.builder import Account
from sequencer.testing.bench import erc20
from sequencer.testing.bench.failures import DEFAULT_FAILURES, Failures
from sequencer.testing.bench.idle_rollups import generate_funded_network, list_busy_rollups
from sequencer.testing.devnet.network import DevnetConfig, generate_network
from sequencer.testing.devnet.traffic.signer import EthereumSender, TrafficPayer, TrafficSigner
from sequencer.testing.load.traffic import LoadTx, Traffic

SINK = (0x51A4).to_bytes(20)
MAX_FEE_PER_GAS = 10**12
"""The fee cap in wei. The transactions are signed in advance, and must stay valid while the base fee rises."""
ORDERING_ROLLUPS = ",".join(
    f"chain{number}:evm:executors=1:gas_per_second={MAX_GAS_PER_SECOND}" for number in range(128)
)
"""The `--rollups` value of the `ordering` workload, which admits about 100,000 ERC-20 transfers per second."""
ORDERING_WRAPPER_SIZE = 100


def describe_rollups(vm: str, count: int, gas_per_second: int | None = None) -> str:
    """Return the value of `--rollups`. Without `gas_per_second`, the rollups have the default gas budget."""
    budget = "" if gas_per_second is None else f":gas_per_second={gas_per_second}"
    return ",".join(f"{name}:{vm}:executors=1{budget}" for name in ("left", "right")[:count])


def prepare(
    config: DevnetConfig, keys: Sequence[bytes], failures: Failures = DEFAULT_FAILURES
) -> tuple[NetworkSpec, Traffic]:
    """Return a network in which these keys hold fee units, ether and tokens, and their wrappers."""
    network = generate_funded_network(config, funded=[Account(key).address for key in keys])
    addresses = [get_address(key) for key in keys]
    busy = tuple(erc20.fund(rollup, addresses) for rollup in list_busy_rollups(network.genesis))
    idle = network.genesis.rollups[len(busy) :]
    genesis = replace(network.genesis, rollups=busy + idle)
    return replace(network, genesis=genesis), WrapperTraffic(genesis, busy, keys, failures)


def prepare_ordering(config: DevnetConfig, keys: Sequence[bytes]) -> tuple[NetworkSpec, Traffic]:
    """Return a network in which these keys hold fee units, and plain wrappers that are ordered but never executed."""
    network = generate_network(config, funded=[Account(key).address for key in keys])
    return network, OrderingTraffic(network.genesis, keys)


def make_transfers(rollups: Sequence[Rollup], failing_leg: int | None) -> list[Transaction]:
    """Return one unsigned transfer for each rollup. The one at the index `failing_leg` reverts."""
    return [
        erc20.make_transfer(rollup, SINK, 2 * erc20.BALANCE if leg == failing_leg else 1)
        for leg, rollup in enumerate(rollups)
    ]


class OrderingTraffic:
    """Generates plain wrappers of ERC-20 transfers for each rollup in turn.

    All wrappers of a rollup carry the same transactions, because signing new ones would take longer than the run.
    Validators do not read them, so this does not change their cost.
    """

    def __init__(self, genesis: Genesis, keys: Sequence[bytes]) -> None:
        self._rollups = genesis.rollups
        self._keys = keys
        self._signer = TrafficSigner(genesis)
        sender = EthereumSender(keys[0], MAX_FEE_PER_GAS)
        self._transactions = {
            rollup.id: [sender.sign_plain(erc20.make_transfer(rollup, SINK, 1)) for _ in range(ORDERING_WRAPPER_SIZE)]
            for rollup in genesis.rollups
        }

    def make(self, number: int, max_weight: int) -> LoadTx:
        sequence, index = divmod(number, len(self._keys))
        rollup = self._rollups[number % len(self._rollups)]
        transactions = self._transactions[rollup.id][:max_weight]
        wrapper = self._signer.wrap_plain(rollup, transactions, TrafficPayer(Account(self._keys[index]), 0, sequence))
        return LoadTx.from_signed(number, wrapper, len(transactions))


class WrapperTraffic:
    """Generates wrappers of ERC-20 transfers: plain ones for one rollup, or bundles for two.

    The accounts take turns to send and to pay. A bundle's failing leg transfers more than its sender has.
    """

    def __init__(
        self, genesis: Genesis, rollups: Sequence[Rollup], keys: Sequence[bytes], failures: Failures = DEFAULT_FAILURES
    ) -> None:
        self._failing_legs = failures.draw_legs()
        self._rollups = rollups
        self._keys = keys
        self._signer = TrafficSigner(genesis)
        self._senders = cycle([EthereumSender(key, MAX_FEE_PER_GAS) for key in keys])

    def make(self, number: int, max_weight: int) -> LoadTx:
        sequence, index = divmod(number, len(self._keys))
        payer = TrafficPayer(Account(self._keys[index]), 0, sequence)
        first, *others = self._rollups
        if not others:
            transfer = erc20.make_transfer(first, SINK, 1)
            weight = min(max_weight, MAX_WRAPPER_GAS // erc20.TRANSFER_GAS)
            transactions = [next(self._senders).sign_plain(transfer) for _ in range(weight)]
            return LoadTx.from_signed(number, self._signer.wrap_plain(first, transactions, payer), weight)
        sender = next(self._senders)
        failing_leg = next(self._failing_legs)
        must_abort = failing_leg is not None
        signed = self._signer.sign(make_transfers(self._rollups, failing_leg), payer, sender)
        sender.record(signed, not must_abort)
        return LoadTx.from_signed(number, signed.item, expected=Status.ABORT if must_abort else Status.COMMIT)
