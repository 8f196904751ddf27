# The coordinator, on a machine of its own: docs/install/containers.md. REX_ADDRESS is that machine's IP address.
services:
  coordinator:
    image: ${REX_IMAGE:-localhost/interrex/coordinator}
    hostname: coordinator
    restart: always
    command: [--tls-name, "${REX_ADDRESS:?give the IP address of this machine}"]
    environment:
      # Join lines name the address at which the console asks, and a container may not reach its own published port. So hosts use this name.
      REX_URL: https://coordinator:8787
    ports: ["${REX_ADDRESS}:8787:8787"]
    volumes: ["coordinator:/var/lib/interrex-coordinator"]

volumes:
  coordinator:
