"""The receiving side of one stream, from yamux frames to messages (p2p.md).

The model starts once the Noise handshake and the negotiation of both yamux streams have ended. The node has accepted
the connection, so the peer's yamux streams have odd ids. The peer sends on stream 1, and the node on stream 2.
"""

from dataclasses import dataclass, field

from sequencer_spec.encoding import require

# These are the types of yamux frames.
DATA = 0
WINDOW_UPDATE = 1
PING = 2
GO_AWAY = 3

# These are their flags.
SYN = 1
ACK = 2

PEER_STREAM = 1
OWN_STREAM = 2
LENGTH_PREFIX_BYTES = 4
INITIAL_WINDOW_BYTES = 256 << 10
WINDOW_UPDATE_BYTES = 128 << 10
MAX_STREAMS = 16
MAX_SILENT_INTERVALS = 4
MAX_PARTIAL_INTERVALS = 20
MAX_MESSAGE_BYTES = {"votes": 1 << 20, "data": 4 << 20}


@dataclass(frozen=True)
class Frame:
    """A yamux frame ("Transport"). `value` is the length of the body, a window increment or the id of a ping."""

    version: int
    type: int
    flags: int
    stream: int
    value: int
    body: bytes = b""


@dataclass
class Session:
    """What the receiver of a stream knows ("Streams"). A function that raises `InvalidError` closes the connection."""

    max_message_bytes: int
    window: int
    """The number of bytes that the peer may still send on its yamux stream."""
    streams: set[int] = field(default_factory=lambda: {PEER_STREAM, OWN_STREAM})
    unread: bytes = b""
    consumed: int = 0
    """The bytes that the node has taken since its last window update."""
    is_consumer_busy: bool = False
    has_sent: bool = True
    has_received: bool = True
    silent_intervals: int = 0
    partial_intervals: int = 0
    messages: list[bytes] = field(default_factory=list)
    pings: int = 0
    answered_pings: list[int] = field(default_factory=list)


def open_session(name: str) -> Session:
    """Return a stream whose window has been extended by its largest message ("Flow control")."""
    return Session(MAX_MESSAGE_BYTES[name], INITIAL_WINDOW_BYTES + MAX_MESSAGE_BYTES[name])


def get_next_length(session: Session) -> int | None:
    """Return the length that precedes the next message, or None until all of that message has arrived ("Framing")."""
    if len(session.unread) < LENGTH_PREFIX_BYTES:
        return None
    length = int.from_bytes(session.unread[:LENGTH_PREFIX_BYTES], "big")
    require(length <= session.max_message_bytes, "a message fits the stream's limit")
    return length if len(session.unread) >= LENGTH_PREFIX_BYTES + length else None


def deliver_messages(session: Session) -> None:
    """Give the consumer the complete messages in order, and extend the window ("Streams", "Flow control")."""
    while True:
        length = get_next_length(session)
        if length is None or session.is_consumer_busy:
            return

        end = LENGTH_PREFIX_BYTES + length
        session.messages.append(session.unread[LENGTH_PREFIX_BYTES:end])
        session.unread = session.unread[end:]
        session.partial_intervals = 0

        session.consumed += end
        if session.consumed >= WINDOW_UPDATE_BYTES:
            session.window += session.consumed
            session.consumed = 0
            session.has_sent = True


def open_stream(session: Session, stream: int) -> None:
    """Accept a yamux stream that the peer opens, if its id is new and the limit allows it ("Flow control")."""
    require(stream % 2 == 1 and stream not in session.streams, "a new yamux stream has an unused id of the peer")
    require(len(session.streams) < MAX_STREAMS, "at most 16 yamux streams are open")
    session.streams.add(stream)
    session.has_sent = True


def receive_frame(session: Session, frame: Frame) -> None:
    """Process one yamux frame within the window, whether or not the consumer is busy ("Flow control")."""
    session.has_received = True
    require(frame.version == 0 and frame.type <= GO_AWAY, "a frame has a known version and type")
    require(frame.type != GO_AWAY, "the peer has not left")

    if frame.type == PING:
        if frame.flags & SYN:
            session.answered_pings.append(frame.value)
            session.has_sent = True
        return

    if frame.flags & SYN:
        open_stream(session, frame.stream)
    if frame.type == DATA and frame.stream == PEER_STREAM:
        require(frame.value <= session.window, "a frame fits the window")
        session.window -= frame.value
        session.unread += frame.body
        deliver_messages(session)


def end_interval(session: Session) -> None:
    """End a second: ping an idle peer, and disconnect a silent or stalled one ("Keepalive and closing")."""
    session.silent_intervals = 0 if session.has_received else session.silent_intervals + 1
    require(session.silent_intervals < MAX_SILENT_INTERVALS, "the peer sends something")

    is_idle = not (session.has_sent and session.has_received)
    session.has_sent = is_idle
    session.has_received = False
    if is_idle:
        session.pings += 1

    if session.unread and get_next_length(session) is None:
        session.partial_intervals += 1
        require(session.partial_intervals <= MAX_PARTIAL_INTERVALS, "a message is completed in time")
