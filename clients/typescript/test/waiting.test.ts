/** Runs `sendAndWait` against scripted responses, for the failures that a healthy devnet does not produce. */
import assert from "node:assert/strict";
import { EventEmitter, once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { test, type TestContext } from "node:test";
import { setImmediate } from "node:timers/promises";
import { zeroHash } from "viem";
import { Client, type Genesis } from "sequencer-client";
import { PROTOCOL_VERSION } from "../src/genesis.js";

const GENESIS = { protocolVersion: PROTOCOL_VERSION } as Genesis;
const LOST = new Error("the connection broke");
const accepted = { result: { status: "accepted" } };
const status = (name: string, proof: string | null = null) => ({ result: { status: name, reason: "", proof } });
const failure = (code: number) => ({ error: { code, message: "failed", data: { retry_after_ms: 1 } } });
const behind = { error: { code: -32002, message: "behind", data: { reason: "behind" } } };
const newHead = () => ({ result: { height: 5, time_ms: Date.now() } });

/** Answers the n-th call of a method with the n-th entry of its script, and then repeats the last. */
function sendTo(t: TestContext, sends: object[], statuses: object[], timeoutMs = 30_000, getHead: () => object = newHead) {
  t.mock.method(globalThis, "fetch", async (_: string, { body }: { body: string }) => {
    if (JSON.parse(body).method === "seq_status") return Response.json({ result: { problems: { no_quorum: "2 of 4" } } });
    if (JSON.parse(body).method === "seq_getAccount") return Response.json(await setImmediate(getHead()));
    const script = JSON.parse(body).method === "seq_sendTransaction" ? sends : statuses;
    const response = script.length > 1 ? script.shift() : script[0];
    if (response === LOST) throw LOST;
    return Response.json(response);
  });
  const client = new Client("http://node.invalid", GENESIS);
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

const firstAttempts = { accepted, unanswered: LOST, "timed out": failure(-32002), "an internal error": failure(-32603) };
for (const [name, first] of Object.entries(firstAttempts)) {
  test(`a rejection is not final after an attempt that was ${name}`, (t) =>
    assert.rejects(sendTo(t, [first, failure(-32003)], [status("unknown")], 500), { name: "NotFinalError" }));
}

const pruned = { error: { code: 4, message: "pruned", data: { reason: "SEQUENCE_USED", oldest_height: 9 } } };
const used = { error: { code: -32003, message: "used", data: { reason: "SEQUENCE_USED" } } };

test("a bundle that may have run in a pruned block ends the wait, and is not called rejected", (t) =>
  assert.rejects(sendTo(t, [pruned], [status("unknown")], 500), { name: "NotFinalError", message: /may have executed/ }));

test("the wait ends once the node knows that a bundle cannot run any more, but not whether it has", (t) => {
  const doubtful = { result: { status: "unknown", reason: "SEQUENCE_USED", proof: null } };
  return assert.rejects(sendTo(t, [accepted], [doubtful], 500), { name: "NotFinalError", message: /may have executed/ });
});

const rejection = (reason: string) => ({ error: { code: -32003, message: reason, data: { reason } } });
const oldHeads = { "is cut off": () => behind, "adds only old blocks": () => ({ result: { height: 5, time_ms: 0 } }) };
for (const [name, getHead] of Object.entries(oldHeads)) {
  for (const reason of ["NOT_YET_VALID", "UNFUNDED"]) {
    test(`${reason} is not believed from a node that ${name}`, (t) =>
      assert.rejects(sendTo(t, [rejection(reason)], [status("unknown")], 200, getHead), { name: "NotFinalError" }));
  }
}

test("a rejection is believed once a node with a new block repeats it", (t) =>
  assert.rejects(sendTo(t, [rejection("UNFUNDED")], [status("unknown")]), { name: "RpcError", message: "UNFUNDED" }));

test("a rejection that needs no state is believed from any node", (t) =>
  assert.rejects(sendTo(t, [rejection("BAD_SIGNATURE")], [status("unknown")], 200, () => behind), { name: "RpcError" }));

test("an accepted bundle is replaced once a node that has forgotten it knows that another took its number", (t) =>
  assert.rejects(sendTo(t, [accepted, used], [status("unknown")], 500), { name: "DroppedError", status: "replaced" }));

test("a failed poll after an acceptance is not reported as a refusal", (t) =>
  assert.rejects(sendTo(t, [accepted], [failure(-32603)], 200), { name: "NotFinalError" }));

test("a timeout names the node's problems", (t) =>
  assert.rejects(sendTo(t, [accepted], [status("pending")], 200), /no_quorum/));

test("the wait survives a broken connection", (t) =>
  assert.rejects(sendTo(t, [accepted], [LOST, status("expired")]), { name: "DroppedError" }));

test("an accepted bundle is not sent again because the call for its receipt has failed", async (t) => {
  const sends = [accepted, accepted, accepted];
  await assert.rejects(sendTo(t, sends, [failure(-32005), LOST, status("expired")]), { name: "DroppedError" });
  assert.equal(sends.length, 2);
});

test("waits in a browser are held on three connections, which they give back", async (t) => {
  Object.assign(globalThis, { location: { href: "http://page.invalid/" } });
  t.after(() => Reflect.deleteProperty(globalThis, "location"));
  const bundleCount = 8;
  let waits: number[] = [];
  const node = new EventEmitter();
  t.mock.method(globalThis, "fetch", async (_: string, { body }: { body: string }) => {
    const { method, params } = JSON.parse(body);
    if (method !== "seq_getTransactionReceipt") return Response.json(accepted);
    waits.push(params.wait_ms);
    if (waits.length < bundleCount) await once(node, "outcome");
    else node.emit("outcome");
    return Response.json(status("expired"));
  });
  const client = new Client("/rpc", GENESIS);
  const send = () =>
    assert.rejects(client.sendAndWait({ id: zeroHash, kind: 1, legs: [], item: "0x" }), { name: "DroppedError" });
  for (let round = 0; round < 2; round++) {
    waits = [];
    await Promise.all(Array.from({ length: bundleCount }, send));
    assert.deepEqual(waits, [9000, 9000, 9000, 0, 0, 0, 0, 0]);
  }
});

test("a node that holds no call is asked at growing intervals", async (t) => {
  const statuses = [...Array(7).fill(status("pending")), status("expired")];
  await assert.rejects(sendTo(t, [accepted], statuses, 1200), { name: "NotFinalError" });
});

for (const code of [-32002, -32005]) {
  test(`the time to retry in error ${code} is respected`, (t) => {
    const busy = { error: { code, message: "busy", data: { retry_after_ms: 60_000 } } };
    return assert.rejects(sendTo(t, [accepted], [busy, busy, busy, status("expired")], 1600), { name: "NotFinalError" });
  });
}

test("a node that has upgraded unnoticed takes nothing from a pinned client", async (t) => {
  let nodeHash = "0x01";
  t.mock.method(globalThis, "fetch", async (url: string, { body }: { body: string }) => {
    const { method } = JSON.parse(body);
    if (method === "seq_status") return Response.json({ result: { genesis_hash: nodeHash, network_id: zeroHash } });
    if (method !== "seq_sendTransaction") return Response.json(status("unknown"));
    nodeHash = "0x02";
    if (new URL(url).searchParams.get("genesis_hash") !== "0x01") return Response.json(accepted);
    return Response.json({ error: { code: -32008, message: "refused", data: { network_id: zeroHash } } });
  });
  const genesis = { ...GENESIS, genesisHash: "0x01", networkId: zeroHash } as unknown as Genesis;
  const client = new Client("http://node.invalid/?key=secret", genesis, { pinGenesis: true });
  const bundle = { id: zeroHash, kind: 1, legs: [], item: "0x" as const };
  await assert.rejects(client.sendAndWait(bundle), { name: "OutdatedGenesisError" });
});

test("a read gets past a reset connection and a node that is behind, but a submission is sent only once", async (t) => {
  const script = [LOST, behind, { result: "0x1" }, LOST];
  const targets: unknown[] = [];
  const server = createServer((request, response) => {
    targets.push(request.url);
    // An idle connection has a timer, which Node.js could not clear once a later test has mocked the timers.
    response.setHeader("connection", "close");
    const answer = script.shift();
    if (answer === LOST) request.socket.resetAndDestroy();
    else response.end(JSON.stringify(answer));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close());
  const { port } = server.address() as AddressInfo;
  const client = new Client(`http://127.0.0.1:${port}/?key=1`, { ...GENESIS, rollups: [] });
  client.minHeights.include(7n);
  assert.equal(await client.requestChain("a", "eth_blockNumber"), "0x1");
  await assert.rejects(client.request("seq_sendTransaction"), { name: "TransportError" });
  assert.deepEqual(targets, [...Array(3).fill("/evm/a?key=1&min_height=7"), "/?key=1"]);
});

/** Waits for 100 virtual seconds at a node whose receipts take 40 s to arrive. Returns the error and the downloads. */
async function waitOnSlowLink(t: TestContext, bytesPerSecond: number) {
  let nowMs = 0;
  let downloads = 0;
  t.mock.timers.enable({ apis: ["setTimeout"] });
  t.mock.method(performance, "now", () => nowMs);
  t.mock.method(globalThis, "fetch", async (_: string, { body, signal }: { body: string; signal: AbortSignal }) => {
    if (JSON.parse(body).method !== "seq_getTransactionReceipt") return Response.json(accepted);
    downloads++;
    const chunks = [...Array(40).fill(" ".repeat(bytesPerSecond)), JSON.stringify(status("expired"))];
    const stream = new ReadableStream({
      async pull(controller) {
        await new Promise((resolve) => setTimeout(resolve, 1000));
        signal.throwIfAborted();
        controller.enqueue(new TextEncoder().encode(chunks.shift()));
        if (chunks.length === 0) controller.close();
      },
    });
    return new Response(stream);
  });
  const client = new Client("http://node.invalid", GENESIS);
  const bundle = { id: zeroHash, kind: 1, legs: [], item: "0x" as const };
  const outcome = client.sendAndWait(bundle, { timeoutMs: 100_000 }).catch((error: Error) => error.name);
  while (nowMs < 110_000) {
    await setImmediate();
    nowMs += 100;
    t.mock.timers.tick(100);
  }
  return { error: await outcome, downloads };
}

test("a slow response that makes progress is requested once", async (t) =>
  assert.deepEqual(await waitOnSlowLink(t, 10_000), { error: "DroppedError", downloads: 1 }));

test("a response that trickles is abandoned", async (t) =>
  assert.deepEqual(await waitOnSlowLink(t, 10), { error: "NotFinalError", downloads: 7 }));

test("a response above the size limit is refused", async (t) => {
  t.mock.method(globalThis, "fetch", async () => Response.json({ result: " ".repeat(64 * 1024 * 1024) }));
  const client = new Client("http://node.invalid", { ...GENESIS, rollups: [] });
  await assert.rejects(client.request("seq_status"), { name: "TransportError" });
});
