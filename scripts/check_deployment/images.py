"""Build the container images on the host, without an image registry.

buildah builds the real Dockerfile. Debian's packages, conda-forge's Python and the host's programs replace the images
of Docker Hub.
"""

import hashlib
import json
import shlex
from pathlib import Path
from typing import Any

import yaml

from scripts.check_deployment.shell import ROOT, run
from scripts.next_release import apply_change
from sequencer.node.extensions.cargo import build_engine

COMPOSE_FILE = ROOT / "deploy/docker/compose.yaml"
DEBOOTSTRAP = "mmdebstrap --mode=root --variant=apt --dpkgopt=force-unsafe-io"

# The cache of the Dockerfile's build lies under TMPDIR.
_BUILDAH = "TMPDIR=$PWD buildah --root $PWD/buildah/store --runroot $PWD/buildah/run --storage-driver overlay"
_PATH = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


def get_image_name(name: str) -> str:
    """Return the name under which the guest's engines know one of the images."""
    return f"localhost/{name}:1"


def install_python(directory: Path, *, prefix: str) -> None:
    """Install conda-forge's Python into a new directory, which an image or the guest will see at `prefix`."""
    version = (ROOT / ".python-version").read_text().strip()
    run(
        f"micromamba create --yes --always-copy --prefix {shlex.quote(str(directory.resolve()))}"
        f" --relocate-prefix {prefix} --channel conda-forge python={version} pip"
    )


def build_all() -> None:
    """Fill `images` with `deploy/` and, for each image, the directory `NAME` and the archive `NAME.tar`."""
    _build_base_images()
    run("rm -rf images && mkdir images")
    configuration = _build_dockerfile()
    _write_archive("sequencer", configuration)
    _copy_as_next_release()
    _write_archive("next-release", configuration)
    for name in ("pause", "geth", "prometheus"):
        run(f"cp -al base images/{name}")
    _write_archive("pause", {"Entrypoint": ["/bin/sleep", "infinity"]})
    run('strip -o images/geth/usr/local/bin/geth "$(command -v geth)"')
    _write_archive("geth", {"Env": [_PATH]})
    run("cp system/usr/bin/prometheus images/prometheus/bin/")
    _write_archive("prometheus", {"Entrypoint": ["/bin/prometheus"]})
    run("cp -rL deploy images/")


def _build_base_images() -> None:
    """Create the substitutes for the Rust and Python images, unless an earlier run has done so."""
    if "localhost/python " in run(f"{_BUILDAH} images"):
        return
    run(f"rm -rf base && {DEBOOTSTRAP} --include=ca-certificates trixie base")
    container = run(f"{_BUILDAH} from scratch")
    run(f"{_BUILDAH} copy {container} base /")
    # A package mirror may need the host's certificate authorities.
    run(f"{_BUILDAH} copy {container} /etc/ssl/certs/ca-certificates.crt /etc/ssl/host.crt")
    for variable in ("SSL_CERT_FILE", "PIP_CERT", "CARGO_HTTP_CAINFO"):
        run(f"{_BUILDAH} config --env {variable}=/etc/ssl/host.crt {container}")
    run(f"{_BUILDAH} config --env {_PATH} {container}")
    run(f"{_BUILDAH} commit {container} base")
    for directory in ("bin", "lib"):
        run(f'{_BUILDAH} copy {container} "$(rustc --print sysroot)/{directory}" /usr/local/{directory}')
    run(f"{_BUILDAH} commit --rm {container} rust")
    container = run(f"{_BUILDAH} from localhost/base")
    run("rm -rf python")
    install_python(Path("python"), prefix="/usr/local")
    run(f"{_BUILDAH} copy {container} python /usr/local")
    run(f"{_BUILDAH} commit --rm {container} python")


def _build_dockerfile() -> Any:
    """Build the Compose file's image, copy its files to `images/sequencer`, and return its configuration."""
    build = yaml.safe_load(COMPOSE_FILE.read_text())["services"]["a"]["build"]
    context = shlex.quote(str((COMPOSE_FILE.parent / build["context"]).resolve()))
    dockerfile = f"{context}/{build['dockerfile']}"
    run(
        f"{_BUILDAH} bud --layers --isolation chroot --file {dockerfile} --ignorefile {dockerfile}.dockerignore"
        f" --build-arg BASE_IMAGE=localhost/python --build-arg RUST_IMAGE=localhost/rust --tag sequencer {context}"
    )
    container = run(f"{_BUILDAH} from localhost/sequencer")
    run(f'cp -a "$({_BUILDAH} mount {container})" images/sequencer')
    run(f"{_BUILDAH} rm {container}")
    return json.loads(run(f"{_BUILDAH} inspect --type image sequencer"))["OCIv1"]["config"]


def reuse_compiled_engine() -> None:
    """Put the host's build of the EVM engine into the Dockerfile's cache, so that the image need not compile it."""
    _build_base_images()
    library = build_engine("the image")
    run(f"mkdir -p engine && cp {shlex.quote(str(library))} engine/")
    Path("engine/Dockerfile").write_text(
        "FROM localhost/base\n"
        f"COPY {library.name} /\n"
        f"RUN --mount=type=cache,target=/cache install -Dt /cache/{library.parent.name} /{library.name}\n"
    )
    run(f"{_BUILDAH} bud --isolation chroot engine")


def _copy_as_next_release() -> None:
    """Create `images/next-release`, a copy of the image whose program differs as a later release would."""
    run("cp -al images/sequencer images/next-release")
    (package,) = Path("images/next-release/opt/sequencer/lib").glob("*/site-packages/sequencer")
    for change in ("protocol", "parameter", "fee", "store"):
        apply_change(package, change)


def _write_archive(name: str, configuration: Any) -> None:
    run(f"rm -rf archive && mkdir archive && tar -C images/{name} -cf archive/layer .")
    with Path("archive/layer").open("rb") as layer:
        digest = hashlib.file_digest(layer, "sha256").hexdigest()
    layers = {"type": "layers", "diff_ids": [f"sha256:{digest}"]}
    image = {"architecture": "amd64", "os": "linux", "config": configuration, "rootfs": layers}
    manifest = {"Config": "config.json", "RepoTags": [get_image_name(name)], "Layers": ["layer"]}
    Path("archive/config.json").write_text(json.dumps(image))
    Path("archive/manifest.json").write_text(json.dumps([manifest]))
    run(f"tar -C archive -cf images/{name}.tar manifest.json config.json layer")
