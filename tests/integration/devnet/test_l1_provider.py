"""The provider that a devnet puts before its L1, without an L1 behind it."""

import json

import httpx

from sequencer.testing.devnet.fault_types import ProviderFaults
from sequencer.testing.devnet.l1.provider import serve_provider


async def test_id_with_a_lone_surrogate_is_repeated_in_the_response() -> None:
    body = json.dumps({"jsonrpc": "2.0", "id": "\ud800", "method": "eth_chainId"})
    async with serve_provider("http://127.0.0.1:1") as provider, httpx.AsyncClient(trust_env=False) as http:
        provider.faults = ProviderFaults(error_rate=1)
        response = await http.post(provider.url, content=body, headers={"content-type": "application/json"})
    assert (response.status_code, response.json()["id"]) == (429, "\ud800")
