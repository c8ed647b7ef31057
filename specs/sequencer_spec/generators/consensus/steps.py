"""Drive the model of a validator through a list of steps, and report what an observer sees."""

from typing import Any

from sequencer_spec import peer_messages as messages
from sequencer_spec.consensus.host import EPOCH, Disk, Host, Record
from sequencer_spec.consensus.spam import ExecutedItem
from sequencer_spec.consensus.validator import events, forwarding
from sequencer_spec.consensus.validator.state import ExecutionResult
from sequencer_spec.encoding import decode, encode
from sequencer_spec.evidence import SignedDigest, compute_evidence_id
from sequencer_spec.generators.case import Json, from_hex, to_hex
from sequencer_spec.generators.samples import read_genesis
from sequencer_spec.signatures import SignatureKind
from sequencer_spec.types.batch import Batch, decode_payload
from sequencer_spec.types.block import BlockHeader, FinalizedBlock, Proposal
from sequencer_spec.types.commitment import CommitmentCertificate, CommitmentVote
from sequencer_spec.types.genesis import Genesis
from sequencer_spec.types.vote import Certificate, Vote, VoteKind

DESCRIPTION = """
Run one validator through `steps`, and return what it visibly does at startup and in each step. All handlers whose
description this is compute the same function.

The validator has the index `validator` in `genesis` and the Ed25519 seed `secret_key`. It proposes optimistic tips
(P2). Its disk holds the `vote_log` records {kind, epoch, number, digest} of store.md and the `batches`, both in the
order of writing, and the delivered `blocks` (FinalizedBlock).
Disk writes, item checks and execution take no time. Time is in milliseconds and starts at 0, when the
wall clock shows the genesis time. At startup and after a restart, each peer that is not listed in `offline` connects
and sends the HELLO of a validator that is in view 1 and holds nothing. The validator's HELLOs to them are not reported.

A step has one of these forms. A `comment` has no effect. After each step, the validator does everything that is due.
{time}: the clocks advance to this time. Each timer on the way fires exactly at its deadline.
{wall_offset}: from now on the wall clock shows the genesis time plus the time plus this offset.
{from, message}: a peer sends the message [number, body] of messages.md. If the step has `zeros`, that many zero bytes
are appended to the message.
{disconnect}: the connection to this peer closes.
{connect}: a new connection to this peer replaces any earlier one. Its HELLO, if any, is a later step.
{submit}: a client submits these admissible items in one request.
{restart}: the validator crashes and starts from its disk. Cases do so only if all it holds must be durable by then.
During a step with {holders, header}, each of these peers answers a request for that BlockHeader at once.
A BlockHeaders message stands for the response of whichever peer the validator has asked for those headers.

The output is {start, steps}, with one result for the startup and one per step. A result always has the validator's
`view` and `finalized_view`. Its other fields are omitted if they are empty or false.
`banned`: the peers that it banned, in ascending order.
`alarm`, `observer`: whether it is in that state (C2, D3).
`delivered`: the blocks that it delivered, as {height, digest, batches}. Batches are [lane, position, digest] in order.
`stored`: if `observe` has "lanes", the batches that it wrote to disk, in the same form and sorted.
`exceeded`: if `observe` has "bounds", the tables that exceed their bounds (I11). It also has "requests" if the latest
{time} step took d ms, and one header or batch was requested more than 2 (1 + d // fetch_retry_ms) times since that step
began (I14). It is empty in a correct validator.
`sent`: the messages of the types below that it sent, sorted by `type`, `to`, `view`, `lane` and `kind`, and otherwise
in the order of sending. `to` is a peer, or "all" for a broadcast. A certificate is named by its kind and view, such as
"nullification 3". `durable` lists which of the required data was durable when the message was sent (G5): "record",
"header", "batch", "block", and then the notarizations and nullifications in that order within each view. It names only
certificates above the result's `finalized_view` and below the message's view, or up to that view for a finalize vote.

If `observe` has "consensus":
{type: "proposal", to, view, header: {height, parent_view, time_ms, positions, digest}, justification, signature,
durable}. Only a broadcast has `durable`. `positions` are those of the cut.
{type: "notarize" | "nullify" | "finalize", to, view, digest, signature, durable}. A nullify vote has
`entry_certificate`, which may be null, instead of `digest`. A resent vote has `is_resend` instead of `durable`.
{type: "certificate", to, view, kind}, where kind is "notarization", "nullification" or "finalization".
{type: "get_certificates", to, low, high}.
{type: "block_headers", to, digests}, newest first.
{type: "hello", to, view, finalized_height, finalized_view, certificates, votes, have}. `certificates`, `votes` (such as
"notarize 3") and `have` ([lane, position, digest]) are sorted as texts and arrays.
If `observe` has "lanes":
{type: "batch", to, batch: [lane, position, digest], signature, durable}, with one entry per receiver.
{type: "have", to, tips, finalized, late, durable}. `tips` is sorted and omits those of earlier HAVE messages. A HAVE is
not reported if it has no such tip, no late lane, and the finalized positions of the previous one, or else of the
genesis. `durable` is ["batch"] if the batches at all these tips are durable.
{type: "get_batches", lane, position, digest}, only for the first request of a tip, whichever peers it goes to.
{type: "batches", to, batches}.
If `observe` has "commitments":
{type: "commitment_vote", to, height, durable}, only for the first vote at a height.
If `observe` has "fetches":
{type: "fetch", to, lane, low, high}, for every GetBatches.
If `observe` has "links":
{type: "link_report", to, author, unreachable, needs_reports, signature}. `unreachable` has ascending indices.
{type: "forwarded_proposal", to, view, digest}.
{type: "commitment_certificate", to, height}.
If `observe` has "evidence":
{type: "evidence", kind, id}, for each broadcast of evidence. `kind` is its rule and signer, such as "X1 3".
{type: "signed_digest", kind, number, digest}. `kind` is the signature kind and the signer, such as "PROPOSAL 3".
"""

FETCH_DESCRIPTION = """
The regression cases assume that a disconnected peer keeps its turn in a fetch (L6b), and they list the request to it as
sent.
"""

CERTIFICATE_NAMES = {
    VoteKind.NOTARIZE: "notarization",
    VoteKind.NULLIFY: "nullification",
    VoteKind.FINALIZE: "finalization",
}


def name_certificate(certificate: Certificate) -> str:
    """Return a text such as "nullification 3"."""
    return f"{CERTIFICATE_NAMES[certificate.kind]} {certificate.view}"


def name_batch(batch: Batch) -> Json:
    """Return [lane, position, digest]."""
    return [batch.header.lane, batch.header.position, to_hex(batch.digest)]


def write_message(message: object) -> str:
    """Return the JSON form of [number, body]."""
    numbers = {kind: number for stream in messages.MESSAGES.values() for number, kind in stream.items()}
    return to_hex(encode((numbers[type(message)], message)))


def read_message(text: str, zeros: int = 0) -> Any:
    """Reverse `write_message`, after appending zero bytes."""
    data = from_hex(text) + bytes(zeros)
    return messages.decode_message(data, "votes" if data[1] in messages.MESSAGES["votes"] else "data")


def make_first_hello(genesis: Genesis) -> messages.Hello:
    """Return the HELLO of a validator that starts for the first time."""
    have = messages.Have(entries=(), delivered=(0,) * len(genesis.validators), late=())
    return messages.Hello(
        genesis_hash=genesis.hash,
        epoch=EPOCH,
        view=1,
        finalized_height=0,
        finalized_view=0,
        finalized_digest=genesis.header.digest,
        certificates=(),
        votes=(),
        have=have,
    )


def execute_malformed_items(block: FinalizedBlock) -> ExecutionResult:
    """Return the result of a block whose only items are empty, and therefore malformed (A3).

    The cases order no other items, so that consensus can be tested without execution. They do not observe the digest of
    a commitment, so the block's digest takes its place.
    """
    items = [(batch.header.lane, item) for batch in block.batches for item in decode_payload(batch.payload)]
    assert not any(item for _, item in items)
    return ExecutionResult(
        block.header.digest,
        has_outcomes=False,
        items=[ExecutedItem(lane, is_relayed=False, rejection="MALFORMED") for lane, _ in items],
    )


