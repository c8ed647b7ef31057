"""Deferred imports load on first use, and a host uses none of them."""

import subprocess
import sys
from importlib import import_module
from subprocess import run

import pytest

from p2p.lazy_imports import defer_imports


def test_deferred_name_loads_its_module_on_first_use(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delitem(sys.modules, "fractions", raising=False)
    with defer_imports("fractions"):
        from fractions import Fraction
    assert "fractions" not in sys.modules
    half = Fraction(1, denominator=2)
    assert type(half) is import_module("fractions").Fraction
    assert isinstance(half, Fraction)
    assert Fraction.from_float(0.5) == half


def test_loaded_module_is_not_replaced() -> None:
    with defer_imports("subprocess"):
        assert import_module("subprocess") is subprocess
    assert sys.modules["subprocess"] is subprocess


def test_creating_a_host_loads_no_unused_libraries() -> None:
    program = (
        "import sys, p2p.gossip, p2p.host as h; h.Libp2pHost(bytes(32), ['/test'], print, {}); print(*sys.modules)"
    )
    loaded = set(subprocess.check_output([sys.executable, "-c", program], text=True).split())
    assert "libp2p" in loaded
    assert not loaded & {"aioquic", "dns", "httpx", "requests", "zeroconf", "libp2p.kad_dht"}


def test_network_loads_without_fastecdsa() -> None:
    program = "import sys; sys.modules['fastecdsa'] = None; import p2p.libp2p_network"
    assert run([sys.executable, "-c", program], timeout=100).returncode == 0
