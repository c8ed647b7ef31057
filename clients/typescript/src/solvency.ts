/** Verifies that an account's balances count towards a total that equals the asset's supply (S8). */
import { concat, hexToBytes, sha256, size, stringToBytes, stringToHex, toHex, type Address, type Hex } from "viem";
import { chain, openFile, toGenesis, type ProvenBlock, type TrustRoot } from "./chain.js";
import * as c from "./codec.js";
import { hash } from "./crypto.js";
import { MAX_U64 } from "./encoding.js";
import { ensure } from "./errors.js";
import { merklePath, rootFromPath } from "./merkle.js";
import { keyProof, verifyKeyProof } from "./state.js";

const ETHER = "eth";
const BALANCE = 2;

const claimProof = c.struct({
  claim: c.struct({ kind: c.uint(4, 1), id: c.digest, payee: c.bytes(20), amount: c.u64 }),
  path: c.list(c.struct({ digest: c.digest, total: c.u64, isLeft: c.bool }), 348),
});
const solvencyFile = c.struct({
  format: c.literal("ssq-solvency-1"),
  chain,
  asset: c.text(16),
  account: c.bytes(20, 32),
  balances: c.ascending(c.list(c.struct({ rollup: c.u32, proof: claimProof }), 256, 1), ({ rollup }) => rollup),
  assetPath: merklePath,
  deposits: keyProof,
});

/** An account's balances at the end of an epoch. Only the owner can tell whether a rollup is missing. */
export interface ProvenSolvency extends ProvenBlock {
  /** The epoch that the block closes. */
  closedEpoch: bigint;
  asset: string;
  account: Hex;
  /** Each claim, with the L1 address that could withdraw it. */
  balances: { rollup: number; amount: bigint; payee: Address }[];
  /** The sum of all claims on the asset, which equals its supply. */
  total: bigint;
}

interface SumNode {
  digest: Hex;
  total: bigint;
}
const encodeNode = ({ digest, total }: SumNode) => concat([digest, toHex(total, { size: 16 })]);

/** Returns the root of the Merkle sum tree to which a claim proof leads (S4). */
function sumRootOf({ claim: { kind, id, payee, amount }, path }: c.Decoded<typeof claimProof>): SumNode {
  const leaf = sha256(concat(["0x00", toHex(kind, { size: 1 }), id, payee, toHex(amount, { size: 16 })]));
  let node = { digest: leaf, total: amount };
  for (const sibling of path) {
    const children = sibling.isLeft ? [sibling, node] : [node, sibling];
    node = { digest: sha256(concat(["0x01", ...children.map(encodeNode)])), total: node.total + sibling.total };
    ensure(node.total <= MAX_U64, "a sum of claims overflows");
  }
  return node;
}

export function openSolvency(root: TrustRoot, proof: Uint8Array): ProvenSolvency {
  const { file, first, block } = openFile(solvencyFile, root, proof);
  const { asset, account, deposits } = file;
  const isEthereum = size(account) === 20 && asset === ETHER;
  c.check(isEthereum || size(account) === 32, "proof.account", "32 bytes, or 20 for ether");
  const key = stringToBytes(`${size(account) === 20 ? "a" : `balance/${asset}`}/${account.slice(2)}`);
  const top = sumRootOf(file.balances[0]!.proof);
  const balances = file.balances.map(({ rollup, proof }) => {
    const { kind, id, amount, payee } = proof.claim;
    ensure(
      kind === BALANCE && id === hash("CLAIM", toHex(rollup, { size: 4 }), key),
      "a claim is not the account's balance",
    );
    ensure(sumRootOf(proof).digest === top.digest, "the claims are in different trees");
    return { rollup, amount, payee };
  });
  const entry = hexToBytes(concat([encodeNode(top), stringToHex(asset)]));
  ensure(rootFromPath(entry, file.assetPath) === first.claimsRoot, "the claims are not in the commitment");

  const deposited = deposits.value ?? 0n;
  const isDeposits = deposits.namespace === 0 && deposits.key === "ether_deposited";
  ensure(isDeposits && typeof deposited === "bigint", "the key proof is not that of the deposits");
  verifyKeyProof(deposits, first);
  const { supplies, l1 } = toGenesis(root);
  const supply = (supplies.get(asset) ?? 0n) + (l1 && asset === ETHER ? deposited : 0n);
  ensure(top.total === supply, `the claims on ${asset} total ${top.total}, but its supply is ${supply}`);
  return { ...block, closedEpoch: first.epoch, asset, account, balances, total: supply };
}
