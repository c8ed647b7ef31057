// Shows calldata and logs. Those of ERC-20 tokens, the mailbox and cross-chain calls are decoded, and all others appear in hex.

import { addressLink, code, formatNumber, html } from "./dom.js";
import { SIGNATURES } from "./vocabulary.js";

const MAX_SHOWN_BYTES = 260;
const WORD_DIGITS = 64;

export function showBytes(hex) {
  const size = hex.length / 2 - 1;
  return code(size > MAX_SHOWN_BYTES ? `${hex.slice(0, 2 + 2 * MAX_SHOWN_BYTES)}… (${formatNumber(size)} bytes)` : hex);
}

/** Returns null if the word is missing or not of this type. A dynamic value lies in `digits`. */
function showArgument(type, word, digits) {
  if (word?.length !== WORD_DIGITS) return null;
  const number = BigInt(`0x${word}`);
  if (type === "address") return number >> 160n ? null : addressLink(`0x${word.slice(24)}`, true);
  if (type === "uint256") return String(number);
  if (type === "bytes32") return `0x${word}`;
  if (type !== "bytes") return null;
  const start = 2 * Number(number) + WORD_DIGITS;
  const end = start + 2 * parseInt(digits.slice(start - WORD_DIGITS, start), 16);
  return end <= digits.length ? showBytes(`0x${digits.slice(start, end)}`) : null;
}

/** Returns null unless the id is known and the data fits its signature. */
function decode(id, digits, topics = []) {
  const { name, inputs } = SIGNATURES.get(id) ?? {};
  if (inputs?.filter(({ indexed }) => indexed).length !== topics.length) return null;
  let [topic, offset] = [0, 0];
  const values = inputs.map(({ type, indexed }) =>
    showArgument(type, indexed ? topics[topic++].slice(2) : digits.slice(offset, (offset += WORD_DIGITS)), digits));
  if (values.includes(null)) return null;
  const labelled = values.map((value, index) => [index > 0 && ", ", inputs[index].name && html("span", { class: "muted" }, `${inputs[index].name}: `), value]);
  return html("code", {}, html("b", {}, name), "(", labelled, ")");
}

export const showInput = (input) => decode(input.slice(0, 10), input.slice(10)) ?? showBytes(input);

export function showLog({ topics, data }) {
  const line = (name, hex) => html("div", {}, html("span", { class: "muted" }, `${name} `), showBytes(hex));
  return decode(topics[0], data.slice(2), topics.slice(1)) ?? [topics.map((topic, index) => line(`Topic ${index}`, topic)), line("Data", data)];
}
