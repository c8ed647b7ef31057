// Shows calldata, results, errors and logs. Those that fit a signature from the server are decoded, and others appear in hex.

import { addressLink, code, formatNumber, html } from "./dom.js";
import { request } from "./rpc.js";

const MAX_SHOWN_BYTES = 260;
/** Offsets can point at the same data many times, so short data could otherwise decode to a huge value. */
const MAX_VALUES = 2000;
const WORD_DIGITS = 64;

/** Lists of {kind, name, inputs, outputs} by selector or first topic. */
let signatures = new Map();

/** Fetches the signatures again, because a devnet's project may have compiled new contracts. */
export async function loadSignatures() {
  const response = await request("dashboard/signatures.json");
  if (response.ok) signatures = new Map(Object.entries(await response.json()));
}

export const isKnownCall = (input) => signatures.has(input.slice(0, 10));

export function showBytes(hex) {
  const size = hex.length / 2 - 1;
  return code(size > MAX_SHOWN_BYTES ? `${hex.slice(0, 2 + 2 * MAX_SHOWN_BYTES)}… (${formatNumber(size)} bytes)` : hex);
}

/** Returns the element and the length of an array type, or null for other types. A dynamic array's length is null. */
function splitArray({ type, components }) {
  const match = type.match(/^(.+)\[(\d*)\]$/);
  return match && { element: { type: match[1], components }, length: match[2] ? Number(match[2]) : null };
}

/** Returns the number of words that a type takes, or Infinity for a dynamic type. */
function countWords(parameter) {
  const array = splitArray(parameter);
  if (array) return (array.length ?? Infinity) * countWords(array.element);
  if (parameter.type === "tuple") return parameter.components.reduce((sum, component) => sum + countWords(component), 0);
  return ["bytes", "string"].includes(parameter.type) ? Infinity : 1;
}

function label(parameters, values) {
  return parameters.map(({ name }, index) => [index > 0 && ", ", name && html("span", { class: "muted" }, `${name}: `), values[index]]);
}

/** Reads ABI-encoded values from hex digits, in which it also counts positions. Data that does not fit throws a RangeError. */
class Reader {
  #digits;
  #valuesLeft = MAX_VALUES;

  constructor(digits) {
    this.#digits = digits;
  }

  /** Returns the content that shows each of these consecutive parameters. */
  readAll(parameters, start = 0) {
    let position = start;
    return parameters.map((parameter) => {
      const words = countWords(parameter);
      const isDynamic = words === Infinity;
      const value = this.#read(parameter, isDynamic ? start + 2 * this.#readSize(position) : position);
      position += WORD_DIGITS * (isDynamic ? 1 : words);
      return value;
    });
  }

  #read(parameter, position) {
    if (--this.#valuesLeft < 0) throw new RangeError("too many values");
    const { type, components } = parameter;
    const array = splitArray(parameter);
    if (array) {
      const length = array.length ?? this.#readSize(position);
      if (length > this.#valuesLeft) throw new RangeError("too many values");
      const elements = Array(length).fill(array.element);
      return ["[", label(elements, this.readAll(elements, array.length === null ? position + WORD_DIGITS : position)), "]"];
    }
    if (type === "tuple") return ["(", label(components, this.readAll(components, position)), ")"];
    if (type !== "bytes" && type !== "string") return showWord(type, this.#slice(position, WORD_DIGITS));
    const digits = this.#slice(position + WORD_DIGITS, 2 * this.#readSize(position));
    return type === "bytes" ? showBytes(`0x${digits}`) : showString(digits);
  }

  #readSize(position) {
    return parseInt(this.#slice(position, WORD_DIGITS), 16);
  }

  #slice(position, length) {
    if (position + length > this.#digits.length) throw new RangeError("the data is too short");
    return this.#digits.slice(position, position + length);
  }
}

function showString(digits) {
  const bytes = Uint8Array.from(digits.slice(0, 2 * MAX_SHOWN_BYTES).match(/../g) ?? [], (pair) => parseInt(pair, 16));
  return JSON.stringify(new TextDecoder().decode(bytes)) + (digits.length > 2 * MAX_SHOWN_BYTES ? "…" : "");
}

function showWord(type, word) {
  const number = BigInt(`0x${word}`);
  if (type === "address" && number >> 160n === 0n) return addressLink(`0x${word.slice(24)}`, true);
  if (type === "bool" && number <= 1n) return String(number === 1n);
  if (type.startsWith("uint")) return String(number);
  if (type.startsWith("int")) return String(BigInt.asIntN(256, number));
  if (type.startsWith("bytes")) return `0x${word.slice(0, 2 * Number(type.slice("bytes".length)))}`;
  throw new RangeError(`the word is not of the type ${type}`);
}

/** Returns what `show` makes of the first signature that fits the data, or null if none does. */
function decode(kind, selector, show) {
  for (const signature of signatures.get(selector) ?? []) {
    try {
      if (signature.kind === kind) return html("code", {}, show(signature));
    } catch (error) {
      if (!(error instanceof RangeError)) throw error;
    }
  }
  return null;
}

const showNamed = ({ name, inputs }, values) => [html("b", {}, name), "(", label(inputs, values), ")"];
const decodeArguments = (kind, data) =>
  decode(kind, data.slice(0, 10), (signature) => showNamed(signature, new Reader(data.slice(10)).readAll(signature.inputs)));

export const showInput = (input) => decodeArguments("function", input) ?? showBytes(input);

/** Returns null unless the revert data is a known custom error. */
export const showCustomError = (data = "0x") => decodeArguments("error", data);

export function showOutput(input, output) {
  const decoded = decode("function", input.slice(0, 10), ({ outputs }) => {
    if (!outputs.length) throw new RangeError("the function returns nothing");
    return label(outputs, new Reader(output.slice(2)).readAll(outputs));
  });
  return decoded ?? showBytes(output);
}

export function showLog({ topics, data }) {
  const decoded = decode("event", topics[0], (signature) => {
    const { inputs } = signature;
    const unread = topics.slice(1);
    const values = new Reader(data.slice(2)).readAll(inputs.filter(({ indexed }) => !indexed));
    if (values.length + unread.length !== inputs.length) throw new RangeError("the number of topics differs");
    // The topic of a string, an array or a tuple is its hash.
    const showTopic = (type, topic) => (/^(bytes|string|tuple)$|\]$/.test(type) ? topic : showWord(type, topic.slice(2)));
    return showNamed(signature, inputs.map(({ type, indexed }) => (indexed ? showTopic(type, unread.shift()) : values.shift())));
  });
  const line = (name, hex) => html("div", {}, html("span", { class: "muted" }, `${name} `), showBytes(hex));
  return decoded ?? [topics.map((topic, index) => line(`Topic ${index}`, topic)), line("Data", data)];
}
