/** Runs `sendAndWait` against scripted responses, for the failures that a healthy devnet does not produce. */
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { zeroHash } from "viem";
import { Client, type Genesis } from "sequencer-client";

const LOST = new Error("the connection broke");
const accepted = { result: { status: "accepted" } };
const status = (name: string, proof: string | null = null) => ({ result: { status: name, reason: "", proof } });
const failure = (code: number) => ({ error: { code, message: "failed", data: { retry_after_ms: 1 } } });

/** Answers the n-th call of a method with the n-th entry of its script, and then repeats the last. */
function sendTo(t: TestContext, sends: object[], statuses: object[], timeoutMs = 30_000) {
  t.mock.method(globalThis, "fetch", async (_: string, { body }: { body: string }) => {
    const script = JSON.parse(body).method === "seq_sendTransaction" ? sends : statuses;
    const response = script.length > 1 ? script.shift() : script[0];
    if (response === LOST) throw LOST;
    return Response.json(response);
  });
  const client = new Client("http://node.invalid", {} as Genesis);
  return client.sendAndWait({ id: zeroHash, kind: 1, legs: [], item: "0x" }, { timeoutMs });
}

for (const name of ["replaced", "expired", "evicted", "inadmissible"]) {
  test(`the wait ends when the bundle is ${name}`, (t) =>
    assert.rejects(sendTo(t, [accepted], [status("pending"), status(name)]), { name: "DroppedError", status: name }));
}

test("a commit without a proof is not believed", (t) =>
  assert.rejects(sendTo(t, [accepted], [status("committed")], 200), { name: "NotFinalError" }));

test("a commit with a false proof is an error", (t) =>
  assert.rejects(sendTo(t, [accepted], [status("committed", "0x90")]), { name: "MalformedError" }));

test("an overloaded node gets the bundle again, and may then reject it", (t) =>
  assert.rejects(sendTo(t, [failure(-32005), failure(-32003)], [status("unknown")]), {
    name: "RpcError",
    code: -32003,
  }));

for (const [name, first] of Object.entries({ accepted, unanswered: LOST, "timed out": failure(-32002) })) {
  test(`a rejection is not final after an attempt that was ${name}`, (t) =>
    assert.rejects(sendTo(t, [first, failure(-32003)], [status("unknown")], 500), { name: "NotFinalError" }));
}

test("the wait survives a broken connection", (t) =>
  assert.rejects(sendTo(t, [accepted], [LOST, status("expired")]), { name: "DroppedError" }));
