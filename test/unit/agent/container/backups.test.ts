import { existsSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { requestDailyBackups } from "../../../../agent/tools/container/backups.ts";
import { fileHost } from "../setup/fixtures.ts";

test.each([
  ['backup_tool = "clone"', "02:00:00", true],
  ['backup_tool = "clone"', "01:59:59", false],
  ["", "02:00:00", false],
])(
  "a container requests the daily backup only from 02:00 and with a backup tool (configuration: '%s', time: %s, requested: %s)",
  async (key, time, isAsked) => {
    const host = fileHost();
    onTestFinished(host.remove);
    host.put("etc/interrex/agent.toml", `[server]\n${key}\n`);
    const ending = new AbortController();
    const times = ["01:00:00"];
    const wallMs = (): number => {
      if (times.length === 0) ending.abort();
      return Date.parse(`2026-01-01T${times.pop() ?? time}Z`);
    };
    await requestDailyBackups(host, ending.signal, wallMs);
    expect(existsSync(join(host.state, "backup-due"))).toBe(isAsked);
  },
);
