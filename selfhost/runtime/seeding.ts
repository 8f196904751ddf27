/**
 * Writes the files for `--from` and `--standby` into the data folder, and maintains standby.json. The functions throw
 * `CannotStart`.
 */
import { rmSync } from "node:fs";
import { join } from "node:path";
import * as z from "zod";
import type { StandbyPair } from "#shared/domain/standby.ts";
import { readOrEmpty } from "#shared/io/read-file.ts";
import {
  isRetired,
  type CoordinatorSeed,
  buildSeedFiles,
  STANDBY_FILE,
  type StandbyFile,
  whyPairUnusable,
} from "#shared/net/seed.ts";
import { CannotStart } from "./config.ts";
import { writeDataFile } from "./data-folder.ts";
import { parseCertificates, getFingerprint, applyCaRotation } from "#shared/net/certificates.ts";
import { zAddress } from "#shared/domain/wire/common.ts";

const zStandbyFile = z.object({
  id: z.int(),
  url: zAddress.shape.url,
  other: zAddress,
}) satisfies z.ZodType<StandbyFile>;

/**
 * Writes the secrets and the CA of a backup into the data folder, and standby.json for a standby. `url` is the address
 * at which agents reach this coordinator.
 */
export function seedFolder(folder: string, seed: CoordinatorSeed, url: string): void {
  const blocker = seed.standby && whyPairUnusable(url, seed.standby.other);
  if (blocker) throw new CannotStart(blocker);
  const read = (name: string): string | null => readOrEmpty(join(folder, name)).trim() || null;
  // Ignores a backup whose token has since been rotated. Otherwise a restart with the same command line would undo the
  // rotation.
  if (isRetired(seed.adminToken, read)) return;
  const files = buildSeedFiles(seed, read);
  if (!files)
    throw new CannotStart(`${folder} belongs to a coordinator with another secret: give --data an empty folder`);
  // standby.json is rewritten only if an address has changed. Otherwise a restart with the same command line would undo
  // `remove-standby`.
  const present = readPair(folder, null);
  if (seed.standby && (present?.own.url !== url || present.other.url !== seed.standby.other.url))
    files[STANDBY_FILE] = JSON.stringify({ ...seed.standby, url } satisfies StandbyFile);
  for (const [name, text] of Object.entries(files)) writeDataFile(join(folder, name), text, { isNew: false });
}

/**
 * Reads standby.json. Returns null if this coordinator was not set up as a standby. `ca` is the CA of this
 * coordinator's certificate.
 */
export function readPair(folder: string, ca: string | null): StandbyPair | null {
  const path = join(folder, STANDBY_FILE);
  const text = readOrEmpty(path).trim();
  if (text === "") return null;
  try {
    const { id, url, other } = zStandbyFile.parse(JSON.parse(text));
    return { id, own: { url, ca }, other, isEnded: false };
  } catch {
    throw new CannotStart(`${path} is damaged: delete it, and set the standby up again`);
  }
}

export function forgetPair(folder: string): void {
  rmSync(join(folder, STANDBY_FILE), { force: true });
}

/**
 * Updates the other coordinator's CA in standby.json. Both coordinators share one CA, so the certificates in `before`
 * (the old ca.pem) are replaced by `trusted` there too.
 */
export function updatePairCa(folder: string, { before, trusted }: { before: string; trusted: string }): void {
  const pair = readPair(folder, null);
  if (!pair?.other.ca) return;
  const ca = applyCaRotation(pair.other.ca, { ca: trusted, replaces: parseCertificates(before).map(getFingerprint) });
  const file: StandbyFile = { id: pair.id, url: pair.own.url, other: { ...pair.other, ca } };
  writeDataFile(join(folder, STANDBY_FILE), JSON.stringify(file), { isNew: false });
}
