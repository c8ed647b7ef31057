/** Checks the keys that a user types. The Python tests write their own cases and two geneses to keys.json. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { test } from "node:test";
import { hexToBytes, type Hex } from "viem";
import { buildBundle, Client, decodeGenesis, encryptBundle, operation, seedToAccount, type Condition, type LegRequest } from "sequencer-client";

interface KeyCase {
  rollup: string;
  typed: string;
  stored: string;
  error: string;
  has_l1: boolean;
}
type LegFields = Omit<LegRequest, "rollup">;

const file = JSON.parse(readFileSync("keys.json", "utf8")) as { cases: KeyCase[]; withL1: string; withoutL1: string };
const withL1 = decodeGenesis(hexToBytes(`0x${file.withL1}`));
const withoutL1 = decodeGenesis(hexToBytes(`0x${file.withoutL1}`));
const payer = seedToAccount(`0x${"11".repeat(32)}`).address;

function buildLeg(rollup: string, fields: LegFields, genesis = withoutL1) {
  return buildBundle(genesis, { payer, sequence: 0n, validFrom: 0n, legs: [{ rollup, ...fields }] }).legs[0]!;
}

/** For each field in which a user can type a key, a leg that has a key there. */
const PLACES: Record<string, (key: string) => LegFields> = {
  "conditions[0].key": (key) => ({ conditions: [{ kind: "inRange", key, low: 0n, high: 10n }] }),
  "operations[0].arguments[0]": (key) => ({ operations: [operation("read", key)] }),
  "access[0].key": (key) => ({ access: [{ key, mode: "read" }] }),
};

for (const { rollup, typed, stored, error, has_l1: hasL1 } of file.cases) {
  test(`${typed} on ${rollup} is ${error ? "refused" : "signed in its stored spelling"}`, () => {
    for (const [field, place] of Object.entries(PLACES)) {
      const build = () => buildLeg(rollup, place(typed), hasL1 ? withL1 : withoutL1);
      if (error) {
        assert.throws(build, ({ message }: Error) => message.includes(`legs[0].${field}: `) && message.includes(error));
      } else {
        const leg = build();
        assert.deepEqual({ ...leg, ...place(stored) }, leg);
        assert.ok((leg.access ?? []).every(({ key }) => key === stored));
      }
    }
  });
}

test("every argument that names an asset is refused unless the asset can exist", () => {
  const cases: [string[], number, (asset: string) => ReturnType<typeof operation>][] = [
    [["ledger", "custom"], 0, (asset) => operation("read_balance", asset, payer)],
    [["ledger", "custom", "attested", "proven"], 0, (asset) => operation("transfer", asset, payer, 1n)],
    [["ledger", "custom"], 0, (asset) => operation("burn", asset, 1n)],
    [["ledger", "custom"], 0, (asset) => operation("mint", asset, payer, 1n)],
    [["ledger", "custom"], 1, (asset) => operation("send", 3n, asset, payer, 1n)],
    [["market"], 0, (asset) => operation("swap", asset, "silver", 1n, 1n)],
    [["market"], 1, (asset) => operation("swap", "silver", asset, 1n, 1n)],
    [["market"], 0, (asset) => operation("donate_liquidity", asset, "silver", 1n, 1n)],
    [["market"], 1, (asset) => operation("donate_liquidity", "silver", asset, 1n, 1n)],
  ];
  for (const [rollups, position, call] of cases) {
    for (const rollup of rollups) {
      buildLeg(rollup, { operations: [call("gold")] });
      for (const asset of ["Gold", "glod", "gold ", "eth"]) {
        const expected = `operations[0].arguments[${position}]: this network has no asset '${asset}'`;
        assert.throws(() => buildLeg(rollup, { operations: [call(asset)] }), ({ message }: Error) => message.includes(expected));
      }
    }
  }
  buildLeg("custom", { operations: [operation("swap", "pool 7", 1n)] });
});

test("the derived access set of a secured withdrawal is accepted again", () => {
  const operations = [operation("withdraw", `0x${"cd".repeat(20)}`, 1n)];
  const leg = buildLeg("secured", { operations }, withL1);
  assert.deepEqual(buildLeg("secured", { operations, access: leg.access! }, withL1), leg);
});

test("a mistake in a condition is refused with what would be valid", () => {
  const build = (condition: object) => () => buildLeg("notes", { conditions: [condition as Condition] });
  assert.throws(build({ kind: "atMost", key: "kv/a", high: 1n }), /kind: must be one of equals, atLeast, inRange/);
  assert.throws(build({ kind: "atLeast", key: "kv/a", low: 0n, high: 1n }), /high: .* the fields are kind, key, low$/);
  assert.throws(build({ kind: "equals", key: "kv/a", value: 0n }), /value: must be null/);
});

test("liquidity goes into a pool outside a devnet only as a donation", () => {
  const devnet = { ...withoutL1, isDevelopment: true };
  const [added, donated] = ["add", "donate"].map((verb) => [operation(`${verb}_liquidity`, "gold", "silver", 1n, 1n)]);
  assert.throws(() => buildLeg("attested", { operations: added }), /operations\[0\]\.name: .*donate_liquidity/);
  assert.deepEqual(buildLeg("attested", { operations: donated }), buildLeg("attested", { operations: added }, devnet));
});

test("ether goes only to a rollup with a recovery address", () => {
  const recoveryAddress: Hex = `0x${"cd".repeat(20)}`;
  const covered = { ...withL1, rollups: withL1.rollups.map((rollup) => ({ ...rollup, recoveryAddress })) };
  const market = BigInt(withL1.rollups.find(({ name }) => name === "market")!.id);
  for (const entry of [operation("send", market, "eth", payer, 1n), operation("mint", "eth", payer, 1n)]) {
    assert.throws(() => buildLeg("ledger", { operations: [entry] }, withL1), /operations\[0\]: .*recovery address/);
    assert.equal(buildLeg("ledger", { operations: [entry] }, covered).operations.length, 1);
  }
});

test("a plug-in's leg is not encrypted if a busy key would reveal it", async () => {
  const bundle = buildBundle(withoutL1, { payer, sequence: 0n, validFrom: 0n, legs: [{ rollup: "custom" }] });
  await assert.rejects(encryptBundle(withoutL1, bundle, [], []), /legs\[0\]\.access: /);
});

test("an error names the node without the key in its URL", async () => {
  const node = createServer((_, response) => response.end("no JSON")).listen(0, "127.0.0.1");
  await once(node, "listening");
  const origin = `http://127.0.0.1:${(node.address() as AddressInfo).port}`;
  const request = new Client(`${origin}/v3/SECRET1?key=SECRET2`, withoutL1).request("seq_status");
  await assert.rejects(request, ({ message }: Error) => message.includes(`${origin}/v3/...`) && !message.includes("SECRET"));
  node.close();
});
