/** Creates the directories of a real cluster's members. All members start with a copy of the first one's data. */
import { createHash } from "node:crypto";
import { existsSync } from "node:fs";
import { chown, mkdir, mkdtemp, rename, rm } from "node:fs/promises";
import { dirname, join } from "node:path";
import { copyFiles } from "./copy.ts";
import type { Account, ClusterPlan, RealMember } from "./postgres.ts";

/**
 * The environment variable that names a directory of templates. The first data directory that each server version
 * initialises is kept there, and later clusters copy it.
 */
export const TEMPLATES_VARIABLE = "INTERREX_TEMPLATES";

/**
 * Creates each member's directories, initialises the first member's data, and copies it to the others. Starts nothing.
 */
export async function makeMembers(
  plan: ClusterPlan,
  { logName, initialise }: { logName: string; initialise: (first: RealMember) => Promise<void> },
): Promise<RealMember[]> {
  const { directory, members, account } = plan;
  const created = members.map(({ name, port }) => {
    const home = join(directory, name);
    const [dataDirectory, socketDirectory] = [join(home, "data"), join(home, "socket")];
    return { name, host: "127.0.0.1", port, dataDirectory, socketDirectory, logFile: join(home, logName) };
  });
  for (const member of created) await makeHome(member, account);
  const [first, ...others] = created;
  if (!first) return [];
  const template = templatePath(plan, logName);
  if (template !== null && existsSync(template)) await copyFiles([template], first.dataDirectory);
  else {
    await initialise(first);
    if (template !== null) await saveTemplate(template, first.dataDirectory);
  }
  for (const { dataDirectory } of others) await copyFiles([first.dataDirectory], dataDirectory);
  return created;
}

function templatePath({ binDirectory, account, isOwnSystem }: ClusterPlan, logName: string): string | null {
  const templates = process.env[TEMPLATES_VARIABLE];
  if (!templates || isOwnSystem) return null;
  return join(
    templates,
    createHash("sha256")
      .update(JSON.stringify([logName, binDirectory, account]))
      .digest("hex"),
  );
}

/** The rename makes a template appear atomically. If two processes create it at once, the first one wins. */
async function saveTemplate(template: string, dataDirectory: string): Promise<void> {
  const scratch = await mkdtemp(`${template}-`);
  try {
    await copyFiles([dataDirectory], join(scratch, "data"));
    await rename(join(scratch, "data"), template);
  } catch (error) {
    if (!existsSync(template)) throw error;
  } finally {
    await rm(scratch, { recursive: true });
  }
}

async function makeHome({ dataDirectory, socketDirectory }: RealMember, account: Account): Promise<void> {
  for (const directory of [dirname(dataDirectory), socketDirectory]) {
    await mkdir(directory, { mode: 0o700, recursive: true });
    if (account) await chown(directory, account.uid, account.gid);
  }
}
