# Build from the repository root: docker build -f deploy/docker/Dockerfile -t sequencer .
# This image has not been built or run. See "Containers" in docs/operations.md.

FROM python:3.13-slim AS build
COPY --from=rust:1.95-slim /usr/local/cargo /usr/local/cargo
COPY --from=rust:1.95-slim /usr/local/rustup /usr/local/rustup
ENV CARGO_HOME=/usr/local/cargo RUSTUP_HOME=/usr/local/rustup PATH=/usr/local/cargo/bin:$PATH
RUN apt-get update && apt-get install -y --no-install-recommends gcc libc6-dev && pip install --no-cache-dir uv
WORKDIR /src
COPY pyproject.toml README.md LICENSE ./
COPY examples examples
COPY native native
COPY p2p p2p
COPY sequencer sequencer
COPY specs specs
RUN --mount=type=cache,target=/cache \
    XDG_CACHE_HOME=/cache UV_LINK_MODE=copy UV_PROJECT_ENVIRONMENT=/opt/sequencer \
    uv sync --no-dev --no-editable --compile-bytecode --reinstall-package shared-sequencer-node
# The installation succeeds even if the EVM engine does not compile. The import then fails with the reason.
RUN /opt/sequencer/bin/python -c "import _sequencer_evm"

FROM python:3.13-slim
RUN useradd --system --create-home --home-dir /data sequencer
COPY --from=build /opt/sequencer /opt/sequencer
ENV PATH=/opt/sequencer/bin:$PATH
USER sequencer
WORKDIR /data
EXPOSE 21000-21003
ENTRYPOINT ["sequencer"]
CMD ["--help"]
