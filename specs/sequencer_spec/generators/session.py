"""Cases for the framing, flow control and keepalive of a stream (p2p.md)."""

from collections.abc import Iterator
from hashlib import sha256

from sequencer_spec import session as spec
from sequencer_spec.encoding import InvalidError
from sequencer_spec.generators.case import Case, Handler, Json, from_hex, to_hex
from sequencer_spec.session import ACK, DATA, PEER_STREAM, PING, SYN, WINDOW_UPDATE

INTERVAL = {"event": "interval"}
BUSY = {"event": "busy"}
READY = {"event": "ready"}
KIB = 1 << 10


def _run(given: Json) -> Json:
    session = spec.open_session(given["stream"])
    closed_at = None
    for index, step in enumerate(given["steps"]):
        try:
            if step["event"] == "frame":
                version, kind, flags, stream, value = step["header"]
                body = from_hex(step["body"]) + bytes(step["zeros"])
                spec.receive_frame(session, spec.Frame(version, kind, flags, stream, value, body))
            elif step["event"] == "interval":
                spec.end_interval(session)
            else:
                session.is_consumer_busy = step["event"] == "busy"
                spec.deliver_messages(session)
        except InvalidError:
            closed_at = index
            break
    return {
        "closed_at": closed_at,
        "messages": [to_hex(sha256(message).digest()) for message in session.messages],
        "pings": session.pings,
        "answered_pings": session.answered_pings,
    }


def _frame(kind: int, flags: int, stream: int, value: int, version: int = 0) -> Json:
    return {"event": "frame", "header": [version, kind, flags, stream, value], "body": "0x", "zeros": 0}


def _data(body: bytes, zeros: int = 0) -> Json:
    return {**_frame(DATA, 0, PEER_STREAM, len(body) + zeros), "body": to_hex(body), "zeros": zeros}


def _message(payload: bytes) -> bytes:
    return len(payload).to_bytes(4, "big") + payload


def _zeros(total_bytes: int) -> Json:
    """Return a frame with one message that takes `total_bytes` of the window."""
    return _data((total_bytes - 4).to_bytes(4, "big"), total_bytes - 4)


def _list_cases() -> Iterator[Case]:
    def case(name: str, rules: str, *steps: Json, stream: str = "votes") -> Case:
        ids = " ".join(f"p2p#{rule}" for rule in rules.split())
        return Case(name, ids, {"stream": stream, "steps": list(steps)}, "closes" in name)

    sent = _message(b"one") + _message(b"") + _message(b"three")
    ping = _frame(PING, SYN, 0, 7)
    reply = _frame(PING, ACK, 0, 0)
    yield case("Messages in one frame are delivered in order", "streams.4", _data(sent))
    yield case("Messages may be split at any byte", "streams.4", *(_data(bytes([byte])) for byte in sent))
    yield case("A busy consumer gets each message once afterwards", "streams.4", BUSY, _data(sent), READY, READY)
    for name, limit in spec.MAX_MESSAGE_BYTES.items():
        yield case(f"The largest message of the {name} stream arrives", "framing.1", _zeros(4 + limit), stream=name)
        too_long = _data((limit + 1).to_bytes(4, "big"))
        yield case(f"A greater length closes the {name} stream without a body", "framing.1", too_long, stream=name)

    full = [_zeros(128 * KIB)] * 10
    yield case("Each 128 KiB that are consumed extend the window", "flow-control.1", _zeros(128 * KIB), BUSY, *full)
    yield case("A ping is answered while the consumer is busy", "flow-control.2", BUSY, *full, ping)
    yield case("One byte beyond the window closes the connection", "flow-control.4", BUSY, *full, _data(b"x"))
    for name, frame in (
        ("An unknown version", _frame(PING, SYN, 0, 7, version=1)),
        ("An unknown type", _frame(4, 0, 0, 0)),
        ("Opening stream 0", _frame(WINDOW_UPDATE, SYN, 0, 0)),
        ("Opening a yamux stream with an id of the other side", _frame(WINDOW_UPDATE, SYN, 4, 0)),
        ("Opening a yamux stream that is open", _frame(WINDOW_UPDATE, SYN, PEER_STREAM, 0)),
    ):
        yield case(f"{name} closes the connection", "flow-control.4", ping, frame)
    opening = (_frame(WINDOW_UPDATE, SYN, number, 0) for number in range(3, 33, 2))
    yield case("The seventeenth yamux stream closes the connection", "flow-control.5", *opening)

    yield case("An interval with traffic both ways needs no ping", "keepalive-and-closing.1", INTERVAL, ping, INTERVAL)
    yield case("An interval without sending ends with a ping", "keepalive-and-closing.1", INTERVAL, reply, INTERVAL)
    yield case("Each interval without receiving ends with a ping", "keepalive-and-closing.1", *[INTERVAL] * 3)
    yield case("The fourth silent interval closes the connection", "keepalive-and-closing.2", *[INTERVAL] * 6)
    yield case("Any frame restarts the count of silence", "keepalive-and-closing.2", *[*[INTERVAL] * 4, reply] * 2)
    head = _data(sent[:5])
    tail = _data(sent[5:7])
    second = [ping, INTERVAL]
    yield case("A message may take 20 intervals", "keepalive-and-closing.3", *[head, *second * 20, tail] * 2)
    yield case("A message that takes longer closes the connection", "keepalive-and-closing.3", head, *second * 22)


HANDLERS = (
    Handler(
        "session_steps",
        """
        Run the receiving side of the "votes" or "data" `stream` of p2p.md, below which Noise has been removed. The
        node has accepted the connection, both yamux streams are open and negotiated, and no window has been used. The
        peer sends on stream 1, whose window the node has extended by the stream's largest message. The first heartbeat
        interval has just begun, and the setup counts as its traffic in both directions. Each of the `steps` has an
        `event`: "frame": the peer sends the yamux `header` [version, type, flags, stream id, value], the bytes `body`
        and `zeros` zero bytes. "interval": a heartbeat interval of one second ends. "busy" and "ready": the consumer
        stops or resumes taking messages. Return `closed_at`, the index of the step at which the node closes the
        connection or null, the SHA-256 hashes of the delivered `messages`, the number of `pings` that the node has
        sent, and the values of the peer's `answered_pings`.
        """,
        _run,
        _list_cases,
    ),
)
