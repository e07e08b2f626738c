# In the root of the repository, after packaging/build.sh:
#   docker build -f packaging/container/Dockerfile -t ferrolite .
ARG BASE=docker.io/library/debian:bookworm-slim
FROM $BASE

# The certificates are for backups to a cloud, curl is for the health check. The user ID, the volume and
# the other names of the program are those of rqlite's image.
RUN if ! dpkg -s ca-certificates curl >/dev/null 2>&1; then \
        apt-get update && apt-get install -y --no-install-recommends ca-certificates curl && rm -rf /var/lib/apt/lists/*; \
    fi \
    && useradd --uid 1000 --user-group --home-dir /rqlite/file --no-create-home ferrolite \
    && install -d -o 1000 -g 0 -m 770 /rqlite/file \
    && mkdir -p /opt/extensions \
    && ln -s ferrolite /usr/bin/rqlited \
    && ln -s ferrolite /usr/bin/rqlite

ARG TARGETARCH
COPY target/dist/image/${TARGETARCH:-amd64}/ /usr/
COPY packaging/container/*.sh /usr/bin/

LABEL org.opencontainers.image.title="Ferrolite" \
      org.opencontainers.image.description="A replicated SQLite database with an HTTP API" \
      org.opencontainers.image.licenses="MIT"
ENV RUST_BACKTRACE=1
USER 1000:1000
VOLUME /rqlite/file
WORKDIR /rqlite/file
EXPOSE 4001 4002
HEALTHCHECK --interval=10s --timeout=10s --start-period=30s --retries=3 CMD ["healthcheck.sh"]
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["run"]
