# Runs a command as root on Debian 12, which .ci/install expects.
name: On Debian

on:
  workflow_call:
    inputs:
      command:
        type: string
        required: true

jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: node:26.15.1-bookworm
      # The tests make namespaces, firewall rules and loop devices, and a killed server's processes need an init.
      options: --privileged --init --shm-size 2g
      # Their overlay file systems cannot lie on the container's own.
      volumes: [/var/tmp, /var/cache/interrex]
    steps:
      - uses: actions/checkout@v4.2.2
        with:
          # Some tests run released agents from the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2.0.4
        with:
          micromamba-version: 2.9.0-0
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: git config --system --add safe.directory "$PWD"
      - name: ${{ inputs.command }}
        run: bash -c "$COMMAND"
        env:
          COMMAND: ${{ inputs.command }}
