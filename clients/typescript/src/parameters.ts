/** The protocol parameters of a genesis (specs/ordering.md, "Parameters"). */
import * as c from "./codec.js";

const range = (min: number, max: number) => c.uint(max, min);

export const parameters = c.refine(
  c.struct({
    viewTimeoutBaseMs: range(1, 60_000),
    maxViewTimeoutMs: range(1, 3_600_000),
    paceMs: range(0, 120_000),
    idleMs: range(1, 60_000),
    batchIntervalMs: range(1, 10_000),
    haveIntervalMs: range(1, 10_000),
    batchTargetBytes: range(1, 1_048_576),
    maxBatchBytes: range(65_552, 1_048_576),
    laneWindow: range(1, 256),
    laneWindowSlack: range(1, 256),
    maxLaneAdvance: range(1, 16),
    inclusionViews: range(0, 1_000),
    maxClockDriftMs: range(1, 3_600_000),
    maxJustificationCertificates: range(1, 64),
    fetchRetryMs: range(1, 60_000),
    gossipDelayMs: range(1, 3_600_000),
    rankDelayMs: range(0, 3_600_000),
    commitmentIntervalMs: range(1, 3_600_000),
    maxUncertifiedCommitments: range(1, 256),
    retainHeights: range(1, 1_000_000_000),
    maxDeliveryLag: range(1, 1_024),
    snapshotIntervalHeights: range(1, 1_000_000_000),
    feeBase: c.u64,
    feePerByte: c.u64,
    feePerWork: c.u64,
    feePerStateByte: c.u64,
    systemStateQuota: range(1, 2 ** 40),
    maxJointBundlesPerRollup: range(1, 65_535),
    maxPendingItemsPerRollup: range(1, 65_535),
    maxBlockingTicks: range(1, 256),
    maxPriceExponent: range(0, 22),
    evmGasPerSecond: range(1, 1_000_000_000),
    evmGasBurst: range(1, 1_000_000_000),
    evmMaxItemGas: range(2 ** 24, 1_000_000_000),
    epochMs: range(500, 2 ** 48),
    stakeUnit: range(1, 10 ** 15),
    unbondingMs: range(1, 2 ** 48),
    jailMinViews: range(1, 1_000_000_000),
    rollupRent: c.u64,
    executorBond: range(1, 10 ** 15),
    challengeMs: range(1, 2 ** 48),
    uploadDeposit: range(1, 10 ** 15),
  }),
  (p) =>
    p.maxViewTimeoutMs >= p.viewTimeoutBaseMs &&
    p.paceMs <= 2 * p.viewTimeoutBaseMs &&
    p.maxJointBundlesPerRollup <= p.maxPendingItemsPerRollup,
  "within the ranges that depend on other parameters",
);
