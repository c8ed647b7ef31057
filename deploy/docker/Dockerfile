# Build from the repository root: docker build -f deploy/docker/Dockerfile -t sequencer .
# This image has not been built or run. See "Containers" in docs/operations.md.

FROM python:3.13-slim AS build
RUN pip install --no-cache-dir uv
WORKDIR /src
COPY pyproject.toml README.md LICENSE ./
COPY examples examples
COPY p2p p2p
COPY sequencer sequencer
COPY specs specs
RUN UV_PROJECT_ENVIRONMENT=/opt/sequencer uv sync --no-dev --no-editable --compile-bytecode

FROM python:3.13-slim
RUN useradd --system --create-home --home-dir /data sequencer
COPY --from=build /opt/sequencer /opt/sequencer
ENV PATH=/opt/sequencer/bin:$PATH
USER sequencer
WORKDIR /data
EXPOSE 21000-21003
ENTRYPOINT ["sequencer"]
CMD ["--help"]
