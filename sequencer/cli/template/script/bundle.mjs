// Sends an atomic bundle of Ethereum transactions with viem.
import { encodeAbiParameters, keccak256, parseAbiParameters, toHex, zeroHash } from "viem";

const MARKER = "0x000000000000000000000000000000000000b0d1";
const BINDING = parseAbiParameters(
  "bytes32 networkId, uint64 validUntil, bytes32 extra, " +
    "(uint256 chainId, address from, uint64 nonce, uint64 gas, bytes to, uint256 value, bytes32 dataHash)[] legs",
);

/**
 * Simulates, signs and sends the legs, and returns the node's report once the bundle is no longer pending.
 *
 * A leg is {client, account, to, data?, value?, gas?}, with a public client of its chain and a local account. A failed
 * simulation throws unless every leg has `gas`. The report's `status` is "committed" if all legs took effect.
 */
export async function sendBundle(legs, { validSeconds = 120, ...otherOptions } = {}) {
  const otherFields = legs.map(({ client, account, to, data, value, gas, ...others }) => others);
  const [unsupported] = [otherOptions, ...otherFields].flatMap(Object.keys);
  if (unsupported) throw new Error(`${unsupported} is not supported; remove it, or use the TypeScript client`);
  if (!legs.every(({ account }) => account?.signTransaction)) {
    throw new Error("account must be a local account; for a wallet, use WalletBundles of the TypeScript client");
  }
  const request = (method, ...params) => legs[0].client.request({ method, params });
  const nextNonces = new Map();
  const txs = [];
  for (const { client, account, to, data = "0x", value = 0n, gas } of legs) {
    const chainId = await client.getChainId();
    const sender = `${chainId}/${account.address}`;
    const nonce =
      nextNonces.get(sender) ?? (await client.getTransactionCount({ address: account.address, blockTag: "pending" }));
    nextNonces.set(sender, nonce + 1);
    // Each chain has its own price, which can rise before the bundle runs.
    const maxFeePerGas = 2n * (await client.getGasPrice());
    const maxPriorityFeePerGas = await client.estimateMaxPriorityFeePerGas();
    txs.push({ chainId, from: account.address, nonce, to, data, value, gas, maxFeePerGas, maxPriorityFeePerGas });
  }

  // eth_estimateGas would run each leg alone, without the effects and messages of the earlier legs.
  if (txs.some((tx) => tx.gas === undefined)) {
    const calls = txs.map(({ chainId, from, to, data, value }) => {
      return { chainId: toHex(chainId), from, to, data, value: toHex(value) };
    });
    const simulation = await request("seq_simulateRawBundle", { txs: calls });
    if (simulation.status !== "committed") {
      throw new Error(`${simulation.reason}: ${simulation.legs.find((leg) => leg.error)?.error ?? "aborted"}`);
    }
    txs.forEach((tx, index) => (tx.gas ??= BigInt(simulation.legs[index].gasEstimate)));
  }

  // Every leg signs a hash of the whole bundle, which makes it invalid anywhere else.
  const { timestamp } = await legs[0].client.getBlock();
  const now = BigInt(Math.floor(Date.now() / 1000)); // The latest block of an idle devnet can be much older.
  const validUntil = (timestamp > now ? timestamp : now) + BigInt(validSeconds);
  const bound = txs.map((tx) => ({ ...tx, to: tx.to ?? "0x", dataHash: keccak256(tx.data) }));
  const binding = keccak256(encodeAbiParameters(BINDING, [await request("seq_networkId"), validUntil, zeroHash, bound]));
  const accessList = [{ address: MARKER, storageKeys: [binding] }];
  const signed = await Promise.all(txs.map((tx, i) => legs[i].account.signTransaction({ ...tx, accessList })));

  const { bundleHash } = await request("seq_sendRawBundle", { txs: signed, validUntil: toHex(validUntil) });
  const getReport = (hash) => request("seq_getRawBundle", hash, null, 5000); // The node waits up to 5 s for the outcome.
  for (const deadline = Date.now() + 1000 * (validSeconds + 10); Date.now() < deadline; ) {
    // Another signer can change the bundle's hash by signing again with other fees, so follow the first leg.
    const report = (await getReport(keccak256(signed[0]))) ?? (await getReport(bundleHash));
    if (report && report.status !== "pending") return report;
    await new Promise((resolve) => setTimeout(resolve, 500));
  }
  throw new Error(`the outcome of bundle ${bundleHash} is unknown`);
}
