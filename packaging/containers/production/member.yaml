# One member, on a machine of its own: docs/install/containers.md. REX_ADDRESS is that machine's IP address.
# For MariaDB and MySQL also give REX_IMAGE, and REX_SERVER_PORT=3306.
services:
  member:
    image: ${REX_IMAGE:-localhost/interrex/postgres:17}
    restart: always
    # A stop of the primary is a switch first.
    stop_grace_period: 120s
    shm_size: 1g
    # For the agent's priority.
    cap_add: [SYS_NICE]
    extra_hosts: ["coordinator:${REX_COORDINATOR:?give the IP address of the coordinator}"]
    environment:
      REX_ADDRESS: ${REX_ADDRESS:?give the IP address of this machine}
      REX_JOIN_FILE: /run/secrets/join
      REX_STOP_TIMEOUT: "120"
      # The base image's own variables. Each engine reads its own.
      POSTGRES_PASSWORD_FILE: /run/secrets/password
      MYSQL_ROOT_PASSWORD_FILE: /run/secrets/password
    ports:
      - "${REX_ADDRESS}:${REX_SERVER_PORT:-5432}:${REX_SERVER_PORT:-5432}"
      - "${REX_ADDRESS}:7432:7432"
      - "${REX_ADDRESS}:8008:8008"
    secrets: [join, password]
    volumes: ["member:/var/lib/interrex"]

secrets:
  join: { file: ./join }
  password: { file: ./password }

volumes:
  member:
