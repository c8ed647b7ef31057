# Build from the repository root: docker build -f deploy/docker/Dockerfile -t sequencer .
# See "Containers" in docs/guides/deployment.md.

ARG BASE_IMAGE=docker.io/library/python:3.14-slim-trixie
ARG RUST_IMAGE=docker.io/library/rust:1.100-slim-trixie

FROM $RUST_IMAGE AS rust
RUN cp -a "$(rustc --print sysroot)" /toolchain

FROM $BASE_IMAGE AS build
RUN apt-get update && apt-get install -y --no-install-recommends gcc git libc6-dev \
    && pip install --no-cache-dir --target /opt/uv uv
COPY --from=rust /toolchain /opt/rust
ENV PATH=/opt/uv/bin:/opt/rust/bin:$PATH
WORKDIR /src
# Dockerfile.dockerignore lists the files. The package takes the earlier releases from .git, if the source has one.
COPY . .
# The first installation only compiles the EVM engine. The second one includes it, so the image needs no cache.
RUN --mount=type=cache,target=/cache \
    export XDG_CACHE_HOME=/cache CARGO_HOME=/cache/cargo UV_LINK_MODE=copy UV_PROJECT_ENVIRONMENT=/opt/sequencer \
    && install="uv sync --python python3 --no-dev --no-editable --reinstall-package shared-sequencer-node" \
    && $install \
    && engine=$(/opt/sequencer/bin/sequencer build) \
    && SEQUENCER_ENGINE=$engine $install --compile-bytecode
RUN /opt/sequencer/bin/python -c "import _sequencer_evm"

FROM $BASE_IMAGE
RUN useradd --system --create-home --home-dir /data sequencer
COPY --from=build /opt/sequencer /opt/sequencer
ENV PATH=/opt/sequencer/bin:$PATH
USER sequencer
WORKDIR /data
EXPOSE 21000 21001 21002 21003
ENTRYPOINT ["sequencer"]
CMD ["--help"]
