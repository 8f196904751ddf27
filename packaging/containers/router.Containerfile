# A router: the connector, through which applications reach the primary (6432) and the replicas (6433). In the checkout, after
# `npm run package`:
#   podman build --format docker -f packaging/containers/router.Containerfile -t interrex-router .
ARG BASE=docker.io/library/debian:13-slim

FROM ${BASE} AS build
COPY packaging/containers/host/ dist/packages/interrex-[0-9]*.tar.gz /tmp/interrex/
RUN bash /tmp/interrex/install unpack

FROM ${BASE}
COPY --from=build /opt/interrex /opt/interrex
RUN bash /opt/interrex/container/install arrange
ENV REX_VOLUME=/var/lib/interrex
VOLUME /var/lib/interrex
EXPOSE 6432 6433 8008
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=5s --timeout=5s --retries=5 --start-period=10m CMD ["interrex-health"]
ENTRYPOINT ["/opt/interrex/container/entrypoint"]
CMD []
