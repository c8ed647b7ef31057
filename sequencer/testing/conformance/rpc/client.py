"""A blocking client that verifies what a node tells it."""

import json
import time
from collections.abc import Callable, Mapping
from functools import cached_property
from typing import NamedTuple

from sequencer.api.l1_urls import hide_secrets
from sequencer.protocol.errors import LocalError
from sequencer.testing.conformance.results import CaseFailed, CaseSkipped, require_equal
from sequencer.testing.conformance.vectors import Json
from sequencer.testing.rpc import send
from sequencer_spec.encoding import decode
from sequencer_spec.generators.case import from_hex, to_hex
from sequencer_spec.light_client import LightClient
from sequencer_spec.proofs import Receipt, StateProof, verify_file
from sequencer_spec.types.committee import Committee
from sequencer_spec.types.epoch_change import EpochChange
from sequencer_spec.types.genesis import Genesis, Rollup

POLL_SECONDS = 0.05
METHOD_NOT_FOUND = -32601
NOT_FOUND = -32001


class RpcCheck(NamedTuple):
    """A check, with the ids of the requirements or sections that it tests separated by spaces."""

    name: str
    rules: str
    run: Callable[[CheckingClient], None]


class ProvenOutcome(NamedTuple):
    """The proven outcome of an item, with the unproven receipt that carried it."""

    height: int
    receipt: Json


class CheckingClient:
    """A connection to the node under test. Its methods raise `CaseFailed` if an answer is wrong or late."""

    def __init__(self, url: str, timeout_seconds: float) -> None:
        """Check that an HTTP server answers at the URL, or raise `LocalError`."""
        self._url = url.rstrip("/")
        self._timeout_seconds = timeout_seconds
        self._has_timed_out = False
        try:
            send(self._url + "/live", "", timeout_seconds, method="GET")
        except OSError as error:
            raise LocalError(f"--rpc: cannot reach {hide_secrets(url)}: {error}") from None

    def send(
        self, body: str, path: str = "/", headers: Mapping[str, str] | None = None, method: str = "POST"
    ) -> tuple[int, Json]:
        """Return the HTTP status and the JSON body, which is None if it is empty."""
        if self._has_timed_out:
            raise CaseFailed("not run, because the node timed out before")
        try:
            status, data = send(self._url + path, body, self._timeout_seconds, headers, method)
            return status, json.loads(data) if data else None
        except OSError as error:
            self._has_timed_out = isinstance(error, TimeoutError)
            raise CaseFailed(f"{method} {path} failed: {error}") from None
        except ValueError:
            raise CaseFailed(f"the response to {method} {path} is not JSON: {data[:200]!r}") from None

    def request(self, method: str, parameters: Json, path: str = "/") -> Json:
        """Return the whole response to a call. Bytes in the parameters are sent as hex."""
        call = {"jsonrpc": "2.0", "id": 1, "method": method, "params": parameters}
        status, response = self.send(json.dumps(call, default=to_hex), path)
        require_equal(f"HTTP status for {method}", 200, status)
        require_fields(f"response to {method}", {"jsonrpc": "2.0", "id": 1}, response)
        return response

    def call(self, method: str, parameters: Json = None, path: str = "/") -> Json:
        """Return the result of a call that must succeed."""
        response = self.request(method, parameters, path)
        if "result" not in response:
            raise CaseFailed(f"{method} failed: {json.dumps(response.get('error'))[:500]}")
        return response["result"]

    def require_error(self, method: str, parameters: Json, expected: Json, path: str = "/") -> None:
        """Make a call that must fail with an error that has the expected fields."""
        require_fields(f"response to {method}", {"error": expected}, self.request(method, parameters, path))

    def poll(self, goal: str, read: Callable[[], Json], is_reached: Callable[[Json], object]) -> Json:
        """Return the first value that reaches the goal."""
        deadline = time.monotonic() + self._timeout_seconds
        while not is_reached(value := read()):
            if time.monotonic() > deadline:
                last = json.dumps(value)[:500]
                raise CaseFailed(f"waited {self._timeout_seconds:g} s for {goal} (see --timeout), and last got {last}")
            time.sleep(POLL_SECONDS)
        return value

    @cached_property
    def genesis(self) -> Genesis:
        genesis: Genesis = decode(from_hex(self.call("seq_genesis")["genesis"]), Genesis)
        return genesis

    @cached_property
    def _light(self) -> LightClient:
        return LightClient(self.genesis)

    def sync_epochs(self) -> LightClient:
        """Return a light client that has verified all the node's epoch changes, however old they are."""
        while page := self.call("seq_getEpochChanges", {"from": self._light.epoch}):
            for entry in page:
                change: EpochChange = decode(from_hex(entry["bytes"]), EpochChange)
                self._light.apply(change)
                closing = change.commitment
                fields = {"epoch": closing.epoch, "height": closing.height, "digest": to_hex(closing.digest)}
                require_fields("entry of seq_getEpochChanges", fields, entry)
        return self._light

    def get_committee(self, epoch: int) -> Committee:
        """Return the proven committee of an epoch that has begun."""
        return (self._light if epoch <= self._light.epoch else self.sync_epochs()).get_committee(epoch)

    def read_dev_accounts(self) -> Json:
        """Return the funded accounts, or raise `CaseSkipped` if the node has none."""
        response = self.request("dev_accounts", None)
        if response.get("error", {}).get("code") == METHOD_NOT_FOUND or response.get("result") == []:
            raise CaseSkipped("the node has no dev accounts to pay for transactions")
        return self.call("dev_accounts")

    def select_rollups(self, *vms: str) -> tuple[Rollup, Rollup]:
        """Return two embedded rollups that run one of the VMs, or raise `CaseSkipped`."""
        rollups = [rollup for rollup in self.genesis.rollups if rollup.vm in vms and not rollup.executors]
        if len(rollups) < 2:
            raise CaseSkipped(f"the network needs two embedded rollups whose VM is {' or '.join(vms)}")
        return rollups[0], rollups[1]

    def wait_for_certificate(self, height: int = 1) -> int:
        """Return the certified height once it is at least `height`."""
        status = self.poll(
            "a certificate", lambda: self.call("seq_status"), lambda status: status["certified_height"] >= height
        )
        return int(status["certified_height"])

    def read_proven(self, namespace: int, key: str, height: int, query: Json) -> int | bytes | None:
        """Return the value of a key at a height, as proven by the answer to a `seq_getProof` query.

        Return None if the key is proven to be absent.
        """
        result = self.call("seq_getProof", query | {"height": height})
        proof: StateProof = verify_file(from_hex(result["proof"]), StateProof, self.genesis, self.sync_epochs())
        proven = proof.key_proof
        subject = [proof.chain.commitments[0].height, proven.namespace, proven.key]
        require_equal("height, namespace and key in the proof", [height, namespace, key], subject)
        require_fields("result of seq_getProof", {"height": height, "key": key, "value": to_json(proven.value)}, result)
        return proven.value

    def read_state(self, rollup: Rollup, key: str, height: int) -> int | bytes | None:
        """Return a proven value, or None for an absent key. `seq_getState` must report the same."""
        value = self.read_proven(rollup.id, key, height, {"kind": "state", "rollup": rollup.name, "key": key})
        result = self.call("seq_getState", {"rollup": rollup.name, "key": key, "height": height})
        require_fields("result of seq_getState", {"height": height, "value": to_json(value)}, result)
        return value

    def require_outcome(self, item_id: bytes, legs: list[tuple[int, bytes]], reason: str) -> ProvenOutcome:
        """Wait for a receipt that proves these legs (rollup and digest), and a commit or else this abort reason."""
        receipt = self.poll(
            "a final receipt",
            lambda: self.call("seq_getTransactionReceipt", {"id": item_id}),
            lambda receipt: receipt["is_final"],
        )
        proof: Receipt = verify_file(from_hex(receipt["proof"]), Receipt, self.genesis, self.sync_epochs())
        outcome = proof.outcome
        expected = {
            "id": to_hex(item_id),
            "status": "ABORT" if reason else "COMMIT",
            "reason": reason,
            "legs": [[rollup, to_hex(digest)] for rollup, digest in legs],
        }
        proven = {
            "id": to_hex(outcome.bundle_id),
            "status": outcome.status.name,
            "reason": outcome.reason,
            "legs": [[position.namespace, to_hex(digest)] for digest, position in proof.legs],
        }
        require_equal("outcome in the proof", expected, proven)
        fields = {
            "id": to_hex(item_id),
            "status": "aborted" if reason else "committed",
            "reason": reason,
            "height": proof.chain.commitments[0].height,
            "index": proof.envelope and proof.envelope.leaf_path.index,
            "legs": [{"leg_hash": to_hex(digest), "position": place.leaf_path.index} for digest, place in proof.legs],
        }
        require_fields("receipt", fields, receipt)
        return ProvenOutcome(proof.chain.commitments[proof.decided_after].height, receipt)


def to_json(value: int | bytes | None) -> Json:
    """Return a state value as the API writes it."""
    if isinstance(value, bytes):
        return to_hex(value)
    return None if value is None else str(value)


def require_fields(subject: str, expected: Json, actual: Json) -> None:
    """Fail the check unless a result matches, ignoring further members of objects as a client must."""
    require_equal(subject, expected, project(actual, expected))


def project(value: Json, shape: Json) -> Json:
    """Return a value without the members of its objects that `shape` does not have."""
    if isinstance(value, dict) and isinstance(shape, dict):
        return {key: project(value[key], shape[key]) for key in shape if key in value}
    if isinstance(value, list) and isinstance(shape, list) and len(value) == len(shape):
        return list(map(project, value, shape, strict=True))
    return value
