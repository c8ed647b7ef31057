"""Build, start and control the guest.

systemd-nspawn boots the guest from a disk image, and keeps the host kernel's settings read-only for it. The guest's
only link leads to the network namespace of the check, which has no route outside. The directory `etc` beside this
module holds the guest's settings.
"""

import fcntl
import os
import shlex
import struct
from pathlib import Path

import psutil

from scripts.check_deployment import cgroups, shell
from scripts.check_deployment.images import DEBOOTSTRAP, install_python

ADDRESS = "10.0.2.15"
HOST_ADDRESS = "10.0.2.2"
MOUNT_POINT = Path("root")
"""The directory in which the host sees the guest's files."""

_SETTINGS = shlex.quote(str(Path(__file__).with_name("etc")))
_PACKAGES = (
    "systemd,systemd-sysv,dbus,iproute2,procps,curl,ca-certificates,"
    "docker.io,docker-cli,containerd,runc,containernetworking-plugins,iptables,conntrack,prometheus"
)
_UNUSED_UNITS = "getty.target timers.target prometheus systemd-{logind,networkd,networkd-wait-online}"
_NSPAWN = (
    f"systemd-nspawn --boot --directory {MOUNT_POINT} --register=no --keep-unit --console=read-only --resolv-conf=off"
    " --network-veth-extra guest:eth0 --bind-ro $PWD/images:/images --system-call-filter '@keyring bpf'"
)
_EXT4_IOC_SHUTDOWN = 0x8004587D
_EXT4_GOING_FLAGS_NOLOGFLUSH = 2


def install_system() -> None:
    """Install Debian's packages and Python into the directory `system`, unless an earlier run has done so."""
    if not Path("system/opt/python").exists():
        shell.run(f"rm -rf partial system && {DEBOOTSTRAP} --include={_PACKAGES} trixie partial")
        install_python(Path("partial/opt/python"), prefix="/opt/python")
        shell.run("mv partial system")


def create_disk() -> None:
    """Write `system.disk`, on which no engine has run yet."""
    shell.run(f"""
        install -Dt system/usr/local/bin "$(command -v kubelet)" "$(command -v kube-proxy)"
        install -Dt system/usr/local/lib/docker/cli-plugins "$(command -v docker-compose)"
        cp -r {_SETTINGS} system/
        echo guest > system/etc/hostname
        echo 127.0.0.1 localhost guest > system/etc/hosts
        echo > system/etc/resolv.conf
        chroot system systemctl disable docker.service docker.socket containerd
        chroot system systemctl mask {_UNUSED_UNITS}
        chroot system systemctl enable devices
        rm -f system.disk
        mke2fs -q -t ext4 -d system system.disk 12G
    """)


def boot() -> None:
    """Start the guest, and wait until its network is up."""
    shell.run(f"mount --mkdir --options loop system.disk {MOUNT_POINT}")
    groups = cgroups.create()
    commands = [f"echo $$ > '{group}/cgroup.procs'" for group in groups]  # The guest inherits the shell's groups.
    commands.append(f"exec {_NSPAWN}")
    shell.spawn("guest", shlex.join(["bash", "-ec", "; ".join(commands)]))
    shell.wait_for("the guest to boot", lambda: succeeds("systemctl is-active devices"))
    shell.run(f"ip address add {HOST_ADDRESS}/24 dev guest; ip link set guest up")


def cut_power() -> None:
    """Kill the guest, and discard whatever its file system has not yet written to the disk."""
    descriptor = os.open(MOUNT_POINT, os.O_RDONLY)
    try:
        fcntl.ioctl(descriptor, _EXT4_IOC_SHUTDOWN, struct.pack("I", _EXT4_GOING_FLAGS_NOLOGFLUSH))
    finally:
        os.close(descriptor)
    _find_init().kill()
    shell.wait_for("the guest's link to vanish", lambda: not shell.succeeds("ip link show guest"))
    shell.wait_for("the guest to release its disk", lambda: shell.succeeds(f"umount {MOUNT_POINT}"))
    cgroups.destroy()


def run(script: str) -> str:
    """Run a Bash script as root in the guest, and return its standard output. Raise `CheckError` if it fails."""
    return shell.run(_wrap(script))


def succeeds(script: str) -> bool:
    """Run a Bash script as root in the guest, and return whether it has exited with 0."""
    return shell.succeeds(_wrap(script))


def _wrap(script: str) -> str:
    return f"env -i /usr/bin/nsenter --target {_find_init().pid} --all --root --wd bash -lec {shlex.quote(script)}"


def _find_init() -> psutil.Process:
    """Return the guest's first process, or raise `CheckError` if it does not run yet."""
    nspawn = psutil.Process(int(Path("guest.pid").read_text()))
    for child in nspawn.children():
        if child.name() == "systemd":
            return child
    raise shell.CheckError("the guest has not started; see guest.log")
