// Says that something is unknown because a request has failed.

import { hasControls } from "./controls.js";
import { html, note } from "./dom.js";
import { Behind } from "./rpc.js";

/** Returns a note such as "The balances are missing: CAUSE.". A node's own page can offer its old state instead. */
export function noteFailure(problem, error) {
  const canBeStale = error instanceof Behind && !hasControls;
  return note(`${problem}: ${error.message}.`, canBeStale && [" ", html("a", { href: `?allow_stale=true${location.hash}` }, "Show its old state")]);
}
