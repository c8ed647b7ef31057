/** Verifies what an Ethereum transaction did on its own chain and on every chain that it called (A46). */
import { concat, fromRlp, hexToBytes, keccak256, size, slice, toHex, toRlp, type Address, type Hex } from "viem";
import { chain, executionEntry, openFile, toGenesis, type ProvenBlock, type TrustRoot } from "./chain.js";
import * as c from "./codec.js";
import { ensure } from "./errors.js";
import { EMPTY_ROOT, listRoot } from "./merkle.js";
import { rlpInteger, trieRoot } from "./trie.js";

const CALLS_ADDRESS = "0x000000000000000000000000000000000000b0d3";
const SYSTEM_GAS = 23_560;
const [TRANSACTIONS_ROOT, RECEIPTS_ROOT, NUMBER] = [4, 5, 8];

// A trie omits an empty value, which could otherwise be appended.
const values = c.list(c.bytes(1, Infinity));
const effectsFile = c.struct({
  format: c.literal("ssq-effects-1"),
  chain,
  transactionHash: c.digest,
  entries: c.list(executionEntry),
  blocks: c.list(c.struct({ header: c.anyBytes, transactions: values, receipts: values })),
});

/** The receipt of a transaction on one chain. */
export interface Effect {
  rollup: number;
  blockNumber: bigint;
  transactionHash: Hex;
  isSuccess: boolean;
  logs: { address: Address; topics: Hex[]; data: Hex }[];
}

export interface ProvenEffects extends ProvenBlock {
  /** The transaction's own receipt, followed by those of its system transactions. It changed no other chain. */
  effects: Effect[];
}

/** Returns the entry that a transaction of another chain gets. `source` is that chain's id and the hash, in 64 bytes. */
function encodeSystemTransaction(chainId: bigint, source: Hex): Hex {
  const fields = [rlpInteger(chainId), "0x", "0x", "0x", rlpInteger(SYSTEM_GAS), CALLS_ADDRESS, "0x", source] as const;
  return concat(["0x02", toRlp([...fields, [], "0x", "0x01", "0x01"])]);
}

/** In a system transaction, only an empty access list and a constant signature follow the 64 bytes of the source. */
const isSystemTransaction = (chainId: bigint, raw: Hex) =>
  size(raw) > 68 && raw === encodeSystemTransaction(chainId, slice(raw, -68, -4));

function readReceipt(receipt: Hex): Pick<Effect, "isSuccess" | "logs"> {
  const fields = fromRlp(hexToBytes(receipt)[0]! < 0x80 ? slice(receipt, 1) : receipt);
  const [status, , , logs] = fields as unknown as [Hex, Hex, Hex, [Address, Hex[], Hex][]];
  return { isSuccess: status !== "0x", logs: logs.map(([address, topics, data]) => ({ address, topics, data })) };
}

export function openEffects(root: TrustRoot, proof: Uint8Array): ProvenEffects {
  const { file, first, block } = openFile(effectsFile, root, proof);
  const encoded = file.entries.map((entry) => c.serialize(executionEntry, entry));
  ensure(listRoot(encoded) === first.execRoot, "the entries are not in the commitment");
  const rollups = toGenesis(root).rollups.filter(({ vm, kind }) => vm === "evm" && kind === "embedded");
  const sealed = file.entries.flatMap(({ namespace, receiptRoot }) => {
    const rollup = rollups.find(({ id }) => id === namespace);
    return rollup && receiptRoot !== EMPTY_ROOT ? [{ rollup: rollup.id, chainId: rollup.evmChainId, receiptRoot }] : [];
  });
  ensure(sealed.length === file.blocks.length, "the height sealed another number of blocks");
  const blocks = file.blocks.map(({ header, transactions, receipts }, i) => {
    ensure(keccak256(header) === sealed[i]!.receiptRoot, "the height sealed another block");
    const fields = fromRlp(header) as Hex[];
    ensure(trieRoot(transactions) === fields[TRANSACTIONS_ROOT], "the transactions do not match their header");
    ensure(trieRoot(receipts) === fields[RECEIPTS_ROOT], "the receipts do not match their header");
    return { ...sealed[i]!, blockNumber: BigInt(`0x0${fields[NUMBER]!.slice(2)}`), transactions, receipts };
  });

  const read = ({ rollup, blockNumber, transactions, receipts }: (typeof blocks)[number], raw: Hex): Effect[] => {
    const receipt = receipts[transactions.indexOf(raw)];
    return receipt ? [{ rollup, blockNumber, transactionHash: keccak256(raw), ...readReceipt(receipt) }] : [];
  };
  const [own] = blocks.flatMap((sealedBlock) => {
    const raw = sealedBlock.transactions.find((each) => keccak256(each) === file.transactionHash);
    return raw && !isSystemTransaction(sealedBlock.chainId, raw) ? [{ sealedBlock, raw }] : [];
  });
  ensure(own, "no block has an ordinary transaction with this hash");
  const source = concat([toHex(own.sealedBlock.chainId, { size: 32 }), file.transactionHash]);
  const remote = blocks.flatMap((other) => read(other, encodeSystemTransaction(other.chainId, source)));
  return { ...block, effects: [...read(own.sealedBlock, own.raw), ...remote] };
}
