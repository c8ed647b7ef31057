// Follows the certified blocks of one node and keeps a bounded summary of them. Nothing here is verified.

import { listChains } from "./evm.js";
import { findFailedChain, isDiscarded, mayBePublished, ranOnChains } from "./outcomes.js";
import { explainAbortKind } from "./reasons.js";
import { call, readHistogram } from "./rpc.js";
import { describeStatus, describeWait } from "./trace.js";

/** Of older blocks, the page reads only the latest that have transactions. */
const MAX_CATCH_UP_BLOCKS = 300;
/** The most heights that seq_findBlocks returns. */
const MAX_FOUND_BLOCKS = 100;
const MAX_DIGESTS = 2000;
const MAX_VIEWS = 128;
const MAX_ACTIVE_BLOCKS = 40;
const MAX_TRANSACTIONS_PER_BLOCK = 8;
const MAX_REASONS = 50;
const MAX_REVERTIBLE_BLOCKS = 10_000;
/** Explaining an outcome costs the node a trace or a replay, so one update asks about only this many. */
const MAX_EXPLAINED = 8;
const HISTORY_SECONDS = 60;
const LATENCY_SAMPLES = 30;
const OUTCOMES = { COMMIT: "committed", ABORT: "aborted" };
/** The leaf of a commit can have the reason NO_VERDICT, which is no failure (A21). */
const readOutcome = ({ outcome, reason }) => ({ status: OUTCOMES[outcome], reason: outcome === "ABORT" ? reason : "" });

/** Returns the id of the item that a leg leaf belongs to. A leaf is a MessagePack array: 0x94, 0xc4, 0x20, the id, and more. */
const readItemId = (leaf) => `0x${leaf.slice(8, 72)}`;

/** Returns the number of legs that these transactions of a block have on each rollup. The legs of copies count once. */
function countLegs(block, transactions) {
  const ids = new Set(transactions.map(({ id }) => id));
  const legCounts = new Map();
  for (const { id, rollup, leaves } of block.rollups) {
    const legs = new Set(leaves.filter((leaf) => ids.has(readItemId(leaf))));
    if (id !== 0 && legs.size) legCounts.set(rollup, legs.size);
  }
  return legCounts;
}

/** Returns a block's transactions in order, each with the names of its rollups. */
export function readTransactions(block) {
  const rollupsById = new Map();
  for (const { id, rollup, leaves } of block.rollups) {
    if (id === 0) continue;
    for (const itemId of leaves.map(readItemId)) rollupsById.set(itemId, (rollupsById.get(itemId) ?? new Set()).add(rollup));
  }
  const decided = new Map(block.outcomes.map((leaf) => [leaf.id, readOutcome(leaf)]));
  return block.results
    .filter(({ id }) => rollupsById.has(id) || decided.has(id)) // This omits the executors' certificates.
    // A result tells how an item was admitted. The same block can go on to decide a pending one.
    .map((result) => ({ ...result, ...(result.status === "pending" && decided.get(result.id)) }))
    .map((result) => ({ ...result, height: block.height, isDecrypted: result.index < block.plaintext_count, rollups: [...(rollupsById.get(result.id) ?? [])] }));
}

/** Returns whether a transaction only records an event of the L1, such as a checkpoint. A user's system item pays a fee. */
const isNotice = ({ status, rollups, fee }) => status === "committed" && !rollups.length && !Number(fee);

/** Returns a block's decisions on the bundles that earlier blocks have ordered, as {id, status, reason}. */
export function readDecisions(block) {
  const admitted = new Set(block.results.filter(({ status }) => status !== "inadmissible").map(({ id }) => id));
  return block.outcomes.filter(({ id }) => !admitted.has(id)).map((leaf) => ({ id: leaf.id, ...readOutcome(leaf) }));
}

function pushBounded(list, entry, limit) {
  list.push(entry);
  if (list.length > limit) list.shift();
}

function addCount(counts, key, change) {
  const count = (counts.get(key) ?? 0) + change;
  if (count > 0) counts.set(key, count);
  else counts.delete(key);
}

