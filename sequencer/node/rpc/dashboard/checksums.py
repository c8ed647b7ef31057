"""The route from which the dashboard gets the checksums of addresses, because browsers have no Keccak-256."""

from starlette.requests import Request
from starlette.responses import JSONResponse, PlainTextResponse, Response

from sequencer.api.typed_addresses import ACCOUNT_ADDRESS_BYTES, ETHEREUM_ADDRESS_BYTES, format_address, is_address

MAX_CHECKSUMS = 32
"""The most addresses in one request. Their URL stays within the limits of common proxies."""


async def serve_checksums(request: Request) -> Response:
    """Respond with a list that has each query parameter `address` with its checksum."""
    texts = request.query_params.getlist("address")
    if len(texts) > MAX_CHECKSUMS or not all(map(_is_any_address, texts)):
        return PlainTextResponse(f"address: expected at most {MAX_CHECKSUMS} addresses of 40 or 64 hex digits", 400)
    return JSONResponse([format_address(bytes.fromhex(text.removeprefix("0x"))) for text in texts])


def _is_any_address(text: str) -> bool:
    return is_address(text, ACCOUNT_ADDRESS_BYTES) or is_address(text, ETHEREUM_ADDRESS_BYTES)
