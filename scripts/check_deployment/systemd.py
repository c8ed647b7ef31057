"""Run one validator under the systemd unit."""

from __future__ import annotations

from scripts.check_deployment import guest
from scripts.check_deployment.client import ACCOUNT, Node, keep_sending
from scripts.check_deployment.shell import read_guide, require, run, wait_for

PORT = 21003


def install() -> None:
    """Follow the guide, except that the image's environment replaces `uv sync`, which would need a network."""
    run(f"""
        rm -rf net
        sequencer init --home net --validators a=127.0.0.1:21000 --alloc {ACCOUNT.address}
        sequencer node config set --home net/a rpc.listen 0.0.0.0:{PORT}
        cp -a net {guest.MOUNT_POINT}/
    """)
    guest.run("""
        mkdir /opt/sequencer
        ln -s /images/sequencer/opt/sequencer/* /images/deploy /opt/sequencer/
        ln -s . /opt/sequencer/.venv
    """)
    commands = read_guide("operations.md", "systemctl enable").splitlines()
    guest.run("\n".join(command for command in commands if not command.startswith("uv sync")))
    guest.run("sync")
    Node(PORT).wait_until_healthy()


def cut_power() -> None:
    """Require that the node returns by itself with every acknowledged transfer."""
    with keep_sending(Node(PORT)):
        guest.cut_power()
        guest.boot()


def stop() -> None:
    """Require that the node stops with the exit code 0."""
    guest.run("systemctl stop sequencer")
    require(_get_property("ExecMainStatus") == "0", "the node has not stopped with 0")


def start_with_bad_setting() -> None:
    """Require that systemd does not restart a node that needs its operator."""
    guest.run("echo 'unknown = 1' >> /var/lib/sequencer/config.toml; systemctl start sequencer")
    wait_for("the unit to fail", lambda: _get_property("ActiveState") == "failed")
    require(_get_property("ExecMainStatus") == "2", "the node has not exited with 2")
    require(_get_property("NRestarts") == "0", "systemd has restarted the node")


def _get_property(name: str) -> str:
    return guest.run(f"systemctl show sequencer --value --property {name}")


STEPS = (install, cut_power, stop, start_with_bad_setting)