export class Chain {
  /** The results of seq_status and seq_validators. */
  status;
  committee;
  /** The stakes from seq_getStakes, and on a devnet the results of cluster_status and seq_getDirectory. */
  stakes = [];
  cluster;
  directory;
  /** The URL under which tools reach a node. */
  nodeUrl;
  /** The last height that was read, and the local time at which it last grew. */
  height = 0;
  advancedAt = performance.now();
  /** How long after `advancedAt` the node was last asked and had no new block. A late poll does not raise it. */
  quietMs = 0;
  /** Whether the node has certified a block since the page was loaded. Until then, its chain may have stopped long ago. */
  hasAdvanced = false;
  /** The result of seq_votes. */
  views = [];
  /** The latest blocks, as {height, epoch, view}. */
  blocks = [];
  /** The latest blocks that have admitted transactions, as {height, count, legCounts, transactions}. */
  activeBlocks = [];
  /** The heights of the latest blocks by their hashes and commitments. The API cannot find a block by its hash. */
  heightsByDigest = new Map();
  /** The number of aborts by the sentence that explains them, and the height from which none is missing. */
  abortReasons = new Map();
  firstHeight = 1;
  /** The number of decided transactions in each second of block time, as {second, count}. */
  throughput = [];
  /** The mean block latency between readings of the metrics, in milliseconds. */
  latencies = [];
  #histogram;
  /** The blocks with Ethereum transactions, as {height, count, id, aborts}, with the first one's id and their part of `abortReasons`. */
  #revertible = [];

  /** Reads the status and the next page of blocks. */
  async update() {
    const askedAt = performance.now();
    const status = await call("seq_status");
    if (this.status && this.status.genesis_hash !== status.genesis_hash) location.reload();
    // The epoch can end between these calls, and views and indices mean something only within one.
    if (this.committee?.epoch !== status.epoch) this.committee = await call("seq_validators", { epoch: status.epoch });
    this.views = (await call("seq_votes")).filter(({ epoch }) => epoch === status.epoch);
    if (status.revert_count !== this.status?.revert_count) await this.#forgetDiscarded(status);
    this.hasAdvanced ||= status.certified_height > this.status?.certified_height;
    this.status = status;
    const last = Math.min(status.height, status.certified_height);
    const next = this.height + 1;
    const from = Math.max(next, status.oldest_height, last - MAX_CATCH_UP_BLOCKS);
    this.quietMs = from > last ? askedAt - this.advancedAt : 0;
    if (from > last) return;
    if (from > next) await this.#skipTo(from);
    const { blocks } = await call("seq_getBlocks", { from, until: last + 1 });
    for (const block of blocks) await this.#add(block);
    await this.#nameFailedChains(next);
    await this.#readReceipts().catch(() => {}); // A node that is behind refuses, and is asked again.
  }

