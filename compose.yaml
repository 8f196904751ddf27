# A whole dataservice on one machine, to try Interrex: docs/install/containers.md. For production see packaging/containers/production/.
#
#   npm run package -- --format tar.gz --fast
#   podman-compose up -d                        # PostgreSQL. For another server: REX_BASE=mariadb:11.8, or mysql:8.4
#
# No service depends on another: each waits by itself, and podman-compose 1.0 would stop the coordinator together with any member.

x-member: &member
  image: localhost/interrex/${REX_BASE:-postgres:17}
  pull_policy: never
  restart: unless-stopped
  # A stop of the primary is a switch first.
  stop_grace_period: 60s
  shm_size: 256m
  # For the agent's priority.
  cap_add: [SYS_NICE]
  environment:
    REX_STOP_TIMEOUT: "60"
    # The base image's own variables. Each engine reads its own.
    POSTGRES_USER: app
    POSTGRES_DB: app
    POSTGRES_PASSWORD_FILE: /run/interrex-join/password
    MYSQL_USER: app
    MYSQL_DATABASE: app
    MYSQL_PASSWORD_FILE: /run/interrex-join/password
    MYSQL_ROOT_PASSWORD_FILE: /run/interrex-join/root-password

services:
  coordinator:
    image: localhost/interrex/coordinator
    build: { context: ., dockerfile: packaging/containers/coordinator.Containerfile }
    pull_policy: never
    hostname: coordinator
    restart: unless-stopped
    ports: ["127.0.0.1:${REX_PAGE_PORT:-8787}:8787"]
    volumes: ["coordinator:/var/lib/interrex-coordinator"]

  # Creates the dataservice and the passwords, gives each host its join line, and ends.
  create:
    image: localhost/interrex/coordinator
    pull_policy: never
    entrypoint: [create-dataservice]
    command: [alpha, --primary, db1]
    # New volumes belong to root.
    user: "0:0"
    environment:
      REX_URL: https://coordinator:8787
    volumes:
      - coordinator:/var/lib/interrex-coordinator:ro
      - db1-join:/run/interrex-join/members/db1
      - db2-join:/run/interrex-join/members/db2
      - db3-join:/run/interrex-join/members/db3
      - router-join:/run/interrex-join/routers/router

  db1:
    <<: *member
    build:
      context: .
      dockerfile: packaging/containers/member.Containerfile
      args: { BASE: "docker.io/${REX_BASE:-postgres:17}" }
    hostname: db1
    volumes: ["db1-data:/var/lib/interrex", "db1-join:/run/interrex-join:ro"]

  db2:
    <<: *member
    hostname: db2
    volumes: ["db2-data:/var/lib/interrex", "db2-join:/run/interrex-join:ro"]

  db3:
    <<: *member
    hostname: db3
    volumes: ["db3-data:/var/lib/interrex", "db3-join:/run/interrex-join:ro"]

  router:
    image: localhost/interrex/router
    build: { context: ., dockerfile: packaging/containers/router.Containerfile }
    pull_policy: never
    hostname: router
    cap_add: [SYS_NICE]
    restart: unless-stopped
    ports:
      - "127.0.0.1:${REX_PORT:-6432}:6432"
      - "127.0.0.1:${REX_READ_ONLY_PORT:-6433}:6433"
    volumes: ["router-data:/var/lib/interrex", "router-join:/run/interrex-join:ro"]

# No name may begin another: podman would take one for the other, and `down -v` would leave it.
volumes:
  coordinator:
  db1-data:
  db2-data:
  db3-data:
  router-data:
  db1-join:
  db2-join:
  db3-join:
  router-join:
