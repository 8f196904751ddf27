/** A start that has to read the server's options first, with a script in place of the server. */
import { existsSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { Deadline } from "../../../../../agent/os/deadline.ts";
import { ServerConnection } from "../../../../../agent/engine/binlog/connection/connection.ts";
import { type BinlogOptions, getSocketPath } from "../../../../../agent/engine/binlog/options.ts";
import { updateMetadata } from "../../../../../agent/engine/binlog/server/metadata.ts";
import { startServer } from "../../../../../agent/engine/binlog/server/start.ts";
import { MARIADBD } from "../../../../../agent/engine/mariadb/start.ts";

/** The script runs `whileReading` for `--print-defaults`. As a server it says its arguments, and ends. */
function start(whileReading: string): { started: Promise<void>; logFile: string } {
  const directory = mkdtempSync(join(tmpdir(), "interrex-start-"));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  const script = `#!/bin/sh\nif [ "$1" = --print-defaults ]; then ${whileReading}; else echo "$@"; fi\n`;
  writeFileSync(join(directory, "mariadbd"), script, { mode: 0o755 });
  updateMetadata(directory, { relayIndex: join(directory, "db1-relay-bin.index") });
  const logFile = join(directory, "log");
  const places = { dataDirectory: directory, binDirectory: directory, socketDirectory: directory, logFile };
  const options = { ...places, port: 1, configFile: null, runAs: null } as BinlogOptions;
  const started = startServer(
    {
      options,
      connection: new ServerConnection({
        at: { socketPath: getSocketPath(options) },
        user: "root",
        password: () => "",
      }),
      deadline: new Deadline(25_000),
      signal: {
        get aborted() {
          return existsSync(join(directory, "fenced"));
        },
      } as AbortSignal,
      onExit: () => {},
    },
    MARIADBD,
  );
  return { started, logFile };
}

// Spec: OPEN-7
test("a fence that arrives while MariaDB's options are being read cancels the server's start", async () => {
  const { started, logFile } = start('touch "$(dirname "$0")/fenced"');
  await expect(started).rejects.toMatchObject({ code: "called-off" });
  expect(existsSync(logFile)).toBe(false);
});

test("a start of MariaDB waits for options that are slow to read, and still checks them", async () => {
  await expect(start("sleep 2.1").started).rejects.toThrow("--relay-log=db1-relay-bin");
});