  /** Learns what the latest pending bundles wait for, and which commits have only published their bundles. */
  async #readReceipts() {
    const needsReceipt = (each) => each.status === "pending" || (!each.isChecked && mayBePublished(this.status, each));
    for (const transaction of this.activeBlocks.flatMap((block) => block.transactions).filter(needsReceipt).slice(-MAX_EXPLAINED)) {
      const receipt = await call("seq_getBundleReceipt", { id: transaction.id });
      transaction.isChecked = transaction.status !== "pending";
      if (receipt.status === "pending") transaction.wait = describeWait(receipt);
      else if (receipt.status === "committed" && transaction.isChecked) transaction.status = describeStatus(receipt);
    }
  }

  /** Reads the blocks with transactions below this height. If some are out of reach, the summary begins after them. */
  async #skipTo(until) {
    const heights = await call("seq_findBlocks", { from: this.height + 1, until });
    const first = heights.length === MAX_FOUND_BLOCKS ? heights[0] : this.status.oldest_height;
    if (first > this.height + 1) {
      // Blocks that were not read must not appear as idle seconds, and may have decided a pending bundle.
      [this.firstHeight, this.throughput, this.activeBlocks, this.#revertible] = [first, [], [], []];
      this.abortReasons.clear();
    }
    for (const height of heights) await this.#add(await call("seq_getBlock", { height }));
  }

  /** A revert discards the newest blocks, so the search ends at the first block that has survived. */
  async #forgetDiscarded(status) {
    while (this.#revertible.length && (await isDiscarded(status, this.#revertible.at(-1)))) this.#forgetNewest();
  }

  /** Removes the Ethereum transactions of the newest block that has any. A revert does not affect other rollups. */
  #forgetNewest() {
    const { height, count, aborts } = this.#revertible.pop();
    for (const [key, aborted] of aborts) addCount(this.abortReasons, key, -aborted);
    const block = this.activeBlocks.find((active) => active.height === height);
    if (!block) return;
    block.count -= count;
    block.transactions = block.transactions.filter((transaction) => !ranOnChains(this.status, transaction));
    for (const { name } of listChains(this.status)) block.legCounts.delete(name);
    if (!block.count) this.activeBlocks.splice(this.activeBlocks.indexOf(block), 1);
  }

  async #nameFailedChains(fromHeight) {
    const transactions = this.activeBlocks.filter(({ height }) => height >= fromHeight).flatMap((block) => block.transactions);
    const aborted = transactions.filter((transaction) => transaction.status === "aborted" && ranOnChains(this.status, transaction));
    for (const transaction of aborted.slice(-MAX_EXPLAINED)) {
      transaction.failedChain = await findFailedChain(listChains(this.status), transaction);
      if (!transaction.failedChain) continue;
      const { aborts } = this.#revertible.findLast(({ height }) => height === transaction.height);
      const oldKey = this.#findAbortKey(transaction.reason);
      const newKey = this.#findAbortKey(transaction.reason, transaction.failedChain);
      for (const counts of [aborts, this.abortReasons]) {
        addCount(counts, oldKey, -1);
        addCount(counts, newKey, 1);
      }
    }
  }

  #findAbortKey(reason, failedChain) {
    const kind = explainAbortKind(reason, failedChain);
    return this.abortReasons.has(kind) || this.abortReasons.size < MAX_REASONS ? kind : "Other reasons";
  }

  /** Returns the devnet's sample bundles that a node holds, but that are in no block so far, as {id, rollups}. */
  listWaiting() {
    const samples = this.cluster?.waiting_samples ?? [];
    // The list can be a second older than the blocks.
    const ordered = this.activeBlocks.flatMap((block) => block.transactions);
    return samples.filter(({ id }) => !ordered.some((transaction) => transaction.id === id));
  }

  rememberDigests({ height, digest, commitment }) {
    this.heightsByDigest.set(digest, height).set(commitment.digest, height);
    while (this.heightsByDigest.size > MAX_DIGESTS) this.heightsByDigest.delete(this.heightsByDigest.keys().next().value);
  }

  /** Reads the seats of the executors, which change only between epochs. */
  async updateDirectory() {
    if (this.directory?.epoch !== this.status.epoch) this.directory = await call("seq_getDirectory");
  }

  async updateLatency() {
    const previous = this.#histogram;
    const current = { node: this.status?.name, ...(await readHistogram("sequencer_block_latency_seconds")) };
    this.#histogram = current;
    if (previous && previous.node === current.node && current.count > previous.count && current.sum >= previous.sum) {
      pushBounded(this.latencies, (1000 * (current.sum - previous.sum)) / (current.count - previous.count), LATENCY_SAMPLES);
    }
  }

  async #add(block) {
    // An encrypted bundle and its admitted plaintext are one transaction (H9), so only the block's own page lists both.
    const encryptedIds = new Set(block.committed_encrypted_ids);
    const outcomes = block.outcomes.filter(({ id }) => !encryptedIds.has(id));
    // The log can have many copies of a bundle, but at most one is admitted (A6).
    const transactions = readTransactions(block).filter((each) => each.status !== "inadmissible" && !encryptedIds.has(each.id) && !isNotice(each));
    const onChains = transactions.filter((transaction) => ranOnChains(this.status, transaction));
    const isReverted = onChains.length > 0 && (await isDiscarded(this.status, onChains[0]));
    const { height, epoch, view } = block;
    this.height = height;
    this.advancedAt = performance.now();
    pushBounded(this.blocks, { height, epoch, view }, MAX_VIEWS);
    this.rememberDigests(block);
    this.#countThroughput(Math.floor(block.time_ms / 1000), outcomes.length);
    this.#applyOutcomes(outcomes);
    if (!transactions.length) return;
    // Of a large block, keep the aborts and the bundles that span rollups.
    const rank = ({ status, rollups }) => 2 * (status === "aborted") + (rollups.length > 1);
    const kept = [...transactions].sort((a, b) => rank(b) - rank(a)).slice(0, MAX_TRANSACTIONS_PER_BLOCK);
    const legCounts = countLegs(block, transactions);
    pushBounded(this.activeBlocks, { height, count: transactions.length, legCounts, transactions: kept }, MAX_ACTIVE_BLOCKS);
    if (!onChains.length) return;
    const aborts = new Map();
    for (const { status, reason } of onChains) {
      if (status === "aborted") addCount(aborts, this.#findAbortKey(reason), 1);
    }
    pushBounded(this.#revertible, { height, count: onChains.length, id: onChains[0].id, aborts }, MAX_REVERTIBLE_BLOCKS);
    if (isReverted) this.#forgetNewest();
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
      if (outcome === "ABORT") addCount(this.abortReasons, this.#findAbortKey(reason), 1);
    }
  }
}
