"""The metrics and the health warning that show a gateway's fee balance."""

import math
from collections.abc import Iterator
from dataclasses import dataclass

from prometheus_client.core import GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from sequencer.api.encoding import to_hex
from sequencer.protocol.primitives import Address
from sequencer.replica.replica import Replica

LOW_BALANCE_WORK = 40_000
"""A balance is low if it pays for less work. At the default fees, that is 10,000,000 fee units or 5,000 transfers."""


@dataclass(frozen=True, eq=False)
class GatewayBalance(Collector):
    """Reads the balance from a running node. Must be called on the event loop."""

    replica: Replica
    account: Address | None
    """The account that pays for wrappers, or None if the node is no gateway."""

    def find_warnings(self) -> dict[str, str]:
        """Return a description by its code if the balance is low, and otherwise nothing."""
        if self.account is None:
            return {}
        engine = self.replica.engine
        if engine.state.height == 0 or self.replica.get_statistics().is_behind:
            return {}  # The payment may be in a block that the node lacks.
        balance = engine.state.system.get_fee_balance(self.account)
        if balance >= LOW_BALANCE_WORK * engine.state.amended_genesis.parameters.fee_per_work:
            return {}
        problem = f"the gateway {to_hex(self.account)} has only {balance:,} fee units to pay for Ethereum transactions"
        return {"gateway_balance_low": f"{problem}; fund it with `sequencer account pay`"}

    def collect(self) -> Iterator[Metric]:
        balance = math.nan if self.account is None else self.replica.engine.state.system.get_fee_balance(self.account)
        yield GaugeMetricFamily("sequencer_gateway_balance", "Fee units of the gateway, or NaN without one.", balance)
        is_low = bool(self.find_warnings())
        yield GaugeMetricFamily("sequencer_gateway_balance_low", "1 if /health warns of that balance.", is_low)
