"""The matters that the documents leave to each implementation."""

from enum import StrEnum


class Choice(StrEnum):
    """A free choice on which the expected output of a regression case relies. The vector files hold the values."""

    ANNOUNCEMENTS = "when a validator sends a HAVE"
    BANS = "whether a node bans the sender of a message that it disregards"
    EARLY_VERDICTS = "whether an executor signs early verdicts, and whether a leader certifies them"
    ENCRYPTION = "how a client finds its recipients and derives its randomness"
    EVIDENCE = "which further offences a node detects, keeps and shares"
    MEMPOOL = "which transactions a node admits, and when it batches them"
    OPERATION = "the storage, settings and plug-ins of a node"
    OPTIONAL_MESSAGES = "whether a node sends a certificate or a ping that is not due"
    PROPOSALS = "the pace, tips and lagging flag of a leader"
    PUSHES = "how soon an owner pushes its batches"
    REQUESTS = "what a node requests, when and from whom"
    RESOURCES = "what a node keeps in memory or verifies"
    RESPONSES = "how soon a node responds, and how much it puts into one response"
    SIGNERS = "which votes or evidence a validator puts into an item"
    SNAPSHOTS = "whether and how a node downloads a snapshot"
    UPLOADS = "when an executor or a watcher asserts and challenges, and at what price"
