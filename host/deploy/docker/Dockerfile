# Build in the repository's root: docker build -f host/deploy/docker/Dockerfile -t vnode-host .
FROM rust:1.100-bookworm AS build
RUN rustup target add wasm32-wasip2
WORKDIR /src
COPY . .
RUN cargo build --locked --release && install -D --strip target/release/host /out/vnode-host

FROM debian:bookworm-slim
RUN apt-get update \
    && apt-get install -y --no-install-recommends ca-certificates \
    && rm -rf /var/lib/apt/lists/* \
    && install -d -o 10001 -g 10001 /data
COPY --from=build /out/vnode-host /usr/local/bin/vnode-host
USER 10001:10001
VOLUME /data
ENV VNODE_DATA=/data/node \
    VNODE_RESP=0.0.0.0:7379 \
    VNODE_HTTP=0.0.0.0:7380 \
    VNODE_PEER=127.0.0.1:7381
EXPOSE 7379 7380 7381 7382
# This asks /readyz, which needs neither TLS nor credentials.
HEALTHCHECK --interval=10s --timeout=5s --start-period=60s \
    CMD ["vnode-host", "cluster", "wait", "--for", "ready", "--timeout", "3s", "-e", "http://127.0.0.1:7380"]
ENTRYPOINT ["vnode-host"]
CMD ["--vnode", "kv"]
