# A member: the image of your database server, with Interrex as its entry point. In the checkout, after `npm run package`:
#   podman build --format docker -f packaging/containers/member.Containerfile --build-arg BASE=docker.io/library/mariadb:11.8 -t interrex-member .
# BASE is postgres, mariadb, mysql, or an image that is built on one of them, such as PostGIS. It must have glibc: Alpine will not do.
ARG BASE=docker.io/library/postgres:17

FROM ${BASE} AS build
USER root
COPY packaging/containers/host/ dist/packages/interrex-[0-9]*.tar.gz /tmp/interrex/
RUN bash /tmp/interrex/install unpack

FROM ${BASE}
USER root
# More packages of the base's distribution, such as "nftables pgbackrest".
ARG PACKAGES=""
COPY --from=build /opt/interrex /opt/interrex
RUN bash /opt/interrex/container/install arrange ${PACKAGES}
ENV REX_VOLUME=/var/lib/interrex
VOLUME /var/lib/interrex
EXPOSE 7432 8008
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=5s --timeout=5s --retries=5 --start-period=10m CMD ["interrex-health"]
ENTRYPOINT ["/opt/interrex/container/entrypoint"]
CMD []
