# A connector, on the machine of an application: docs/install/containers.md.
services:
  router:
    image: ${REX_IMAGE:-localhost/interrex/router}
    restart: always
    cap_add: [SYS_NICE]
    extra_hosts: ["coordinator:${REX_COORDINATOR:?give the IP address of the coordinator}"]
    environment:
      REX_JOIN_FILE: /run/secrets/join
    ports: ["127.0.0.1:6432:6432", "127.0.0.1:6433:6433"]
    secrets: [join]
    volumes: ["router:/var/lib/interrex"]

secrets:
  join: { file: ./join }

volumes:
  router:
