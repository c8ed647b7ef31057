/** Checks the size limit of proof files, for which a vector would be too large. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { zeroHash } from "viem";
import { verifyReceipt, type Genesis } from "sequencer-client";

const LIMIT = 4 * 1024 * 1024;
const verifyZeros = (size: number) => () =>
  verifyReceipt({} as Genesis, new Uint8Array(size), { id: zeroHash, kind: 1, legs: [] });

test("a file above the limit is refused for its size", () => assert.throws(verifyZeros(LIMIT + 1), /at most 4 MiB/));

test("a file of exactly the limit is refused only for its contents", () =>
  assert.throws(verifyZeros(LIMIT), ({ name, message }: Error) => name === "MalformedError" && !/MiB/.test(message)));
