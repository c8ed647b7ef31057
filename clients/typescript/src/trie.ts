/** The root of Ethereum's Patricia trie over a list. The trie libraries are asynchronous databases, and verifiers are not. */
import { keccak256, numberToBytes, size, toHex, toRlp, type Hex } from "viem";

type Node = Hex | Node[];

export const rlpInteger = (value: bigint | number): Hex => (value ? toHex(numberToBytes(value)) : "0x");

/** A node of less than 32 bytes is embedded in its parent. */
const refer = (node: Node): Node => (size(toRlp(node)) < 32 ? node : keccak256(toRlp(node)));

const encodePath = (nibbles: string, flag: number): Hex =>
  nibbles.length % 2 === 1 ? `0x${flag + 1}${nibbles}` : `0x${flag}0${nibbles}`;

/** The keys are hex digits. None is a prefix of another, because they are RLP encodings, so no branch has a value. */
function build(entries: { key: string; value: Hex }[], depth: number): Node {
  const [first] = entries;
  if (first === undefined) return "0x";
  if (entries.length === 1) return [encodePath(first.key.slice(depth), 2), first.value];
  let end = depth;
  while (entries.every(({ key }) => key[end] === first.key[end])) end++;
  if (end > depth) return [encodePath(first.key.slice(depth, end), 0), refer(build(entries, end))];
  const child = (digit: string) => entries.filter(({ key }) => key[depth] === digit);
  return [...[..."0123456789abcdef"].map((digit) => refer(build(child(digit), depth + 1))), "0x"];
}

export function trieRoot(values: Hex[]): Hex {
  const entries = values.map((value, index) => ({ key: toRlp(rlpInteger(index)).slice(2), value }));
  return keccak256(toRlp(build(entries, 0)));
}
