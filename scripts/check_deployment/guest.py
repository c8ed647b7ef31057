"""Build, start and control the guest.

QEMU runs in a network namespace that has only a loopback interface. The guest reaches that interface at
`HOST_ADDRESS`, and nothing else. The directory `etc` beside this module holds the guest's settings.
"""

from __future__ import annotations

import os
import shlex
import signal
from pathlib import Path

from scripts.check_deployment import shell
from scripts.check_deployment.images import DEBOOTSTRAP

ADDRESS = "10.0.2.15"
HOST_ADDRESS = "10.0.2.2"
PUBLISHED_PORTS = range(30000, 30008)
"""The guest's ports that the host reaches at 127.0.0.1, besides those of SSH and the kubelet."""
SSH = (
    "ssh -q -F none -i ssh.key -o IdentitiesOnly=yes -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null"
    " -o ConnectTimeout=60 -o KexAlgorithms=curve25519-sha256"
    " -o ControlMaster=auto -o ControlPath=ssh.socket -o ControlPersist=600 root@127.0.0.1"
)
SLOW_PARAMETERS = (
    "--param epoch_ms=120000 --param idle_ms=5000 --param view_timeout_base_ms=15000 --param max_view_timeout_ms=60000"
)
"""Options of `sequencer init` with which several emulated nodes keep up on one CPU."""

_SETTINGS = shlex.quote(str(Path(__file__).with_name("etc")))
_PACKAGES = (
    "linux-image-cloud-amd64,zstd,systemd,systemd-sysv,dbus,udev,openssh-server,iproute2,procps,curl,ca-certificates,"
    "python3,docker.io,containerd,runc,containernetworking-plugins,iptables,conntrack,apparmor,prometheus"
)
_UNUSED_UNITS = (
    "getty.target timers.target ldconfig prometheus systemd-{logind,udevd,udev-trigger,networkd,networkd-wait-online}"
)
# With `norandmaps`, Python has the same addresses in every process, so QEMU translates its code only once.
_KERNEL_OPTIONS = (
    "root=/dev/vda rw rootflags=noinit_itable console=ttyS0 quiet net.ifnames=0"
    " norandmaps mitigations=off cryptomgr.notests nowatchdog init_on_alloc=0"
)


def install_system() -> None:
    """Install Debian's packages into the directory `system`, unless an earlier run has done so."""
    if not Path("system").exists():
        shell.run(f"rm -rf partial && {DEBOOTSTRAP} --include={_PACKAGES} bookworm partial && mv partial system")


def create_disk() -> None:
    """Write `system.disk`, on which no engine has run yet."""
    shell.run(f"""
        test -e ssh.key || ssh-keygen -q -t ed25519 -N '' -f ssh.key
        install -D ssh.key.pub system/root/.ssh/authorized_keys
        install -Dt system/usr/local/bin "$(command -v kubelet)" "$(command -v kube-proxy)"
        install -Dt system/usr/local/lib/docker/cli-plugins "$(command -v docker-compose)"
        cp -r {_SETTINGS} system/
        echo guest > system/etc/hostname
        echo 127.0.0.1 localhost guest > system/etc/hosts
        echo > system/etc/resolv.conf
        echo UsePAM no > system/etc/ssh/sshd_config.d/guest.conf
        chroot system systemctl disable docker.service docker.socket containerd apparmor
        chroot system systemctl mask {_UNUSED_UNITS}
        chroot system systemctl enable devices
        rm -f system.disk
        mke2fs -q -t ext4 -d system system.disk 12G
    """)


def boot() -> None:
    """Start the guest, and wait until it accepts commands."""
    (kernel,) = Path("system/boot").glob("vmlinuz-*")
    (initrd,) = Path("system/boot").glob("initrd.img-*")
    forwards = ",".join(f"hostfwd=::{port}-:{port}" for port in (22, 10250, *PUBLISHED_PORTS))
    shell.spawn(
        "qemu",
        f"""qemu-system-x86_64 -accel tcg,tb-size=1024 -cpu Westmere -m 6144 -display none -serial file:console.log
        -drive file=system.disk,format=raw,if=virtio,cache=unsafe -drive
        file=images.disk,format=raw,if=virtio,readonly=on
        -device virtio-rng-pci -nic user,model=virtio-net-pci,{forwards}
        -kernel {kernel} -initrd {initrd} -append '{_KERNEL_OPTIONS}'""",
    )
    shell.wait_for("the guest to boot", lambda: succeeds("true"))


def cut_power() -> None:
    """Kill the guest. Its page cache is lost, and whatever it has passed to its disk survives."""
    os.kill(int(Path("qemu.pid").read_text()), signal.SIGKILL)
    shell.wait_for("QEMU to release its ports", lambda: not shell.run("ss -Hltn sport = 22"))


def run(script: str) -> str:
    """Run a Bash script as root in the guest, and return its standard output. Raise `CheckError` if it fails."""
    return shell.run(_wrap(script))


def succeeds(script: str) -> bool:
    """Run a Bash script as root in the guest, and return whether it has exited with 0."""
    return shell.succeeds(_wrap(script))


def _wrap(script: str) -> str:
    return f"{SSH} 'set -e;' {shlex.quote(script)}"


def link_image(name: str, layers: str) -> None:
    """Give an imported image its files. The glob `layers` matches the directories of the engine's unpacked layers."""
    layer = Path(run(f"ls {layers}/marker-{name}")).parent
    run(f"rm -r {layer}; ln -s /images/{name} {layer}")
