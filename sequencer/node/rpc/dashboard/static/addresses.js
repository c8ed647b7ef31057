// Checks and shows the checksums of addresses. The server computes them, with the code that the commands use.

import { html } from "./dom.js";
import { request } from "./rpc.js";
import { MAX_CHECKSUMS } from "./vocabulary.js";

const MAX_REMEMBERED = 2000;

/** The latest addresses with their checksums, by their lower case. */
const remembered = new Map();

/** Says that the checksum of an address is wrong. */
export class Mistyped extends Error {}

/** Makes `remembered` hold all of these addresses, which are in lower case. */
async function fetchChecksums(addresses) {
  if (remembered.size > MAX_REMEMBERED) remembered.clear();
  const missing = [...new Set(addresses)].filter((address) => !remembered.has(address));
  while (missing.length) {
    const query = new URLSearchParams(missing.splice(0, MAX_CHECKSUMS).map((address) => ["address", address]));
    const response = await request(`dashboard/checksums?${query}`);
    if (!response.ok) throw new Error(`${location.host} has answered with the status ${response.status}`);
    for (const address of await response.json()) remembered.set(address.toLowerCase(), address);
  }
}

/** Throws `Mistyped` if the text is an address with a wrong checksum. Letters that all have one case are no checksum. */
export async function verifyChecksum(text) {
  const digits = text.match(/^(?:0x)?([0-9a-f]{40}|[0-9a-f]{64})$/i)?.[1];
  if (!digits || [digits.toLowerCase(), digits.toUpperCase()].includes(digits)) return;
  const address = `0x${digits.toLowerCase()}`;
  await fetchChecksums([address]);
  if (remembered.get(address) !== `0x${digits}`) {
    throw new Mistyped(`${text} is mistyped, as the checksum in the case of its letters shows. Copy the address again.`);
  }
}

/** Returns the content with a checksum in each address that `addressCode` has made. */
export async function addChecksums(...content) {
  const root = html("div", {}, content);
  const elements = [...root.querySelectorAll("[data-address]")];
  await fetchChecksums(elements.map(({ dataset }) => dataset.address));
  for (const element of elements) {
    element.title = remembered.get(element.dataset.address);
    element.textContent = element.title.slice(0, element.textContent.length);
  }
  return [...root.childNodes];
}
