"""Protection against cross-site request forgery and DNS rebinding, applied to every HTTP request.

Any web page can make a browser send requests to 127.0.0.1. However, the page cannot forge `Host`, omit `Origin`, or
post `application/json` without a CORS preflight, which this server never approves. The guard checks those three
headers.
"""

from __future__ import annotations

from collections.abc import Iterable

from starlette.requests import Request

from sequencer.api.errors import ErrorCode, RpcError

LOOPBACK_HOSTS = frozenset({"127.0.0.1", "localhost", "[::1]"})


class HttpError(RpcError):
    """A request was rejected at the HTTP level, before its calls were parsed."""

    def __init__(
        self,
        http_status: int,
        message: str,
        code: ErrorCode = ErrorCode.INVALID_REQUEST,
        data: dict[str, object] | None = None,
    ) -> None:
        super().__init__(code, message, data)
        self.http_status = http_status


class RequestGuard:
    """Validates the HTTP version and the `Host`, `Origin` and `Content-Type` headers."""

    def __init__(self, hosts: Iterable[str]) -> None:
        """Allow the loopback names and `hosts`, which are given without ports."""
        self._hosts = LOOPBACK_HOSTS | frozenset(host.lower() for host in hosts)

    def check(self, request: Request) -> None:
        """Raise `HttpError` if the request must not be served."""
        if request.scope.get("http_version") not in ("1.0", "1.1"):
            raise HttpError(505, "unsupported HTTP version; use HTTP/1.1")
        host = self._check_host(request)
        for origin in request.headers.getlist("origin"):
            if origin.lower() != f"http://{host}":
                raise HttpError(403, "Origin: cross-origin requests are not allowed")
        if request.method == "POST":
            _check_content_type(request)

    def _check_host(self, request: Request) -> str:
        hosts = request.headers.getlist("host")
        if len(hosts) != 1:
            raise HttpError(400, "exactly one Host header is required")
        host = hosts[0].lower()
        name, colon, port = host.rpartition(":")
        if not colon or host.endswith("]"):
            name, port = host, ""
        if name not in self._hosts or (port and not port.isascii()) or (port and not port.isdigit()):
            raise HttpError(
                403, "Host: this name is not allowed; use localhost or the address that the node listens on"
            )
        return host


def _check_content_type(request: Request) -> None:
    kind, _, parameters = request.headers.get("content-type", "").partition(";")
    charset = parameters.strip().lower().replace('"', "")
    if kind.strip().lower() != "application/json" or charset not in ("", "charset=utf-8"):
        raise HttpError(415, "content-type must be application/json")
