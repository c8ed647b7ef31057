// Follows the certified blocks of one node and keeps a bounded summary of them. Nothing here is verified.

import { explainAbortKind } from "./reasons.js";
import { call, readHistogram } from "./rpc.js";

const MAX_BACKLOG_BLOCKS = 300;
const MAX_DIGESTS = 10_000;
const MAX_VIEWS = 128;
const MAX_ACTIVE_BLOCKS = 40;
const MAX_TRANSACTIONS_PER_BLOCK = 8;
const MAX_REASONS = 50;
const HISTORY_SECONDS = 60;
const LATENCY_SAMPLES = 30;
const OUTCOMES = { COMMIT: "committed", ABORT: "aborted" };

/** Returns a block's transactions in order, each with the names of its rollups, and the leg count of each rollup. */
export function readTransactions(block) {
  const rollupsById = new Map();
  const legCounts = new Map();
  for (const { id, rollup, leaves } of block.rollups) {
    if (id === 0 || !leaves.length) continue;
    legCounts.set(rollup, leaves.length);
    for (const leaf of leaves) {
      // A leg leaf is a MessagePack array that starts with the item's id: 0x94, 0xc4, 0x20, and 32 bytes.
      const itemId = `0x${leaf.slice(8, 72)}`;
      rollupsById.set(itemId, (rollupsById.get(itemId) ?? new Set()).add(rollup));
    }
  }
  const decided = new Map(block.outcomes.map(({ id, outcome, reason }) => [id, { status: OUTCOMES[outcome], reason }]));
  const transactions = block.results
    .filter(({ id }) => rollupsById.has(id) || decided.has(id)) // This omits the executors' certificates.
    // A result tells how an item was admitted. The same block can go on to decide a pending one.
    .map((result) => ({ ...result, ...(result.status === "pending" && decided.get(result.id)) }))
    .map((result) => ({ ...result, height: block.height, isDecrypted: result.index < block.plaintext_count, rollups: [...(rollupsById.get(result.id) ?? [])] }));
  return { transactions, legCounts };
}

function pushBounded(list, entry, limit) {
  list.push(entry);
  if (list.length > limit) list.shift();
}

export class Chain {
  /** The results of seq_status and seq_validators. */
  status;
  committee;
  /** The stakes from seq_getStakes, and on a devnet the result of cluster_status. */
  stakes = [];
  cluster;
  /** The URL under which tools reach a node. */
  nodeUrl;
  /** The last height that was read, and the local time at which it last grew. */
  height = 0;
  advancedAt = performance.now();
  /** The result of seq_votes. */
  views = [];
  /** The latest blocks, as {height, epoch, view}. */
  blocks = [];
  /** The latest blocks that have transactions, as {height, count, legCounts, transactions}. */
  activeBlocks = [];
  /** The heights of the latest blocks. The API cannot find a block by its hash. */
  heightsByDigest = new Map();
  /** The number of aborts by the sentence that explains them. */
  abortReasons = new Map();
  /** The number of decided transactions in each second of block time, as {second, count}. */
  throughput = [];
  /** The mean block latency between readings of the metrics, in milliseconds. */
  latencies = [];
  #histogram;

  /** Reads the status and the next page of blocks. */
  async update() {
    const status = await call("seq_status");
    if (this.status && this.status.genesis_hash !== status.genesis_hash) location.reload();
    // The epoch can end between these calls, and views and indices mean something only within one.
    if (this.committee?.epoch !== status.epoch) this.committee = await call("seq_validators", { epoch: status.epoch });
    this.views = (await call("seq_votes")).filter(({ epoch }) => epoch === status.epoch);
    this.status = status;
    const last = Math.min(status.height, status.certified_height);
    const from = Math.max(this.height + 1, status.oldest_height, last - MAX_BACKLOG_BLOCKS);
    if (from > last) return;
    const { blocks } = await call("seq_getBlocks", { from, until: last + 1 });
    // Blocks that were not read must not appear as idle seconds, and may have decided a pending bundle.
    if (from > this.height + 1) [this.throughput, this.activeBlocks] = [[], []];
    for (const block of blocks) this.#add(block);
  }

  async updateLatency() {
    const previous = this.#histogram;
    const current = { node: this.status?.name, ...(await readHistogram("sequencer_block_latency_seconds")) };
    this.#histogram = current;
    if (previous && previous.node === current.node && current.count > previous.count && current.sum >= previous.sum) {
      pushBounded(this.latencies, (1000 * (current.sum - previous.sum)) / (current.count - previous.count), LATENCY_SAMPLES);
    }
  }

  #add(block) {
    const { height, epoch, view } = block;
    this.height = height;
    this.advancedAt = performance.now();
    pushBounded(this.blocks, { height, epoch, view }, MAX_VIEWS);
    this.heightsByDigest.set(block.digest, height);
    if (this.heightsByDigest.size > MAX_DIGESTS) this.heightsByDigest.delete(this.heightsByDigest.keys().next().value);
    // An admitted plaintext and its encrypted bundle have an outcome each, but are one transaction.
    const admitted = block.results.slice(0, block.plaintext_count).filter(({ status }) => status !== "inadmissible");
    this.#countThroughput(Math.floor(block.time_ms / 1000), block.outcomes.length - admitted.length);
    this.#applyOutcomes(block.outcomes);
    const { transactions, legCounts } = readTransactions(block);
    if (!transactions.length) return;
    // Of a large block, keep the aborts and the bundles that span rollups.
    const rank = ({ status, rollups }) => 2 * (status === "aborted") + (rollups.length > 1);
    const kept = transactions.sort((a, b) => rank(b) - rank(a)).slice(0, MAX_TRANSACTIONS_PER_BLOCK);
    pushBounded(this.activeBlocks, { height, count: transactions.length, legCounts, transactions: kept }, MAX_ACTIVE_BLOCKS);
  }

  #countThroughput(second, count) {
    const first = Math.max((this.throughput.at(-1)?.second ?? second - 1) + 1, second - HISTORY_SECONDS);
    for (let next = first; next <= second; next++) pushBounded(this.throughput, { second: next, count: 0 }, HISTORY_SECONDS);
    this.throughput.at(-1).count += count;
  }

  /** Counts the aborts, and settles bundles that waited for an external rollup. */
  #applyOutcomes(outcomes) {
    const pending = this.activeBlocks.flatMap((block) => block.transactions).filter(({ status }) => status === "pending");
    for (const { id, outcome, reason } of outcomes) {
      const transaction = pending.find((each) => each.id === id);
      if (transaction) Object.assign(transaction, { status: OUTCOMES[outcome], reason });
      if (outcome !== "ABORT") continue;
      const kind = explainAbortKind(reason);
      const key = this.abortReasons.has(kind) || this.abortReasons.size < MAX_REASONS ? kind : "Other reasons";
      this.abortReasons.set(key, (this.abortReasons.get(key) ?? 0) + 1);
    }
  }
}
