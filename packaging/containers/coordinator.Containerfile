# The coordinator and the console. In the checkout, after `npm run package`:
#   podman build -f packaging/containers/coordinator.Containerfile -t interrex-coordinator .
ARG BASE=docker.io/library/debian:13-slim
FROM ${BASE}
RUN --mount=type=bind,target=/checkout set -e; \
    set -- /checkout/dist/packages/interrex-*-linux-"$(uname -m | sed 's/x86_64/x64/; s/aarch64/arm64/')".tar.gz; \
    [ $# = 2 ] || { echo 'dist/packages must hold one tar.gz each of interrex and interrex-coordinator: empty it, and type npm run package' >&2; exit 1; }; \
    ldconfig -p | grep -q libatomic.so.1 || { apt-get update && apt-get install -y libatomic1 && rm -rf /var/lib/apt/lists/*; }; \
    for package; do tar -xzf "$package" -C /usr/local --strip-components=1; done; \
    install -m 755 /checkout/packaging/containers/coordinator-entry /checkout/packaging/containers/create-dataservice /usr/local/bin/; \
    groupadd --gid 8787 interrex; \
    useradd --uid 8787 --gid 8787 --create-home interrex; \
    install -d -o interrex -g interrex -m 700 /var/lib/interrex-coordinator; \
    install -d /etc/interrex; \
    printf '%s = "/var/lib/interrex-coordinator/%s"\n' token_file secrets.json ca_file ca.pem >/etc/interrex/rex.toml; \
    rex --version
ENV REX_URL=https://localhost:8787
USER 8787:8787
VOLUME /var/lib/interrex-coordinator
EXPOSE 8787
ENTRYPOINT ["coordinator-entry"]
