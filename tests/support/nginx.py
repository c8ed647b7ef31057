"""Run the `nginx.conf` of docs/guides/proxy.md on loopback."""

import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.guides import read_blocks

CERTIFICATE = "d.example.org.crt"
TIMEOUT_SECONDS = 60


def read_nginx_config() -> str:
    (config,) = read_blocks("proxy", "Behind nginx", "nginx")
    return config


@contextmanager
def run_nginx(config: str, directory: Path, node_port: int) -> Iterator[int]:
    """Run nginx in front of a node, and yield its port. Only the addresses and the paths in `config` are changed.

    This writes a self-signed `CERTIFICATE` for 127.0.0.1 into `directory`.
    """
    nginx = shutil.which("nginx") or shutil.which("/usr/sbin/nginx")
    if nginx is None or shutil.which("openssl") is None or not any(Path("/etc/nginx/modules-enabled").glob("*stream*")):
        pytest.skip("requires openssl, nginx and nginx's stream module")
    request = "openssl req -x509 -newkey ed25519 -nodes -subj /CN=d -addext subjectAltName=IP:127.0.0.1"
    files = ["-keyout", "d.example.org.key", "-out", CERTIFICATE]
    subprocess.run([*request.split(), *files], cwd=directory, check=True, timeout=TIMEOUT_SECONDS)
    temporary_paths = [f"{name}_temp_path temp;" for name in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")]
    with socket.create_server(("127.0.0.1", 0)) as outer:
        port = outer.getsockname()[1]
        replacements = {
            "listen 443": f"listen 127.0.0.1:{port}",
            "listen [::]:443": "# listen [::]:443",
            "unix:/run/": "unix:",  # The whole path could be too long for a socket.
            "127.0.0.1:21003": f"127.0.0.1:{node_port}",
            "/var/log/nginx/": "",
            "\nhttp {": "\nhttp { " + " ".join(temporary_paths),
        }
        for documented, local in replacements.items():
            assert documented in config
            config = config.replace(documented, local)
        (directory / "nginx.conf").write_text(f"daemon off; pid pid;\n{config}")
        # Debian names its modules relative to the prefix.
        (directory / "modules").symlink_to("/usr/lib/nginx/modules")
        outer.setblocking(False)
        directory.chmod(0o711)  # The workers of a root user's nginx run as another user.
        # nginx inherits the listening socket that this variable names.
        environment = {"NGINX": f"{outer.fileno()};"}
        command = [nginx, "-p", str(directory), "-c", "nginx.conf", "-e", "stderr"]
        with subprocess.Popen(command, cwd=directory, env=environment, pass_fds=[outer.fileno()]) as process:
            try:
                yield port
            finally:
                process.terminate()
