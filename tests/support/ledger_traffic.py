"""The load of a traffic trial on two client rollups."""

from collections.abc import Sequence

from sequencer.node.genesis.network import NetworkSpec
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.items.extensions.client_legs import make_binding, make_client_leg
from sequencer.protocol.items.outcome import Status
from sequencer.sdk.builder import Account
from sequencer.testing.bench.failures import Failures
from sequencer.testing.devnet.network import DevnetConfig, generate_network
from sequencer.testing.devnet.traffic.signer import TrafficPayer, TrafficSigner
from sequencer.testing.ledger import INITIAL_BALANCE, PAYMENT_GAS, make_payment
from sequencer.testing.load.traffic import LoadTx, Traffic


def prepare(config: DevnetConfig, keys: Sequence[bytes], failures: Failures) -> tuple[NetworkSpec, Traffic]:
    """Return a network in which these keys hold fee units, and their bundles."""
    network = generate_network(config, funded=[Account(key).address for key in keys])
    return network, LedgerTraffic(network.genesis, keys, failures)


class LedgerTraffic:
    """Generates bundles with one payment on each rollup. A failing leg pays more than its sender has."""

    def __init__(self, genesis: Genesis, keys: Sequence[bytes], failures: Failures) -> None:
        self._rollups = genesis.rollups
        self._keys = keys
        self._failing_legs = failures.draw_legs()
        self._signer = TrafficSigner(genesis)

    def make(self, number: int, max_weight: int) -> LoadTx:
        sequence, index = divmod(number, len(self._keys))
        account = Account(self._keys[index])
        failing_leg = next(self._failing_legs)
        legs = []
        for position, rollup in enumerate(self._rollups):
            amount = 2 * INITIAL_BALANCE if position == failing_leg else 1
            payment = make_payment("ann", "ben", amount, make_binding(account.address))
            legs.append(make_client_leg(rollup.id, account.address, [payment], PAYMENT_GAS))
        signed = self._signer.sign(legs, TrafficPayer(account, 0, sequence))
        return LoadTx.from_signed(number, signed.item, expected=Status.COMMIT if failing_leg is None else Status.ABORT)
