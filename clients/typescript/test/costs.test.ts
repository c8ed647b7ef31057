/** Compares the costs of plaintexts with those that the Python SDK has written to costs.json. */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { hexToBytes } from "viem";
import { bundleCodec } from "../src/bundle.js";
import { deserialize } from "../src/codec.js";
import { estimateAdmission, estimateWaiting, hiddenGas, totalCost } from "../src/costs.js";
import { decodeGenesis } from "../src/genesis.js";

const { genesis: encoded, prices, cases } = JSON.parse(readFileSync("costs.json", "utf8"));
const genesis = decodeGenesis(hexToBytes(`0x${encoded}`));

test("gas, fees and deposits are those of the Python SDK", () => {
  for (const { bundle: hex, expected } of cases) {
    const bundle = deserialize(bundleCodec, hexToBytes(`0x${hex}`), "bundle");
    const costs = [estimateAdmission, estimateWaiting].map((estimate) => estimate(genesis, bundle));
    const totals = costs.map((cost) => totalCost(genesis, cost, prices, 7));
    assert.deepEqual([hiddenGas(genesis, bundle), ...totals].map(Number), expected);
    assert.throws(() => totalCost(genesis, costs[1]!, prices, 2), /bundle\.maxPrice/);
  }
});
