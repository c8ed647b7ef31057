"""Bundles that swap against the same pool on each of two rollups, so that each conflicts with all the others."""

from collections.abc import Sequence

from sequencer.node.genesis.network import NetworkSpec
from sequencer.protocol.chain.genesis import Genesis, Rollup
from sequencer.protocol.items.bundle import Leg
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.primitives import Address
from sequencer.sdk.builder import Account, operation
from sequencer.testing.bench.failures import Failures
from sequencer.testing.bench.idle_rollups import generate_funded_network, list_busy_rollups
from sequencer.testing.devnet.accounts import LOAD_ASSET
from sequencer.testing.devnet.network import DevnetConfig
from sequencer.testing.devnet.traffic.legs import OTHER_ASSET
from sequencer.testing.devnet.traffic.signer import TrafficPayer, TrafficSigner
from sequencer.testing.load.traffic import LoadTx, Traffic
from sequencer.vm.builtin.amm import compute_amount_out, make_reserve_key

SWAP_AMOUNT = 100
SLIPPAGE = 0.05
"""The share by which a swap's output may fall below its quote. It covers a reordering by thousands of swaps."""


def prepare(config: DevnetConfig, keys: Sequence[bytes], failures: Failures) -> tuple[NetworkSpec, Traffic]:
    """Return a network in which these keys hold fee units and the asset that they sell, and their swaps."""
    accounts = [Account(key) for key in keys]
    network = generate_funded_network(config, funded=[account.address for account in accounts])
    return network, HotPoolTraffic(network.genesis, list_busy_rollups(network.genesis), accounts, failures)


class _Pool:
    """The reserves that a pool will have once all earlier bundles are decided."""

    def __init__(self, rollup: Rollup) -> None:
        state = dict(rollup.state)
        self._rollup = rollup.id
        self._reserve_in = int(state[make_reserve_key(LOAD_ASSET, OTHER_ASSET)])
        self._reserve_out = int(state[make_reserve_key(OTHER_ASSET, LOAD_ASSET)])

    def make_swap(self, signer: Address, *, must_fail: bool) -> Leg:
        """Return a swap whose limit is a little below the quote, or a little above it if the swap must fail."""
        factor = 1 + SLIPPAGE if must_fail else 1 - SLIPPAGE
        swap = operation("swap", LOAD_ASSET, OTHER_ASSET, SWAP_AMOUNT, round(factor * self._quote()))
        return Leg(self._rollup, signer, (), (swap,), None)

    def record_swap(self) -> None:
        self._reserve_out -= self._quote()
        self._reserve_in += SWAP_AMOUNT

    def _quote(self) -> int:
        return compute_amount_out(self._reserve_in, self._reserve_out, SWAP_AMOUNT)


class HotPoolTraffic:
    """The accounts take turns to swap on two `amm` rollups of a devnet. A failing leg misses its slippage limit."""

    def __init__(
        self, genesis: Genesis, rollups: Sequence[Rollup], accounts: Sequence[Account], failures: Failures
    ) -> None:
        self._pools = [_Pool(rollup) for rollup in rollups]
        self._accounts = accounts
        self._failing_legs = failures.draw_legs()
        self._signer = TrafficSigner(genesis)

    def make(self, number: int, max_weight: int) -> LoadTx:
        sequence, index = divmod(number, len(self._accounts))
        payer = self._accounts[index]
        failing_leg = next(self._failing_legs)
        legs = [pool.make_swap(payer.address, must_fail=leg == failing_leg) for leg, pool in enumerate(self._pools)]
        item = self._signer.sign(legs, TrafficPayer(payer, 0, sequence)).item
        if failing_leg is not None:
            return LoadTx.from_signed(number, item, expected=Status.ABORT)
        for pool in self._pools:
            pool.record_swap()
        return LoadTx.from_signed(number, item)
