"""What the mempool asks of execution. This implements the mempool's protocol `AccountState`."""

from collections.abc import Mapping

from sequencer.execution.atomicity import system_state
from sequencer.execution.atomicity.evm_bundles import EvmRunner
from sequencer.execution.atomicity.payment import quote_admission
from sequencer.execution.atomicity.pending_view import PendingView
from sequencer.execution.atomicity.state_quota import check_prepaid_room
from sequencer.execution.engine.executed_state import ExecutedState
from sequencer.execution.engine.working_state import WorkingState
from sequencer.protocol.ethereum.chain_settings import read_chain_settings
from sequencer.protocol.ethereum.state import State, is_delegated, read_account, read_head
from sequencer.protocol.items import fees
from sequencer.protocol.items.bundle import Bundle, BundleHeader
from sequencer.protocol.items.extensions.evm_bundle import (
    EVM_ACCOUNT_BYTES,
    BudgetId,
    EvmBundle,
    GasDemand,
    split_evm_account,
)
from sequencer.protocol.items.outcome import Reason, Rejection
from sequencer.protocol.pricing import Resource
from sequencer.protocol.primitives import Address, Height, RollupId
from sequencer.vm.extensions.ethereum.upstream import NotLoadedError


class AdmissionChecks:
    """Tells the mempool whether the next block would admit an item, and how much capacity is left."""

    def __init__(self, executed: ExecutedState, working: WorkingState) -> None:
        self._executed = executed
        self._working = working
        self.height = executed.height
        self.time_ms = executed.time_ms
        self._meters = executed.meters
        self._runner: EvmRunner | None = None

    def advance(self) -> None:
        """Check against the block that the engine has just finished."""
        self.height = self._executed.height
        self.time_ms = self._executed.time_ms
        self._meters = self._executed.meters
        self._runner = None

    def get_sequence(self, payer: Address, nonce_key: int) -> int:
        """Return the next sequence number of a payer's nonce key (A6), or the nonce of an EVM account."""
        if len(payer) == EVM_ACCOUNT_BYTES:
            rollup, address = split_evm_account(payer)
            try:
                return read_account(self._get_evm_state(rollup), address).nonce
            except NotLoadedError:
                return 0  # The mempool does not keep this, because `check_evm_bundle` refuses the sender's items.
        return self._executed.system.get_sequence(payer, nonce_key)

    def is_delegated(self, account: bytes) -> bool:
        """Return whether an account from `make_evm_account` delegates to a contract (EIP-7702)."""
        rollup, address = split_evm_account(account)
        state = self._get_evm_state(rollup)
        return is_delegated(state, read_account(state, address))

    def check_admission(
        self, bundle: Bundle, height: Height, expected_sequence: int, pending_fees: int
    ) -> Rejection | None:
        """Return why the mempool must refuse a submitted bundle, or None if it is admissible (A3d).

        `expected_sequence` and `pending_fees` account for the payer's bundles that are already queued. The checks cover
        its sequence number, validity window, funding, prices and prepaid bytes.
        """
        config = self._executed.config
        quote = quote_admission(self._meters, config, bundle)
        fee = 0 if quote.refusal else pending_fees + bundle.value + quote.fee
        rejection = system_state.check_admission(
            bundle=bundle,
            height=height,
            time_ms=self.time_ms,
            expected_sequence=expected_sequence,
            balance=self._executed.system.get_fee_balance(bundle.payer),
            fee=fee,
        )
        return (
            rejection
            or quote.refusal
            or check_prepaid_room(
                bundle, self._executed.system.journal.get_amount, config.state_quotas, config.security
            )
        )

    def check_header(self, header: BundleHeader, size: int, pending_fees: int) -> Rejection | None:
        """Check an undecoded bundle's sequence number, validity window and funding for the next block (O8).

        This assumes the lowest fee of an item of `size` bytes. Return the first failure, or None.
        """
        expected = max(header.sequence, self.get_sequence(header.payer, header.nonce_key))
        fee = pending_fees + fees.compute_min_fee(header, size, self._executed.config.parameters)
        return system_state.check_admission(
            bundle=header,
            height=self.height + 1,
            time_ms=self.time_ms,
            expected_sequence=expected,
            balance=self._executed.system.get_fee_balance(header.payer),
            fee=fee,
        )

    def check_evm_bundle(self, bundle: EvmBundle, reserved: Mapping[bytes, int]) -> Rejection | None:
        """Return why the mempool must refuse these Ethereum transactions, or None. See `EvmRunner.check`."""
        try:
            return self._get_runner().check(bundle, reserved)
        except NotLoadedError as error:  # A node loads these values before it submits an item, or gossips it (A56).
            return Rejection(Reason.QUEUE_FULL, "item.transactions", f"{error}; send the item again")

    @property
    def pending_view(self) -> PendingView:
        """The pending table as the mempool reads it. The view is outdated once the engine has run another block."""
        return PendingView(self._working.table, self._executed.config, self._executed.system.is_suspended)

    def get_spare_gas(self, demand: GasDemand) -> int:
        """Return how much gas other items must spend before the budget refuses this demand (A34)."""
        return self._meters.get_spare_gas(demand)

    def is_gas_scarce(self, budget: BudgetId) -> bool:
        """Return whether more than half of a gas budget is spent."""
        return 2 * self._meters.get_available_gas(budget) < self._executed.config.meters[budget].gas_burst

    def get_gas_price(self, budget: BudgetId) -> int:
        """Return the price of the gas that a bundle declares (A54)."""
        return self._meters.get_price(budget, Resource.GAS)

    def get_base_fee(self, budget: BudgetId) -> int:
        """Return the base fee of an embedded EVM rollup's next block in wei."""
        state = self._executed.latest.states[budget]
        config = self._executed.config
        coinbase = self._executed.amended_genesis.get_rollup(budget).coinbase
        settings = read_chain_settings(state, config.is_development, coinbase)
        return settings.compute_base_fee(read_head(state), config.parameters)

    def _get_evm_state(self, rollup: RollupId) -> State:
        is_forked = rollup in self._executed.amended_genesis.pins
        if is_forked:
            return self._get_runner().vms[rollup].state
        return self._executed.latest.states[rollup]

    def _get_runner(self) -> EvmRunner:
        if self._runner is None:  # Checks write nothing, so one runner serves them all until the next block.
            self._runner = self._executed.make_evm_runner()
        return self._runner
