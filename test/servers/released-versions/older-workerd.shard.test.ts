/** Today's workerd opens the data folders that other versions of it have written. */
import { execFileSync } from "node:child_process";
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import type { EventLine, SettingsInForce, TokenLine } from "#shared/protocol/api.ts";
import { clientFor, RealCoordinator } from "../../support/harness/coordinator.ts";
import { clearDirectory, makeTempdir } from "../../support/harness/tempdir.ts";

const RECORDINGS = join(import.meta.dirname, "../../fixtures/workerd");
const VERSIONS = readdirSync(RECORDINGS).flatMap((file) => /^(.*)\.tar\.gz$/.exec(file)?.[1] ?? []);
const RUN_MS = 60_000;

interface Recorded {
  viewer: string;
  settings: SettingsInForce;
  tokens: TokenLine[];
  events: EventLine[];
}

test.each(VERSIONS)(
  "storage written by workerd %s is opened with all its data, and can be written to",
  async (version) => {
    const was = JSON.parse(readFileSync(join(RECORDINGS, `${version}.json`), "utf8")) as Recorded;
    const tempdir = makeTempdir();
    let coordinator: RealCoordinator | null = null;
    try {
      execFileSync("tar", ["-xzf", join(RECORDINGS, `${version}.tar.gz`), "-C", tempdir]);
      coordinator = await RealCoordinator.start(tempdir);
      const viewer = clientFor(coordinator.url, was.viewer, AbortSignal.timeout(RUN_MS));
      expect(await viewer.settings("alpha")).toMatchObject(was.settings);
      expect(await viewer.tokens("alpha")).toMatchObject(was.tokens);
      const admin = clientFor(coordinator.url, coordinator.adminToken, AbortSignal.timeout(RUN_MS));
      await admin.changeSettings("alpha", { silentMs: 11_111 });
      const { events } = await viewer.events("alpha", 0);
      expect(events.slice(0, was.events.length)).toMatchObject(was.events);
      expect(events.at(-1)).toMatchObject({ kind: "setting-changed" });
    } finally {
      await coordinator?.end();
      await clearDirectory(tempdir, { files: [], segments: [] });
    }
  },
);
