"""The transactions that `sequencer bench` sends."""

import random
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial

from sequencer.node.genesis.network import NetworkSpec
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.chain.kinds import MAX_GAS_PER_SECOND, MAX_GETH_GAS_PER_SECOND
from sequencer.protocol.items.outcome import Status
from sequencer.sdk.builder import Account
from sequencer.testing.bench import erc20, external
from sequencer.testing.bench.failures import DEFAULT_FAILURES, NO_FAILURES, Failures
from sequencer.testing.bench.idle_rollups import generate_funded_network, list_busy_rollups
from sequencer.testing.devnet.network import DevnetConfig
from sequencer.testing.devnet.traffic.legs import Legs
from sequencer.testing.devnet.traffic.signer import TrafficPayer, TrafficSigner
from sequencer.testing.load.traffic import LoadTx, Traffic

MAX_ACCOUNTS = 100_000
ENTRY_BYTES = 512
MAX_ENTRIES_PER_TX = 120


def prepare_builtin(
    config: DevnetConfig, keys: Sequence[bytes], failures: Failures = NO_FAILURES
) -> tuple[NetworkSpec, Traffic]:
    """Return a network in which these keys hold fee units and an asset, and their transactions on built-in VMs."""
    accounts = [Account(key) for key in keys]
    network = generate_funded_network(config, [account.address for account in accounts])
    return network, BenchTraffic(network.genesis, accounts, failures)


@dataclass(frozen=True, slots=True)
class BenchWorkload:
    """A set of rollups. Except in `ordering`, each transaction has one leg on every rollup."""

    rollups: str
    unit: str
    default_rate: float
    prepare: Callable[[DevnetConfig, Sequence[bytes]], tuple[NetworkSpec, Traffic]] = prepare_builtin
    """Returns a network that funds the accounts with these private keys, and their transactions."""
    max_accounts: int = MAX_ACCOUNTS
    runs_executors: bool = True

    @property
    def allows_idle_rollups(self) -> bool:
        return self.prepare is prepare_builtin


def make_bundle_workload(
    vm: str, failures: Failures = DEFAULT_FAILURES, gas_per_second: int | None = None
) -> BenchWorkload:
    """Return the workload of token transfers on two external Ethereum rollups."""
    return BenchWorkload(
        rollups=external.describe_rollups(vm, 2, gas_per_second),
        unit="Two-rollup bundles",
        default_rate=40,
        prepare=partial(external.prepare, failures=failures),
        max_accounts=erc20.MAX_ACCOUNTS,
    )


def _make_plain_workload(vm: str, gas_per_second: int) -> BenchWorkload:
    rollups = external.describe_rollups(vm, 1, gas_per_second)
    return BenchWorkload(rollups, "ERC-20 transfers", 200, external.prepare, erc20.MAX_ACCOUNTS)


WORKLOADS = {
    "transfer": BenchWorkload("alpha:transfer", "Transfers", 500),
    "bundle": BenchWorkload("alpha:transfer,beta:transfer", "Two-leg bundles", 500),
    "data": BenchWorkload("alpha:data", "512-byte entries", 5_000),
    "erc20": BenchWorkload("evm-a:evm", "ERC-20 transfers", 200, erc20.prepare, erc20.MAX_ACCOUNTS),
    "ordering": BenchWorkload(
        external.ORDERING_ROLLUPS, "Plain transactions", 10_000, external.prepare_ordering, runs_executors=False
    ),
    "external-erc20": _make_plain_workload("evm", MAX_GAS_PER_SECOND),
    "external-bundle": make_bundle_workload("evm"),
    "geth-erc20": _make_plain_workload("geth", MAX_GETH_GAS_PER_SECOND),
    "geth-bundle": make_bundle_workload("geth"),
}


class BenchTraffic:
    """The accounts take turns to sign. A leg pays a random other account, or publishes random data entries.

    `failures` applies if there are two rollups. A failing leg overdraws its account.
    """

    def __init__(self, genesis: Genesis, accounts: Sequence[Account], failures: Failures = NO_FAILURES) -> None:
        self._failing_legs = failures.draw_legs()
        self._legs = Legs(genesis)
        self._signer = TrafficSigner(genesis)
        self._rollups = list_busy_rollups(genesis)
        self._accounts = accounts
        self._random = random.Random(0)

    def make(self, number: int, max_weight: int) -> LoadTx:
        sequence, index = divmod(number, len(self._accounts))
        payer = self._accounts[index]
        drafts = []
        entries = []
        for rollup in self._rollups:
            recipient = payer
            if rollup.is_data:
                entries = [self._random.randbytes(ENTRY_BYTES) for _ in range(min(max_weight, MAX_ENTRIES_PER_TX))]
            else:
                recipient = self._accounts[index - self._random.randrange(1, len(self._accounts))]
            drafts.append(self._legs.make_plain(rollup, payer.address, recipient.address, number, entries))
        failing_leg = next(self._failing_legs) if len(drafts) > 1 else None
        if failing_leg is not None:
            drafts[failing_leg] = self._legs.make_failing(self._rollups[failing_leg], payer.address)
        signed = self._signer.sign(drafts, TrafficPayer(payer, 0, sequence))
        expected = Status.COMMIT if failing_leg is None else Status.ABORT
        return LoadTx.from_signed(number, signed.item, len(entries) or 1, expected=expected)
