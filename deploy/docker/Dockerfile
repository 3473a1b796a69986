# Build from the repository root: `docker build -f deploy/docker/Dockerfile -t sprawl .`
# The image accepts the KAFKA_* variables of Apache Kafka's image; see docs/packaging.md for the differences.
FROM python:3.14-slim-bookworm AS build
# `--build-arg SPRAWL_COMPILE=0` leaves the data path uncompiled, and 1 compiles it without a training run.
# The final image does not include the compiler.
ARG SPRAWL_COMPILE=trained
# hadolint ignore=DL3008
RUN apt-get update \
    && apt-get install --yes --no-install-recommends gcc libc6-dev \
    && rm -rf /var/lib/apt/lists/*
WORKDIR /src
COPY pyproject.toml README.md CHANGELOG.md LICENSE ./
COPY protocol ./protocol
COPY docs/alerts.md docs/operations.md ./docs/
COPY docs/how-to/consumer-behind.md ./docs/how-to/
COPY sprawl ./sprawl
COPY deploy ./deploy
COPY tools/__init__.py tools/compiled.py tools/wheel_hook.py ./tools/
COPY tools/bench ./tools/bench
COPY tools/harness ./tools/harness
# The training runs nodes, which need Sprawl's libraries. A failed compilation leaves a wheel for any platform, which runs slower.
RUN SPRAWL_COMPILE=0 pip install --no-cache-dir --constraint deploy/constraints.txt ".[release]" \
    && pip wheel --verbose --no-cache-dir --no-build-isolation --no-deps --wheel-dir /wheels . \
    && if [ "$SPRAWL_COMPILE" != 0 ] && ls /wheels/*-none-any.whl 2>/dev/null; then \
        echo "The data path was not compiled. To build an uncompiled image, add --build-arg SPRAWL_COMPILE=0" >&2; exit 1; fi
# `--build-arg EXTRAS=schemas` builds a small image without SQL, tables, OpenTelemetry, GCS and Azure.
ARG EXTRAS=azure,gcs,otel,sql
RUN python -m venv /opt/sprawl \
    && /opt/sprawl/bin/pip install --no-cache-dir --constraint deploy/constraints.txt "$(echo /wheels/*.whl)[$EXTRAS]" \
    && /opt/sprawl/bin/sprawl --version

FROM python:3.14-slim-bookworm
# LightGBM's wheel needs the system's OpenMP runtime. It is not pinned, because Debian keeps only one version.
# hadolint ignore=DL3008
RUN apt-get update \
    && apt-get install --yes --no-install-recommends libgomp1 \
    && rm -rf /var/lib/apt/lists/* \
    && groupadd --gid 1000 sprawl \
    && useradd --uid 1000 --gid 1000 --no-create-home --home-dir /var/lib/sprawl --shell /usr/sbin/nologin sprawl \
    && install --directory --owner sprawl --group sprawl --mode 0750 /var/lib/sprawl
COPY --from=build /opt/sprawl /opt/sprawl
COPY deploy/docker/*.py /opt/sprawl/
# Testcontainers changes these scripts before it runs them.
COPY deploy/docker/confluent /etc/confluent/docker
# Health checks and scripts in compose files expect Kafka's commands in /opt/kafka/bin.
RUN /opt/sprawl/bin/sprawl-admin shims install /opt/kafka/bin \
    && mkdir -p /etc/kafka/docker /etc/kafka/secrets \
    && ln -s /opt/sprawl/entrypoint.py /etc/kafka/docker/run \
    && chown --recursive 1000:1000 /etc/confluent/docker \
    && ln -s /opt/sprawl/entrypoint.py /etc/confluent/docker/launch \
    && for name in kafka-server-start kafka-storage zookeeper-server-start; do \
        ln -s /opt/sprawl/entrypoint.py "/opt/kafka/bin/$name" && ln -s "$name" "/opt/kafka/bin/$name.sh"; done
ENV PATH=/opt/sprawl/bin:/opt/kafka/bin:$PATH \
    PYTHONUNBUFFERED=1 \
    PYTHONDONTWRITEBYTECODE=1
USER 1000:1000
WORKDIR /var/lib/sprawl
VOLUME ["/var/lib/sprawl"]
EXPOSE 9092/tcp 9092/udp 9644/tcp
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=10s --timeout=5s --start-period=60s --retries=3 CMD ["sprawl", "status", "--http", "127.0.0.1:9644"]
ENTRYPOINT ["python", "/opt/sprawl/entrypoint.py"]
