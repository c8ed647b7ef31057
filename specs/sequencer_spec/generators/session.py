"""Cases for the framing, flow control and keepalive of a stream (p2p.md)."""

from collections.abc import Iterator
from hashlib import sha256

from sequencer_spec import session as spec
from sequencer_spec.encoding import InvalidError
from sequencer_spec.generators.case import Case, Handler, Json, from_hex, to_hex
from sequencer_spec.generators.choices import Choice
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


def _frame(kind: int, *, flags: int = 0, stream: int = 0, value: int = 0, version: int = 0) -> Json:
    return {"event": "frame", "header": [version, kind, flags, stream, value], "body": "0x", "zeros": 0}


def _data(body: bytes, zeros: int = 0) -> Json:
    return {**_frame(DATA, stream=PEER_STREAM, value=len(body) + zeros), "body": to_hex(body), "zeros": zeros}


def _message(payload: bytes) -> bytes:
    return len(payload).to_bytes(4, "big") + payload


def _zeros(total_bytes: int) -> Json:
    """Return a frame with one message that takes `total_bytes` of the window."""
    return _data((total_bytes - 4).to_bytes(4, "big"), total_bytes - 4)


PEER_PING = _frame(PING, flags=SYN, value=7)


def _case(name: str, *, rules: str, steps: list[Json], stream: str = "votes", choice: Choice | None = None) -> Case:
    """Return a case, which is negative if the node closes the connection."""
    given = {"stream": stream, "steps": steps}
    return Case(name, rules, given, is_negative=_run(given)["closed_at"] is not None, choice=choice)


def _list_framing_cases() -> Iterator[Case]:
    """Yield cases that cut the bytes of a stream into messages."""
    yield _case("A stream without frames delivers nothing", rules="p2p#streams.4", steps=[])
    yield _case("A single message is delivered", rules="p2p#streams.4", steps=[_data(_message(b"one"))])
    sent = _message(b"one") + _message(b"") + _message(b"three")
    yield _case("Messages in one frame are delivered in order", rules="p2p#streams.4", steps=[_data(sent)])
    yield _case(
        "Messages may be split at any byte", rules="p2p#streams.4", steps=[_data(bytes([byte])) for byte in sent]
    )
    yield _case(
        "A busy consumer gets each message once afterwards",
        rules="p2p#streams.4",
        steps=[BUSY, _data(sent), READY, READY],
    )
    for stream, limit in spec.MAX_MESSAGE_BYTES.items():
        yield _case(
            f"The largest message of the {stream} stream arrives",
            rules="p2p#framing.1",
            steps=[_zeros(4 + limit)],
            stream=stream,
        )
        yield _case(
            f"A greater length closes the {stream} stream without a body",
            rules="p2p#framing.1",
            steps=[_data((limit + 1).to_bytes(4, "big"))],
            stream=stream,
        )


def _list_flow_control_cases() -> Iterator[Case]:
    """Yield cases that fill the window or break the rules of yamux."""

    def open_stream(stream: int) -> Json:
        return _frame(WINDOW_UPDATE, flags=SYN, stream=stream)

    fill_window = [BUSY] + [_zeros(128 * KIB)] * 10
    yield _case(
        "Each 128 KiB that are consumed extend the window",
        rules="p2p#flow-control.1",
        steps=[_zeros(128 * KIB), *fill_window],
    )
    yield _case(
        "A ping is answered while the consumer is busy", rules="p2p#flow-control.2", steps=[*fill_window, PEER_PING]
    )
    yield _case(
        "One byte beyond the window closes the connection",
        rules="p2p#flow-control.4",
        steps=[*fill_window, _data(b"x")],
    )
    violations = {
        "An unknown version": _frame(PING, flags=SYN, value=7, version=1),
        "An unknown type": _frame(kind=4),
        "Opening stream 0": open_stream(0),
        "Opening a yamux stream with an id of the other side": open_stream(4),
        "Opening a yamux stream that is open": open_stream(PEER_STREAM),
    }
    for subject, frame in violations.items():
        yield _case(f"{subject} closes the connection", rules="p2p#flow-control.4", steps=[PEER_PING, frame])
    openings = [open_stream(stream) for stream in range(3, 33, 2)]
    yield _case("The seventeenth yamux stream closes the connection", rules="p2p#flow-control.5", steps=openings)


def _list_keepalive_cases() -> Iterator[Case]:
    """Yield cases with a peer that is silent or slow."""
    reply = _frame(PING, flags=ACK)
    rule = "p2p#keepalive-and-closing.1"
    yield _case("An interval without sending ends with a ping", rules=rule, steps=[INTERVAL, reply, INTERVAL])
    yield _case("Each interval without receiving ends with a ping", rules=rule, steps=[INTERVAL] * 3)

    rule = "p2p#keepalive-and-closing.2"
    yield _case("The fourth silent interval closes the connection", rules=rule, steps=[INTERVAL] * 6)
    late_reply = [INTERVAL] * 4 + [reply]
    yield _case("Any frame restarts the count of silence", rules=rule, steps=late_reply * 2)

    rule = "p2p#keepalive-and-closing.3"
    message = _message(b"one")
    head = _data(message[:5])
    tail = _data(message[5:])
    active_interval = [PEER_PING, INTERVAL]
    yield _case("A message may take 20 intervals", rules=rule, steps=[head, *active_interval * 20, tail] * 2)
    yield _case("A message that takes longer closes the connection", rules=rule, steps=[head, *active_interval * 22])


def _list_cases() -> list[Case]:
    return [*_list_framing_cases(), *_list_flow_control_cases(), *_list_keepalive_cases()]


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
