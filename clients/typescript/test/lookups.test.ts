/** Calls a node by its host name through the real `fetch`, with a stand-in for the system's resolver. */
import assert from "node:assert/strict";
import dns from "node:dns";
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { test } from "node:test";
import { Client, type Genesis } from "sequencer-client";

/** What a silent first name server adds to each lookup. */
const SILENT_SERVER_MS = 5100;

const callStatus = (port: number) => new Client(`http://node.test:${port}`, {} as Genesis).request("seq_status");

test("a silent first name server only delays a call", async (t) => {
  const server = createServer((_, response) => response.end('{"result": "ok"}')).listen(0, "127.0.0.1");
  t.after(() => server.close().closeAllConnections());
  await once(server, "listening");
  const { lookup } = dns;
  t.mock.method(dns, "lookup", (_: string, options: dns.LookupOptions, callback: () => void) => {
    setTimeout(() => lookup("127.0.0.1", options, callback), SILENT_SERVER_MS);
  });
  assert.equal(await callStatus((server.address() as AddressInfo).port), "ok");
});

test("the error names a lookup that has failed", async (t) => {
  t.mock.method(dns, "lookup", (_: string, __: object, callback: (error: Error) => void) => {
    setImmediate(() => callback(Object.assign(new Error("getaddrinfo"), { code: "EAI_AGAIN" })));
  });
  await assert.rejects(callStatus(8600), { name: "TransportError", message: /the lookup of the host name timed out/ });
});
