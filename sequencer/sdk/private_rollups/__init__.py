"""Keep a client rollup's transactions and state from everyone except its own executors.

The executors of a *private rollup* share a *secret*, and run their chain with `serve_private`. A sender *seals* a
transaction to the secret's public key, and puts the resulting *entry* into her leg. The entry's *opening* lets a
co-signer or an auditor check that one transaction. Users read the rollup with a `SealedQuery`, if its team allows it.

The guide to private rollups says who learns what, and the specification of the execution protocol has the formats.

Example:
    from sequencer.sdk import private_rollups

    sealed = private_rollups.seal(transaction, public_key)
    builder.add_transactions("dark", signer, [sealed.entry], gas=50_000)
    assert private_rollups.disclose(sealed.entry, sealed.opening) == transaction
"""

from sequencer.sdk.private_rollups.chain import serve_private
from sequencer.sdk.private_rollups.entries import SealedTransaction, disclose, seal
from sequencer.sdk.private_rollups.keys import create_secret
from sequencer.sdk.private_rollups.queries import SEALED_QUERY, QueryRefusedError, SealedQuery

__all__ = [
    "SEALED_QUERY",
    "QueryRefusedError",
    "SealedQuery",
    "SealedTransaction",
    "create_secret",
    "disclose",
    "seal",
    "serve_private",
]
