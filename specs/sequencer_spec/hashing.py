"""Domain-separated hashes (encoding.md, "Hashes")."""

import enum
from hashlib import sha256

ZERO_DIGEST = bytes(32)


class Tag(bytes, enum.Enum):
    """The domain tag, which is the first 8 bytes of every hash input ("Hashes")."""

    GENESIS = b"ssq-gene"
    GENESIS_BLOCK = b"ssq-gblk"
    DIRECTORY = b"ssq-dirs"
    ROLLUP_CHAIN_ID = b"ssq-chid"
    BLOCK = b"ssq-blck"
    BATCH_HEADER = b"ssq-bhdr"
    BATCH_PAYLOAD = b"ssq-bpay"
    BUNDLE = b"ssq-bndl"
    LEG = b"ssq-leg0"
    OTHER_LEGS = b"ssq-legs"
    ITEM = b"ssq-item"
    COMMITMENT = b"ssq-cmmt"
    VALIDATORS = b"ssq-vals"
    EVIDENCE = b"ssq-evid"
    LINK_REPORT = b"ssq-link"
    ATTESTATION = b"ssq-stmt"
    ASSUMPTION = b"ssq-asmp"
    VERSION = b"ssq-vers"
    STEP = b"ssq-step"
    STEP_CHAIN = b"ssq-schn"
    UPLOAD = b"ssq-upld"
    TRANSFER = b"ssq-xfer"
    INBOX_ENTRY = b"ssq-inbx"
    PENDING = b"ssq-pend"
    ORDER = b"ssq-ordr"
    EPOCH_SEED = b"ssq-seed"
    SCHEDULE = b"ssq-schd"
    RANK = b"ssq-rank"
    MERKLE_LEAF = b"ssq-mlef"
    MERKLE_NODE = b"ssq-mnod"
    MERKLE_ROOT = b"ssq-mrot"
    STATE_BUCKET = b"ssq-sbkt"
    STATE_NODE = b"ssq-snod"
    STATE_KEY = b"ssq-skey"
    SNAPSHOT_CHUNK = b"ssq-snap"
    ROLLUP_STATE = b"ssq-rsta"
    CLAIM = b"ssq-clam"
    ACCOUNT_KEY = b"ssq-akey"
    RECIPIENTS = b"ssq-rcpt"
    ENCRYPTION_LABEL = b"ssq-labl"
    PAYER_MARKER = b"ssq-mark"
    PVSS_DEALING = b"ssq-deal"
    PVSS_SHARE = b"ssq-shar"
    PVSS_KEY = b"ssq-ekey"
    PVSS_NONCE = b"ssq-nonc"


def hash_tagged(tag: Tag, *parts: bytes | int) -> bytes:
    """Return the domain-separated hash H(tag ‖ parts), in which an integer is 8 big-endian bytes ("Hashes")."""
    encoded = [part.to_bytes(8) if isinstance(part, int) else part for part in parts]
    return sha256(tag.value + b"".join(encoded)).digest()
