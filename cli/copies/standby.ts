/** The console's part in setting up and removing a standby coordinator. */
import { isPairActive } from "#shared/domain/standby.ts";
import type { CoordinatorSeed } from "#shared/net/seed.ts";
import { createClient } from "../client.ts";
import { Failure, failure } from "../failure.ts";
import { withProgress } from "../progress.ts";
import { type Session, writeJson } from "../session.ts";
import { readBackup } from "./backup-file.ts";
import { pinnedSettings, CopyClient } from "./client.ts";
import { nextPairId } from "./exchange.ts";
import { findStandbyBlocker, waitFor } from "./waiting.ts";

/**
 * Reads from a backup the secrets and the CA that a new coordinator starts with, and for a standby also the active
 * coordinator's address. With `isChecked`, that active coordinator must respond now.
 */
export async function readSeed(
  session: Session,
  path: string,
  options: { isStandby: boolean; isChecked: boolean },
): Promise<CoordinatorSeed> {
  const { secret, adminToken, authority, coordinator } = await readBackup(path);
  if (!options.isStandby) return { secret, adminToken, authority, standby: null };
  const client = new CopyClient(pinnedSettings(coordinator, adminToken), session.signal);
  const request = options.isChecked
    ? withProgress(session, `asking ${coordinator.url}`, listDataservices(client))
    : Promise.resolve([]);
  const names = await request.catch((error: unknown) => {
    const remedy = "a standby needs a new backup of a running coordinator, made with an address that this host reaches";
    throw error instanceof Failure ? new Failure({ ...error.parts, remedy }) : error;
  });
  const sides = await Promise.all(names.map((name) => client.getSide(name)));
  const activeUrl = sides.find((side) => side?.role === "superseded" && isPairActive(side.pair))?.pair?.other.url;
  if (activeUrl !== undefined)
    throw failure(
      "invalid-backup",
      `the backup was made at ${coordinator.url}, which is a standby`,
      `take the backup at ${activeUrl}`,
    );
  const id = nextPairId(...sides);
  return { secret, adminToken, authority, standby: { id, other: coordinator } };
}

/** Waits until every dataservice is copied to the standby, and its agents know the standby's address. */
export async function waitForStandby(session: Session, { standby, adminToken }: CoordinatorSeed): Promise<void> {
  if (!standby) return;
  const { isPinned: _, ...access } = pinnedSettings(standby.other, adminToken);
  const [client, copies] = [createClient(access, session.signal), new CopyClient(access, session.signal)];
  for (const name of await listDataservices(copies)) {
    const missing = await waitFor(session, async () => {
      const side = await copies.getSide(name);
      if (side === null || side.role === "superseded") return null;
      return (side.pair?.id ?? 0) < standby.id
        ? `${name} is not copied yet`
        : findStandbyBlocker(await client.status(name));
    });
    if (missing !== null)
      throw failure(
        "not-in-time",
        `the standby runs, but ${missing}`,
        "see `rex ls` and `journalctl -u interrex-coordinator`",
      );
  }
  if (!session.json)
    session.screen.write("\nThe standby has its copy. `rex validate` checks that every host reaches it.\n");
}

/**
 * Tells the active coordinator that it no longer has a standby. The standby learns of this as soon as both are running.
 */
export async function removeStandby(session: Session): Promise<void> {
  const client = new CopyClient(session.settings(), session.signal);
  const removed: { dataservice: string; url: string }[] = [];
  for (const dataservice of await listDataservices(client)) {
    const side = await client.getSide(dataservice);
    if (!isPairActive(side?.pair)) continue;
    if (side.role !== "deciding")
      throw failure(
        "operation-failed",
        `no coordinator is active for '${dataservice}' now`,
        "`rex ls` says what it waits for",
      );
    await client.putPair(dataservice, { pair: { ...side.pair, id: nextPairId(side), isEnded: true }, other: null });
    removed.push({ dataservice, url: side.pair.other.url });
  }
  if (session.json) return writeJson(session, { removed });
  const lines = removed.map(({ dataservice, url }) => `${url} is no longer the standby of ${dataservice}.\n`);
  const last =
    removed.length === 0 ? "There is no standby." : "Stop it there: systemctl disable --now interrex-coordinator";
  session.screen.write(`${lines.join("")}${last}\n`);
}

async function listDataservices(client: CopyClient): Promise<string[]> {
  return (await client.list()).dataservices.map(({ name }) => name);
}
