"""Fetch proofs, and check that they are no older than the outcomes that the client has verified (E11).

A commitment has the state of an external rollup that its executors have attested last, which is usually a few blocks
old. The system state records the height of that state and of the rollup's last change. Proofs of those two values show
whether an attested state lacks anything.
"""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, Protocol, TypeAlias, cast

from msgspec import structs

from sequencer.api import methods
from sequencer.api.encoding import from_json
from sequencer.api.min_height import add_min_height
from sequencer.protocol.chain.genesis import Genesis, Rollup
from sequencer.protocol.errors import VerificationError
from sequencer.protocol.items.attestation import make_certified_key, make_changed_key
from sequencer.protocol.light import (
    FileVerifier,
    LightClient,
    VerifiedAbsence,
    VerifiedFile,
    VerifiedList,
    VerifiedState,
    verify_state_proof,
)
from sequencer.protocol.primitives import SYSTEM_NAME, Height, RollupId
from sequencer.sdk.connection.transport import Params
from sequencer.sdk.state_keys import KeyResolver
from sequencer.sdk.verification.epoch_sync import get_time_ms
from sequencer.sdk.verification.freshness import MinHeights, find_external_rollup
from sequencer.sdk.verification.proof_requests import check_matches_request

SystemReader: TypeAlias = Callable[[str, Height], Awaitable[int]]
"""Returns the proven amount under a key of the system state at a height."""


class VerifyingClient(Protocol):
    """The part of `Client` that fetching a proof uses. `Client` documents the members."""

    max_age_seconds: float
    min_heights: MinHeights

    @property
    def genesis(self) -> Genesis: ...

    @property
    def light(self) -> LightClient: ...

    async def call(self, method: str, parameters: Params, path: str = "", *, rollup: str | None = None) -> Any: ...

    async def verify[VerifiedT: VerifiedFile](self, verify: FileVerifier[VerifiedT], data: bytes) -> VerifiedT: ...

    async def sync_rollups(self, max_age_seconds: float | None = None) -> Genesis: ...


async def fetch_proof[VerifiedT: VerifiedFile](
    client: VerifyingClient, verify: FileVerifier[VerifiedT], request: methods.ProofParams
) -> VerifiedT:
    """Fetch and verify a proof that includes the requested height, or by default the known outcomes (E11)."""
    name = getattr(request, "rollup", SYSTEM_NAME)
    if isinstance(request, methods.VerdictProofParams):
        await client.sync_rollups(client.max_age_seconds)
    elif name not in (SYSTEM_NAME, *(rollup.name for rollup in client.genesis.rollups)):
        await client.sync_rollups()
    if isinstance(request, methods.StateProofParams):
        request = _resolve_key(request, client.genesis)
    if isinstance(request, methods.StateProofParams) and (external := find_external_rollup(client.genesis, name)):
        proven = cast(VerifiedT, await _prove_external_state(client, request, external))
    else:
        min_height = client.min_heights.get()
        if (height := getattr(request, "height", None)) is not None:
            min_height = min(min_height, height)
        proven = await _request_proof(client, verify, request, min_height)
    if isinstance(proven, VerifiedState) and getattr(request, "height", None) is None:
        client.light.check_current(proven, get_time_ms(), client.max_age_seconds)
        client.min_heights.include(proven.resolved_height, [proven.namespace])
    return proven


def _resolve_key(request: methods.StateProofParams, genesis: Genesis) -> methods.StateProofParams:
    """Return a request for the stored spelling of its key, because a misspelt key is always provably absent."""
    for rollup in genesis.rollups:
        if rollup.name == request.rollup:
            return structs.replace(request, key=KeyResolver(genesis, rollup).resolve_key(request.key, "key"))
    return request


async def _request_proof[VerifiedT: VerifiedFile](
    client: VerifyingClient,
    verify: FileVerifier[VerifiedT],
    request: methods.ProofParams,
    min_height: Height,
    rollup: str | None = None,
) -> VerifiedT:
    result = await client.call(methods.GET_PROOF.name, request, add_min_height("", min_height), rollup=rollup)
    proven = await client.verify(verify, from_json(result, methods.GET_PROOF.result).proof)
    check_matches_request(proven, request, client.genesis)
    if isinstance(proven, VerifiedState | VerifiedList | VerifiedAbsence) and proven.height < min_height:
        raise _make_stale_error(min_height)
    return proven


async def _prove_external_state(
    client: VerifyingClient, request: methods.StateProofParams, rollup: Rollup
) -> VerifiedState:
    """Prove a value in the latest attested state, or in the first one that includes the requested height."""
    prove = partial(_request_proof, client, verify_state_proof, rollup=rollup.name)

    async def read_system(key: str, height: Height) -> int:
        proven = await prove(methods.StateProofParams(rollup=SYSTEM_NAME, key=key, height=height), height)
        return int(proven.value or 0)

    min_height = client.min_heights.get(rollup.id) if request.height is None else request.height
    latest = await prove(structs.replace(request, height=None), min_height)
    if not await is_attested_through(latest, min_height, read_system):
        raise _make_stale_error(min_height)
    if request.height is None:
        return latest
    height = await find_first_attestation(rollup.id, request.height, latest.height, read_system)
    return await prove(structs.replace(request, height=height), height)


async def is_attested_through(state: VerifiedState, height: Height, read_system: SystemReader) -> bool:
    """Return whether an external rollup's proven state includes all items that were decided up to `height`."""
    if state.height < height:
        return False
    if state.resolved_height >= height:
        return True
    changed_height = await read_system(make_changed_key(state.namespace), state.height)
    if state.resolved_height >= changed_height:
        return True
    attested_height = await read_system(make_certified_key(state.namespace), state.height)
    return attested_height >= min(height, changed_height)


async def find_first_attestation(rollup: RollupId, first: Height, last: Height, read_system: SystemReader) -> Height:
    """Return the lowest height whose commitment has a state of the rollup with all items decided up to `first`.

    The commitment at `last` must have such a state.
    """
    changed_height = await read_system(make_changed_key(rollup), first)
    while first < last:
        middle = (first + last) // 2
        if await read_system(make_certified_key(rollup), middle) >= changed_height:
            last = middle
        else:
            first = middle + 1
    return first


def _make_stale_error(min_height: Height) -> VerificationError:
    remedy = "use another node, or let its proxy pass on the URL's query"
    return VerificationError(f"the proof lacks outcomes up to height {min_height}; {remedy}", check="state.min_height")
