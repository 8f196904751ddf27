/** Plans the files that `rex coordinator setup` writes into the coordinator's folder for `--from` and `--standby`. */
import { mkdirSync, realpathSync, statSync } from "node:fs";
import { join } from "node:path";
import {
  type CoordinatorSeed,
  buildSeedFiles,
  STANDBY_FILE,
  type StandbyFile,
  whyPairUnusable,
} from "#shared/net/seed.ts";
import { COORDINATOR_STATE, COORDINATOR_UNIT } from "./unit.ts";
import type { Host } from "../../agent/tools/setup/host.ts";
import { type Change, putFile, SetupError, readIfExistsForSetup, hostPath } from "../../agent/os/file-changes.ts";
import { indented } from "../../agent/tools/setup/tasks.ts";

/**
 * `address` is this coordinator's address. If this setup or an earlier one has made it a standby, the result's `other`
 * is the address of its partner. Otherwise `other` is null.
 */
export function planSeedFiles(
  host: Host,
  seed: CoordinatorSeed | undefined,
  address: string,
): { changes: Change[]; other: string | null } {
  const folder = hostPath(host, COORDINATOR_STATE);
  const url = new URL(address).origin;
  const read = (name: string): string | null => readIfExistsForSetup(join(folder, name));
  const files = seed ? buildSeedFiles(seed, read) : {};
  if (!files) {
    const real = realpathSync(folder);
    throw new SetupError([
      `${COORDINATOR_STATE} belongs to a coordinator with another secret. If no agent uses it, move the directory away first:`,
      indented(`systemctl stop ${COORDINATOR_UNIT}`),
      indented(`mv -T ${real} ${real}.old && rm -f ${COORDINATOR_STATE}`),
    ]);
  }
  const standby = seed?.standby ? { ...seed.standby, url } : updateStoredStandby(read(STANDBY_FILE), url);
  const blocker = seed?.standby && whyPairUnusable(url, seed.standby.other);
  if (blocker) throw new SetupError([blocker]);
  if (standby) files[STANDBY_FILE] = JSON.stringify(standby);
  const changes = Object.entries(files)
    .filter(([name, content]) => read(name) !== content)
    .map(([name, content]) => ({
      what: `write ${join(COORDINATOR_STATE, name)}`,
      details: [],
      apply: () => {
        // If the folder belongs to root, systemd later gives it and its contents to the unit's account.
        mkdirSync(folder, { recursive: true, mode: 0o700 });
        putFile({ path: join(folder, name), content, mode: 0o600, owner: statSync(folder) });
      },
    }));
  return { changes, other: standby?.other.url ?? null };
}

/**
 * Parses standby.json. If this standby's address has changed, the result has the new address, and a higher id so that
 * it replaces the pairing that the coordinators have stored.
 */
function updateStoredStandby(text: string | null, url: string): StandbyFile | null {
  try {
    const stored = JSON.parse(text ?? "null") as StandbyFile | null;
    return stored === null || stored.url === url ? stored : { ...stored, url, id: Math.max(Date.now(), stored.id + 1) };
  } catch {
    throw new SetupError([
      `${join(COORDINATOR_STATE, STANDBY_FILE)} is damaged: set the standby up again, with --standby`,
    ]);
  }
}
