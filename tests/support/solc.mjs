#!/usr/bin/env node
// The part of solc's command line that forge uses, on top of the compiler from npm. Forge would otherwise download one.
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";

const require = createRequire(import.meta.url);

if (process.argv.includes("--version")) {
  console.log(`Version: ${require("solc/package.json").version}`);
} else if (process.argv.includes("--standard-json")) {
  console.log(require("solc").compile(readFileSync(0, "utf8")));
} else {
  console.error("expected --version or --standard-json");
  process.exitCode = 2;
}
