"""The options of `conformance`, and which of them go together."""

from dataclasses import dataclass
from pathlib import Path

from sequencer.api.usage import CommandError

DEFAULT_TIMEOUT_SECONDS = 20
DEFAULT_SAVE_DIRECTORY = Path("conformance-failures")

_EXCLUDED = {
    "client": ("command", "rpc", "peer", "random", "vectors", "timeout", "regression", "serve"),
    "list": ("random", "junit", "serve"),
    "print": ("random", "junit", "serve", "rpc", "peer", "client", "list"),
    "require": ("rpc", "peer", "client", "serve"),
    "regression": ("rpc", "peer", "random", "serve"),
    "random": ("rpc", "peer", "vectors", "serve"),
    "serve": ("command", "rpc", "peer", "junit", "handler", "rule", "case", "vectors", "timeout", "fail-fast"),
    "peer": ("command", "rpc", "vectors"),
    "rpc": ("command", "vectors"),
}
"""The options that cannot be used with each option."""
_NEEDED = {"samples": ("client",), "seed": ("random",), "save": ("random",), "timeout": ("command", "rpc", "peer")}
"""The options of which each option needs one."""
_FIELDS = {"list": "list_cases", "print": "print_case", "fail-fast": "fail_fast"}
"""The fields of `Options` whose names differ from those on the command line."""


@dataclass(frozen=True, kw_only=True)
class Options:
    """The arguments of the command, whose help explains them."""

    command: str | None
    rpc: str | None
    peer: str | None
    client: str | None
    samples: Path | None
    random: int | None
    seed: int | None
    save: Path | None
    require: str | None
    handler: list[str] | None
    rule: list[str] | None
    case: str | None
    vectors: Path | None
    regression: bool
    list_cases: bool
    print_case: bool
    fail_fast: bool
    timeout: int | None
    junit: Path | None
    serve: bool
    as_json: bool

    @property
    def timeout_seconds(self) -> int:
        """The time limit for each answer or outcome."""
        return self.timeout or DEFAULT_TIMEOUT_SECONDS

    @property
    def filters(self) -> tuple[list[str], list[str], str]:
        """The patterns of handlers, the rules and the part of a name that select cases."""
        return self.handler or [], self.rule or [], self.case or ""

    def check(self) -> None:
        """Raise `CommandError` if an option would have no effect beside the others."""
        for option, excluded in _EXCLUDED.items():
            for other in excluded:
                if self._has(option) and self._has(other):
                    raise CommandError(f"--{other} cannot be used with --{option}")
        for option, needed in _NEEDED.items():
            if self._has(option) and not any(map(self._has, needed)):
                *others, last = (f"--{name}" for name in needed)
                choices = f"{', '.join(others)} or {last}" if others else last
                raise CommandError(f"--{option} requires {choices}")

    def _has(self, option: str) -> bool:
        value = getattr(self, _FIELDS.get(option, option))
        return value is not None and value is not False
