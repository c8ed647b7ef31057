"""Name the interpreter of a benchmark, because an optimized build needs about a fifth less CPU time."""

import platform
import sysconfig

_OPTIONS = {"PGO": {"--enable-optimizations"}, "LTO": {"--with-lto", "--with-lto=full", "--with-lto=thin"}}


def describe_interpreter() -> str:
    """Return text such as `CPython 3.14.5 with PGO and LTO`, according to the build's recorded configuration."""
    given = set(str(sysconfig.get_config_var("CONFIG_ARGS")).replace("'", " ").replace("=yes", "").split())
    found = " and ".join(name for name, options in _OPTIONS.items() if options & given)
    return f"{platform.python_implementation()} {platform.python_version()} with {found or 'no recorded PGO or LTO'}"
