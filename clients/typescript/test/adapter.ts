/** Answers the JSON lines of `sequencer conformance --command` with the client's own code. */
import { createInterface } from "node:readline";
import { HANDLERS } from "./handlers.js";

for await (const line of createInterface({ input: process.stdin })) {
  const { id, handler, input } = JSON.parse(line);
  const run = HANDLERS[handler];
  console.log(JSON.stringify(run ? { id, output: await run(input) } : { id, unsupported: true }));
}
