"""The parameters that the genesis fixes, with their ranges and defaults (parameters.md, "Parameters")."""

from dataclasses import dataclass
from typing import Annotated

from sequencer_spec.encoding import U64, Range, require
from sequencer_spec.types.batch import MAX_BATCH_PAYLOAD_BYTES
from sequencer_spec.types.primitives import MAX_ITEM_BYTES


@dataclass(frozen=True)
class Parameters:
    """The values of the parameter table, in table order ("Parameters")."""

    view_timeout_base_ms: Annotated[int, Range(1, 60_000)] = 300
    max_view_timeout_ms: Annotated[int, Range(1, 3_600_000)] = 2_000
    pace_ms: U64 = 150
    idle_ms: Annotated[int, Range(1, 60_000)] = 500
    batch_interval_ms: Annotated[int, Range(1, 10_000)] = 100
    have_interval_ms: Annotated[int, Range(1, 10_000)] = 200
    batch_target_bytes: Annotated[int, Range(1, MAX_BATCH_PAYLOAD_BYTES)] = 430_000
    max_batch_bytes: Annotated[int, Range(MAX_ITEM_BYTES + 16, MAX_BATCH_PAYLOAD_BYTES)] = 500_000
    lane_window: Annotated[int, Range(1, 256)] = 64
    lane_window_slack: Annotated[int, Range(1, 256)] = 16
    max_lane_advance: Annotated[int, Range(1, 16)] = 4
    inclusion_views: Annotated[int, Range(0, 1_000)] = 4
    max_clock_drift_ms: Annotated[int, Range(1, 3_600_000)] = 500
    max_justification_certificates: Annotated[int, Range(1, 64)] = 32
    fetch_retry_ms: Annotated[int, Range(1, 60_000)] = 500
    gossip_delay_ms: Annotated[int, Range(1, 3_600_000)] = 2_000
    rank_delay_ms: Annotated[int, Range(0, 3_600_000)] = 1_000
    commitment_interval_ms: Annotated[int, Range(1, 3_600_000)] = 200
    max_uncertified_commitments: Annotated[int, Range(1, 256)] = 32
    retain_heights: Annotated[int, Range(1, 10**9)] = 10_000
    max_delivery_lag: Annotated[int, Range(1, 1_024)] = 32
    snapshot_interval_heights: Annotated[int, Range(1, 10**9)] = 1_000
    fee_base: U64 = 1_000
    fee_per_byte: U64 = 1
    fee_per_work: U64 = 250
    fee_per_state_byte: U64 = 100
    system_state_quota: Annotated[int, Range(1, 1 << 40)] = 64 << 20
    max_pending_items_per_rollup: Annotated[int, Range(1, 65_535)] = 4_096
    timeout_ticks: Annotated[int, Range(1, 256)] = 24
    max_price_exponent: Annotated[int, Range(0, 22)] = 22
    evm_gas_per_second: Annotated[int, Range(1, 10**9)] = 10_000_000
    evm_gas_burst: Annotated[int, Range(1, 10**9)] = 2**24
    evm_max_item_gas: Annotated[int, Range(2**24, 10**9)] = 2**24
    epoch_ms: Annotated[int, Range(500, 2**48)] = 3_600_000
    stake_unit: Annotated[int, Range(1, 10**15)] = 1_000_000
    unbonding_ms: Annotated[int, Range(1, 2**48)] = 1_814_400_000
    jail_min_views: Annotated[int, Range(1, 10**9)] = 32
    registration_fee: U64 = 5_000_000_000
    executor_bond: Annotated[int, Range(1, 10**15)] = 1_000_000_000
    challenge_ms: Annotated[int, Range(1, 2**48)] = 3_600_000
    upload_deposit: Annotated[int, Range(1, 10**15)] = 50_000_000

    def validate(self) -> None:
        """Check the ranges that depend on the base view timeout ("Parameters")."""
        require(self.pace_ms <= 2 * self.view_timeout_base_ms, "T_PACE must be at most twice T_BASE")
        require(self.max_view_timeout_ms >= self.view_timeout_base_ms, "T_MAX must be at least T_BASE")

    @property
    def unbonding_epochs(self) -> int:
        """The number of epochs for which stake stays liable after its service (K4)."""
        return max(3, (self.unbonding_ms + self.epoch_ms - 1) // self.epoch_ms)

    @property
    def trusting_period_ms(self) -> int:
        """The time for which a client trusts a committee after its epoch: two thirds of the unbonding period (E9)."""
        return self.unbonding_ms * 2 // 3
