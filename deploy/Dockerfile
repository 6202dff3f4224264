# The image of a BlockDB server. docs/operate/containers.md shows how to run it. In the root of the source tree:
#   docker build --file deploy/Dockerfile --tag blockdb .
#
# The same with the small program, which has only `serve`, `init` and `health`:
#   docker build --file deploy/Dockerfile --tag blockdb-server --build-arg PROGRAM=blockdb-server .
#
# To use a command that is already built, name it, and the distribution that it was built on:
#   docker build --file deploy/Dockerfile --tag blockdb \
#     --build-arg COMMAND=target/release/blockdb --build-arg BASE=docker.io/library/debian:trixie-slim .

ARG BASE=docker.io/library/rust:1.100-slim-trixie
FROM ${BASE} AS build
ARG PROGRAM=blockdb
ARG COMMAND=
WORKDIR /source
COPY . .
RUN if [ -n "$COMMAND" ]; then \
        cp "$COMMAND" /program; \
    elif [ "$PROGRAM" = blockdb-server ]; then \
        cargo build --locked --profile small-server -p blockdb-server-program && cp target/small-server/blockdb-server /program; \
    else \
        cargo build --locked --profile packages -p blockdb-cli && cp "target/packages/$PROGRAM" /program; \
    fi
# Authorities for connections to witnesses, buckets and webhooks.
RUN test -e /etc/ssl/certs/ca-certificates.crt \
 || { apt-get update && apt-get install --yes --no-install-recommends ca-certificates; }
# The image contains the program, the libraries that it needs, and no shell. Both programs are named `blockdb` in it, so that
# the entry point and the health check are the same.
RUN set -e; \
    mkdir -p /image/usr/bin /image/usr/share/doc/blockdb /image/etc/ssl/certs /image/certs /image/data /image/tmp; \
    cp /program /image/usr/bin/blockdb; \
    chmod 755 /image/usr/bin/blockdb; \
    cp LICENSE THIRD-PARTY-NOTICES /image/usr/share/doc/blockdb/; \
    ldd /image/usr/bin/blockdb > /libraries; \
    cp --dereference --parents $(grep --only-matching '/[^ ]*' /libraries) /image; \
    cp /etc/ssl/certs/ca-certificates.crt /image/etc/ssl/certs/; \
    echo 'hosts: files dns' > /image/etc/nsswitch.conf; \
    echo 'blockdb:x:65532:65532::/data:/none' > /image/etc/passwd; \
    echo 'blockdb:x:65532:' > /image/etc/group; \
    chown 65532:65532 /image/data /image/certs; \
    chmod 700 /image/data; \
    chmod 1777 /image/tmp

FROM scratch
COPY --from=build /image /
USER 65532:65532
# Other machines can reach the server, so it needs certificates and tokens.
ENV BLOCKDB_DB=/data/db \
    BLOCKDB_SERVER_LISTEN=0.0.0.0:7420 \
    BLOCKDB_TLS_CERTIFICATE=/certs/server.crt \
    BLOCKDB_TLS_KEY=/certs/server.key \
    BLOCKDB_TLS_AUTHORITY=/certs/ca.crt \
    BLOCKDB_AUTH_REQUIRED=true \
    # Docker kills a container 10 seconds after the signal to stop. Closing the database needs some of them.
    BLOCKDB_SERVER_SHUTDOWN_MS=6000
VOLUME /data
EXPOSE 7420
HEALTHCHECK --interval=10s --timeout=12s --start-period=60s CMD ["blockdb", "health"]
ENTRYPOINT ["blockdb"]
CMD ["serve"]
