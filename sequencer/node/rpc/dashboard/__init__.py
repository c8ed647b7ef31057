"""The start page and the dashboard, which are the files in `static/` served as they are.

The dashboard's JavaScript modules read the chain through `POST /`, `POST /evm/<name>` and `GET /metrics` of the server
that sent them. They create elements only through `dom.js`, which inserts every value as text. Only `vocabulary.js` and
`signatures.json` are generated, and `checksums` is computed for each request.
"""

from collections.abc import Sequence
from importlib.resources import files
from pathlib import PurePath
from typing import NamedTuple

from starlette.responses import Response

from sequencer.api.contracts.abis import AbiMember, list_included_signatures
from sequencer.node.rpc.dashboard.vocabulary import encode_signatures, make_vocabulary_module

DASHBOARD_PATH = "/dashboard"
SIGNATURES_PATH = f"{DASHBOARD_PATH}/signatures.json"
CHECKSUMS_PATH = f"{DASHBOARD_PATH}/checksums"
CONTENT_SECURITY_POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; "
    "form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"
)
"""The content security policy of the pages.

With Trusted Types and no policy, the browser refuses to parse any string as HTML.
"""
_HEADERS = {
    "content-security-policy": CONTENT_SECURITY_POLICY,
    "x-content-type-options": "nosniff",
    "referrer-policy": "no-referrer",
    "cache-control": "no-cache",
}
_MEDIA_TYPES = {".html": "text/html", ".css": "text/css", ".js": "text/javascript", ".svg": "image/svg+xml"}
_PAGE_PATHS = {"index.html": "/", "dashboard.html": DASHBOARD_PATH}


class StaticFile(NamedTuple):
    """A file of the start page or the dashboard."""

    content: bytes
    media_type: str

    def to_response(self) -> Response:
        return Response(self.content, headers=_HEADERS, media_type=self.media_type)


def make_signatures_file(project: Sequence[AbiMember] = ()) -> StaticFile:
    """Return the signatures that the page decodes. Only a devnet's control server adds those of a local project."""
    return StaticFile(encode_signatures([*project, *list_included_signatures()]), "application/json")


def load_static_files(has_controls: bool = False) -> dict[str, StaticFile]:
    """Return the files by URL path. With `has_controls`, the dashboard shows the buttons of a devnet."""
    loaded = {f"{DASHBOARD_PATH}/vocabulary.js": StaticFile(make_vocabulary_module(), _MEDIA_TYPES[".js"])}
    loaded[SIGNATURES_PATH] = make_signatures_file()
    for file in (files(__name__) / "static").iterdir():
        if media_type := _MEDIA_TYPES.get(PurePath(file.name).suffix):
            content = file.read_bytes()
            if has_controls:
                content = content.replace(b'<section id="controls" hidden', b'<section id="controls"')
            loaded[_PAGE_PATHS.get(file.name, f"{DASHBOARD_PATH}/{file.name}")] = StaticFile(content, media_type)
    return loaded