def _is_relevant(name: str, finalized_view: int) -> bool:
    """Return whether a result keeps this element of `durable`. It omits certificates up to the finalized view."""
    _, _, view = name.partition(" ")
    return not view or int(view) > finalized_view


def _get_sort_key(report: Json) -> tuple[str, str, int, int, str]:
    """Return the key that orders the elements of `sent`."""
    return report["type"], str(report.get("to")), report.get("view", 0), report.get("lane", 0), report.get("kind", "")


def _report_block(block: FinalizedBlock) -> Json:
    """Return an element of `delivered`."""
    batches = [name_batch(batch) for batch in block.batches]
    return {"height": block.header.height, "digest": to_hex(block.header.digest), "batches": batches}


class Run:
    """A validator and the observer of its effects."""

    def __init__(self, given: Json) -> None:
        self.given = given
        self.genesis = read_genesis(given)
        self.disk = Disk()
        for logged in given.get("vote_log", ()):
            self.disk.log.append(
                Record(logged["kind"], logged["epoch"], int(logged["number"]), from_hex(logged["digest"]))
            )
        for batch in (decode(from_hex(encoded), Batch) for encoded in given.get("batches", ())):
            self.disk.batches[batch.digest] = batch
        self.disk.blocks = [decode(from_hex(encoded), FinalizedBlock) for encoded in given.get("blocks", ())]
        self.sent: list[Json] = []
        self.banned: set[int] = set()
        self.reported: set[object] = set()
        self.reported_positions = (0,) * len(self.genesis.validators)
        self.blocks_before = len(self.disk.blocks)
        self.batches_before = len(self.disk.batches)
        key = from_hex(given["secret_key"])
        self.host = Host(self.genesis, given["validator"], key, self.disk, self.on_sent, self.banned.add)
        self.boot()
        self.start = self.collect_result()

    def boot(self) -> None:
        """Start the validator from its disk and connect its peers."""
        self.validator = events.start(self.host, execute_malformed_items)
        for peer in range(len(self.genesis.validators)):
            if peer != self.host.index and peer not in self.given.get("offline", ()):
                forwarding.on_connected(self.validator, peer)
                events.on_message(self.validator, peer, make_first_hello(self.genesis))
        self.sent = [message for message in self.sent if message["type"] != "hello"]
        self.act()

    def act(self) -> None:
        """Let the validator act, which also renews its deadlines."""
        self.host.deadlines.clear()
        events.act(self.validator)

    def step(self, step: Json) -> Json:
        """Perform a step and return its result."""
        if "time" in step:
            while self.host.now_ms < step["time"]:
                self.host.now_ms = min([step["time"], *self.host.deadlines])
                self.act()
        elif "wall_offset" in step:
            self.host.wall_offset_ms = step["wall_offset"]
        elif "message" in step:
            events.on_message(self.validator, step["from"], read_message(step["message"], step.get("zeros", 0)))
        elif "disconnect" in step:
            forwarding.on_disconnected(self.validator, step["disconnect"])
        elif "connect" in step:
            forwarding.on_connected(self.validator, step["connect"])
        elif "submit" in step:
            for item in step["submit"]:
                self.validator.lanes.on_submitted(from_hex(item))
        else:
            self.boot()
        self.act()
        if "header" in step:
            header = decode(from_hex(step["header"]), BlockHeader)
            if header.digest in forwarding.list_missing_headers(self.validator):
                events.on_message(self.validator, step["holders"][0], messages.BlockHeaders((header,)))
                self.act()
        return self.collect_result()

    def collect_result(self) -> Json:
        """Return what has happened since the previous result."""
        finalized_view = self.validator.finalized_view
        batches = list(self.disk.batches.values())
        for message in self.sent:
            if "durable" in message:
                message["durable"] = [name for name in message["durable"] if _is_relevant(name, finalized_view)]
        self.sent.sort(key=_get_sort_key)
        optional = {
            "banned": sorted(self.banned),
            "alarm": self.disk.has_alarm,
            "observer": self.disk.is_observer,
            "delivered": [_report_block(block) for block in self.disk.blocks[self.blocks_before :]],
            "stored": "lanes" in self.given["observe"] and sorted(map(name_batch, batches[self.batches_before :])),
            "sent": self.sent,
        }
        self.sent = []
        self.blocks_before = len(self.disk.blocks)
        self.batches_before = len(batches)
        self.banned.clear()
        result = {"view": self.validator.view.number, "finalized_view": finalized_view}
        return result | {name: value for name, value in optional.items() if value}

    def on_sent(self, peer: int | None, message: object) -> None:
        """Record a message together with the data that is durable at this moment."""
        to = "all" if peer is None else peer
        reports = {
            "consensus": self.report_consensus,
            "lanes": self.report_lanes,
            "commitments": self.report_commitment,
            "fetches": self.report_fetch,
            "evidence": self.report_evidence,
            "links": report_links,
        }
        self.sent += filter(None, (reports[area](to, message) for area in self.given["observe"] if area != "bounds"))

    def report_consensus(self, to: Json, message: object) -> Json:
        """Return the report of a consensus message, or None for any other."""
        match message:
            case Proposal(header):
                durable = self.list_durable(SignatureKind.PROPOSAL, header.view, header.digest)
                return {
                    "type": "proposal",
                    "to": to,
                    "view": header.view,
                    "header": {
                        "height": header.height,
                        "parent_view": header.parent_view,
                        "time_ms": str(header.time_ms),
                        "positions": [tip.position for tip in header.cut],
                        "digest": to_hex(header.digest),
                    },
                    "justification": [*map(name_certificate, message.justification)],
                    "signature": to_hex(message.signature),
                } | ({"durable": durable} if to == "all" else {})
            case Vote(kind, _, view, digest, signature, is_resend, entry):
                report: Json = {"type": kind.name.lower(), "to": to, "view": view}
                if kind == VoteKind.NULLIFY:
                    report["entry_certificate"] = entry and name_certificate(entry)
                else:
                    report["digest"] = to_hex(digest)
                report["signature"] = to_hex(signature)
                return report | (
                    {"is_resend": True} if is_resend else {"durable": self.list_durable(kind, view, digest)}
                )
            case Certificate():
                return {"type": "certificate", "to": to, "view": message.view, "kind": CERTIFICATE_NAMES[message.kind]}
            case messages.BlockHeaders():
                return {
                    "type": "block_headers",
                    "to": to,
                    "digests": [to_hex(header.digest) for header in message.headers],
                }
            case messages.GetCertificates():
                return {"type": "get_certificates", "to": to, "low": message.low, "high": message.high}
            case messages.Hello():
                return {
                    "type": "hello",
                    "to": to,
                    "view": message.view,
                    "finalized_height": message.finalized_height,
                    "finalized_view": message.finalized_view,
                    "certificates": sorted(map(name_certificate, message.certificates)),
                    "votes": sorted(f"{vote.kind.name.lower()} {vote.view}" for vote in message.votes),
                    "have": sorted([lane, position, to_hex(digest)] for lane, position, digest in message.have.entries),
                }
            case _:
                return None

    def report_lanes(self, to: Json, message: object) -> Json:
        """Return the report of a message about batches, or None."""
        match message:
            case Batch(header, signature):
                durable = self.list_record(SignatureKind.BATCH_HEADER, header.position, message.digest)
                if message.digest in self.disk.batches:
                    durable.append("batch")
                return {
                    "type": "batch",
                    "to": to,
                    "batch": name_batch(message),
                    "signature": to_hex(signature),
                    "durable": durable,
                }
            case messages.Have(entries, positions, late):
                new = [entry for entry in entries if self.is_first("have", entry[2])]
                before = self.reported_positions
                self.reported_positions = positions
                if new or late or positions != before:
                    tips = sorted([lane, position, to_hex(digest)] for lane, position, digest in new)
                    durable = ["batch"] if all(digest in self.disk.batches for _, _, digest in new) else []
                    return {
                        "type": "have",
                        "to": to,
                        "tips": tips,
                        "finalized": [*positions],
                        "late": [*late],
                        "durable": durable,
                    }
            case messages.GetBatches(lane, digest, _, position) if self.is_first("get_batches", digest):
                return {"type": "get_batches", "lane": lane, "position": position, "digest": to_hex(digest)}
            case messages.Batches():
                return {"type": "batches", "to": to, "batches": [*map(name_batch, message.batches)]}
            case _:
                pass
        return None

    def report_commitment(self, to: Json, message: object) -> Json:
        """Return the report of a first commitment vote, or None."""
        if not isinstance(message, CommitmentVote) or not self.is_first("commitment_vote", message.height):
            return None
        durable = self.list_record(SignatureKind.COMMITMENT, message.height, message.digest)
        if len(self.disk.blocks) >= message.height:
            durable.append("block")
        return {"type": "commitment_vote", "to": to, "height": message.height, "durable": durable}

    def report_fetch(self, to: Json, message: object) -> Json:
        """Return the report of a request for batches, or None."""
        if not isinstance(message, messages.GetBatches):
            return None
        return {"type": "fetch", "to": to, "lane": message.lane, "low": message.low, "high": message.high}

    def report_evidence(self, to: Json, message: object) -> Json:
        """Return the report of evidence or of one half of it, or None."""
        match message:
            case messages.EvidenceMessage(evidence):
                kind = f"X{evidence.rule} {evidence.signer}"
                return {"type": "evidence", "kind": kind, "id": to_hex(compute_evidence_id(evidence))}
            case SignedDigest(number=number, digest=digest):
                kind = f"{SignatureKind(message.kind).name} {message.signer}"
                return {"type": "signed_digest", "kind": kind, "number": number, "digest": to_hex(digest)}
            case _:
                return None

    def is_first(self, *subject: object) -> bool:
        """Return whether this is the first call with these arguments."""
        is_new = subject not in self.reported
        self.reported.add(subject)
        return is_new

    def list_record(self, kind: int, number: int, digest: bytes) -> list[str]:
        """Return ["record"] if the vote log has the record."""
        return ["record"] if Record(kind, EPOCH, number, digest) in self.disk.log else []

    def list_durable(self, kind: int, view: int, digest: bytes) -> list[str]:
        """Return the durable part of the data that a proposal or vote requires."""
        durable = self.list_record(kind, view, digest)
        if kind in (SignatureKind.PROPOSAL, VoteKind.NOTARIZE) and digest in self.disk.headers:
            durable.append("header")
        certificates = sorted(
            self.disk.certificates.values(), key=lambda certificate: (certificate.view, certificate.kind)
        )
        last_view = view if kind == VoteKind.FINALIZE else view - 1
        durable += [name_certificate(certificate) for certificate in certificates if certificate.view <= last_view]
        return durable


def report_links(to: Json, message: object) -> Json:
    """Return the report of a message that missing links cause, or None."""
    match message:
        case messages.LinkReport():
            return {
                "type": "link_report",
                "to": to,
                "author": message.author,
                "unreachable": sorted(message.unreachable),
                "needs_reports": message.needs_reports,
                "signature": None if message.signature is None else to_hex(message.signature),
            }
        case messages.ForwardedProposal(header=header):
            return {"type": "forwarded_proposal", "to": to, "view": header.view, "digest": to_hex(header.digest)}
        case CommitmentCertificate():
            return {"type": "commitment_certificate", "to": to, "height": message.height}
        case _:
            return None


def run_steps(given: Json) -> Json:
    """Compute the output that `DESCRIPTION` defines."""
    run = Run(given)
    return {"start": run.start, "steps": [run.step(step) for step in given["steps"]]}
