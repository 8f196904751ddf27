/**
 * Finds a server's accounts: the system account that it runs as, and the database account with which replicas log in.
 */
import { statSync } from "node:fs";
import type { Host } from "./host.ts";
import type { SystemAccount, ServerFacts, ReplicationStream } from "./server.ts";
import { SetupError, hostPath } from "../../os/file-changes.ts";

/** Returns the system account that owns a data directory. */
export async function findOwnerAccount(host: Host, dataDirectory: string): Promise<SystemAccount> {
  const stat = statSync(hostPath(host, dataDirectory), { throwIfNoEntry: false });
  if (stat === undefined) {
    const createCommand = `install -d -m 700 -o ACCOUNT -g ACCOUNT ${dataDirectory}`;
    throw new SetupError([
      `${dataDirectory} is missing: mount its disk, or make it for the server's account: ${createCommand}`,
    ]);
  }
  const { uid, gid } = stat;
  const id = await host.run("id", ["--name", "--user", String(uid)]);
  const name = id.status === 0 ? id.stdout.trim() : String(uid);
  const entry = await host.run("getent", ["passwd", name]);
  return { uid, gid, name, home: entry.stdout.split(":")[5] || null };
}

/**
 * Infers the replication user. `own` is the user with which this server logs in to its primary, according to `setting`.
 * `roles` are the roles that may replicate and do nothing else.
 */
export function inferReplicationUser({
  own,
  setting,
  replicas: [stream],
  roles: [role, ...more],
}: {
  own: string | undefined;
  setting: string;
  replicas: ReplicationStream[];
  roles: string[];
}): ServerFacts["replicationUser"] {
  if (own !== undefined) return { name: own, from: `its ${setting}` };
  if (stream) return { name: stream.role, from: "the replicas that stream from it" };
  return role !== undefined && more.length === 0 ? { name: role, from: "the only role that may replicate" } : null;
}
