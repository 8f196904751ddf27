/**
 * The starting point of every run: the binaries, and a stopped cluster to copy. It is prepared once, so that runs start
 * quickly.
 */
import { chownSync, mkdirSync, readdirSync, rmSync } from "node:fs";
import { basename, dirname, join } from "node:path";
import { copyFiles } from "./copy.ts";
import { fixedPorts } from "./ports.ts";
import { type Database, POSTGRES } from "./database.ts";
import type { Account, RealMember } from "./postgres.ts";
import { createServers } from "./test-servers.ts";

export const MEMBERS = ["db1", "db2", "db3"] as const;

export interface Pristine {
  database: Database;
  binDirectory: string;
  account: Account;
  members: RealMember[];
}

/** Creates the pristine cluster in `tempdir`. All runs share it. */
export async function preparePristine(tempdir: string, database = POSTGRES): Promise<Pristine> {
  const directory = makeDirectory(join(tempdir, "pristine"));
  const { binDirectory, account, members } = await createServers(database, { count: MEMBERS.length, directory });
  return { database, binDirectory, account, members };
}

/** Copies the members, as they are, into `directory`. */
export async function cloneMembers(directory: string, { members, account }: Pristine): Promise<RealMember[]> {
  return Promise.all(members.map((member) => cloneMember(directory, member, account)));
}

/**
 * Creates an additional member with the cluster's data from before the first write. It can replicate from a primary
 * that still has its whole log.
 */
export async function createExtraMember(directory: string, name: string, pristine: Pristine): Promise<RealMember> {
  const [first] = pristine.members;
  if (!first) throw new Error("there is no member to copy");
  const [port = 0] = await fixedPorts(1);
  const member = await cloneMember(directory, { ...first, name, port }, pristine.account);
  pristine.database.setApart(member);
  return member;
}

async function cloneMember(directory: string, member: RealMember, account: Account): Promise<RealMember> {
  const home = join(directory, member.name);
  const clone = {
    ...member,
    dataDirectory: join(home, "data"),
    socketDirectory: join(home, "socket"),
    logFile: join(home, basename(member.logFile)),
  };
  for (const path of [home, clone.socketDirectory]) {
    mkdirSync(path, { mode: 0o700 });
    if (account) chownSync(path, account.uid, account.gid);
  }
  const source = dirname(member.dataDirectory);
  const files = readdirSync(source).filter((name) => name !== basename(clone.socketDirectory));
  await copyFiles(
    files.map((name) => join(source, name)),
    home,
  );
  return clone;
}

/** Removes everything in a directory. */
export function emptyDirectory(path: string): void {
  for (const name of readdirSync(path)) rmSync(join(path, name), { recursive: true });
}

/** Creates a directory that every account can traverse and only its owner can list. */
export function makeDirectory(path: string): string {
  mkdirSync(path, { mode: 0o711 });
  return path;
}
