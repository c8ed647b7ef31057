"""Teach a light client the rollups and executors' keys that have changed since the genesis (A50)."""

import anyio

from sequencer.api import methods
from sequencer.protocol.chain.directory import DIRECTORY_KEY
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.errors import VerificationError
from sequencer.protocol.light import LightClient, verify_state_proof, verify_trusted
from sequencer.protocol.light.directory import verify_directory
from sequencer.protocol.primitives import SYSTEM_NAME
from sequencer.sdk.connection.transport import RpcCaller
from sequencer.sdk.verification.epoch_sync import get_time_ms, verify_with_sync

MAX_ATTEMPTS = 12
RETRY_SECONDS = 0.25


async def sync_directory(
    light: LightClient, node: RpcCaller, max_age_seconds: float | None = None, path: str = ""
) -> None:
    """Amend the light client's genesis with the directory that the node proves, or raise `VerificationError`.

    A node can only hide rollups by serving an old directory. A caller that relies on executors' keys must pass
    `max_age_seconds`, which requires a recent proof even if the node reports no change. `path` is added to the
    node's URL.
    """
    for _ in range(MAX_ATTEMPTS - 1):
        try:
            return await _sync_once(light, node, max_age_seconds, path)
        except VerificationError as error:
            if error.check != "directory.hash":
                raise
        await anyio.sleep(RETRY_SECONDS)  # A node executes a closing block before it has the certificate.
    return await _sync_once(light, node, max_age_seconds, path)


async def _sync_once(light: LightClient, node: RpcCaller, max_age_seconds: float | None, path: str) -> None:
    data = (await node.request(methods.GET_DIRECTORY, methods.NoParams(), path)).directory
    if not data and max_age_seconds is None:
        return
    request = methods.GET_PROOF.read_params({"kind": "state", "rollup": SYSTEM_NAME, "key": DIRECTORY_KEY})
    proof = (await node.request(methods.GET_PROOF, request, path)).proof
    proven = await verify_with_sync(
        light, node, lambda: verify_trusted(verify_state_proof, proof, light, get_time_ms())
    )
    if max_age_seconds is not None:
        light.check_current(proven, get_time_ms(), max_age_seconds)
    amended: Genesis = verify_directory(data, proven, light.genesis)
    if proven.height >= light.directory_height:
        light.genesis = amended
        light.directory_height = proven.height
