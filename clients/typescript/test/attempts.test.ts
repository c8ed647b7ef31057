/** Runs the attempts of `sendBundle` against scripted receipts. */
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { toHex } from "viem";
import { sendInAttempts } from "../src/attempts.js";
import type { Bundle } from "../src/bundle.js";
import { DroppedError, RpcError } from "../src/errors.js";
import type { Receipt } from "../src/receipts.js";

/** Ends each attempt with the next reason or error after `attemptMs`, and records the time that it was given. */
function run(t: TestContext, script: (string | Error)[], fields: object = {}, attemptMs = 10_000, options = {}) {
  t.mock.timers.enable({ apis: ["Date", "setTimeout"], now: 1_000 });
  const limits: number[] = [];
  const result = sendInAttempts(async (begin) => {
    const number = limits.push(begin({ deps: [], noWait: false, legs: [], ...fields } as unknown as Bundle));
    t.mock.timers.tick(attemptMs);
    const reason = script[number - 1];
    if (reason instanceof Error) throw reason;
    return { id: toHex(number), fee: BigInt(100 * number), reason, decidedHeight: 7n, timeMs: 0n } as Receipt;
  }, { timeoutMs: 60_000, getRole: async () => "executor", ...options });
  return { result, limits };
}

const first = { id: "0x1", fee: 100n };

test("at most three attempts share the time", async (t) => {
  const { result, limits } = run(t, ["TIMEOUT", "TIMEOUT", "TIMEOUT", ""]);
  const [receipt, earlier] = await result;
  assert.deepEqual([receipt.id, earlier, limits], ["0x3", [first, { id: "0x2", fee: 200n }], [60_000, 50_000, 40_000]]);
});

test("the caller's number of attempts also applies on a validator", async (t) => {
  const options = { attempts: 4, getRole: async () => "validator" };
  const { result } = run(t, Array(5).fill("TIMEOUT"), {}, 10_000, options);
  assert.equal((await result)[0].id, "0x4");
});

const single: Record<string, [string, object?, number?, object?]> = {
  "a validator": ["TIMEOUT", {}, 10_000, { getRole: async () => "validator" }],
  "a node that does not name its role": ["TIMEOUT", {}, 10_000, { getRole: () => Promise.reject(new Error()) }],
  "a limit of one": ["TIMEOUT", {}, 10_000, { attempts: 1 }],
  "a commit": [""],
  "a late rollup": ["TIMEOUT:gamma"],
  noWait: ["TIMEOUT", { noWait: true }],
  "a dependency": ["TIMEOUT", { deps: ["0x01"] }],
  "a past deadline": ["TIMEOUT", { legs: [{ conditions: [{ kind: "timeWindow", highMs: 5_000n }] }] }],
  "too little time": ["TIMEOUT", {}, 57_000],
};
for (const [name, [reason, fields, attemptMs, options]] of Object.entries(single)) {
  test(`there is one attempt with ${name}`, async (t) => {
    const { result, limits } = run(t, [reason, ""], fields, attemptMs, options);
    assert.deepEqual([(await result)[1], limits.length], [[], 1]);
  });
}

test("an attempt that a node has rejected is an error, because that node can still pass it on", (t) =>
  assert.rejects(run(t, ["TIMEOUT", Object.create(RpcError.prototype)]).result, { earlierAttempts: [first] }));

test("an attempt that may still run is an error with the earlier ones", (t) =>
  assert.rejects(run(t, ["TIMEOUT", new DroppedError("0x2", "evicted", "")]).result, { earlierAttempts: [first] }));
