"""Apply the state quotas to simulated transactions, as a block would (A28)."""

from collections.abc import Mapping

from sequencer.api.results.status import StateUsage
from sequencer.execution.atomicity.evm_bundles import EvmRunner
from sequencer.execution.atomicity.state_quota import find_full_namespace, measure_growth, record_growth
from sequencer.node.monitoring.state_usage import explain_usage
from sequencer.protocol.ethereum.state import make_account_key
from sequencer.protocol.items.assets import make_size_key
from sequencer.protocol.state.journal import Journal
from sequencer.vm.extensions.ethereum.vm import EvmVM


class SimulatedQuotas:
    """The sizes of the embedded rollups during one simulation, which starts from the state of a runner."""

    def __init__(self, runner: EvmRunner) -> None:
        self.sizes = Journal(runner.system.compute_state())
        self._config = runner.config

    def admit(self, savepoints: Mapping[EvmVM, int], sender: tuple[EvmVM, bytes] | None = None) -> str | None:
        """Count the writes since the savepoints, or return the error if a rollup has no room for them.

        The account of `sender` does not count. A call without fees can create it, but a real sender already has one.
        """
        growth = {}
        quotas = self._config.state_quotas
        for vm, savepoint in savepoints.items():
            increase = measure_growth(vm.journal, savepoint, vm.rollup.coinbase)
            if sender is not None and sender[0] is vm:
                account_bytes = vm.journal.get_growth_since(savepoint, {make_account_key(sender[1])})
                increase = increase._replace(total=increase.total - account_bytes)
            growth[vm.rollup.id] = increase
        if (full := find_full_namespace(self.sizes, growth, quotas)) is None:
            record_growth(self.sizes, growth)
            return None
        usage = StateUsage(self.sizes.get_amount(make_size_key(full)), quotas[full])
        explanation = explain_usage(self._config.names[full], usage)
        return f"state full: {growth[full].total} more bytes are needed, but {explanation}"
