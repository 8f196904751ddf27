/** A dataservice whose connector keeps sessions, and whose servers demand TLS and a password of the applications. */
import { appendFileSync, chownSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { Client } from "pg";
import { expect } from "vitest";
import type { RealCluster } from "../../support/harness/cluster.ts";
import { type Login, openSession, withSession } from "../../support/harness/session.ts";
import type { Stage } from "../../support/harness/stage.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { AUTHORITY, GOOD } from "../../unit/agent/certificates.ts";

export const PASSWORD = "Wasser:Brot\\täglich";
export const DEADLINE_MS = 60_000;
const APP: Login = { user: "app", password: PASSWORD, database: "postgres" };

export interface Keeping {
  cluster: RealCluster;
  passwordFile: string;
  /** A session through the connector, which ends with the dataservice. */
  connect: (options?: { port?: number; login?: Login }) => Promise<Client>;
  /** Resolves with the transcript, once all are ONLINE again. */
  switchOver: (...words: string[]) => Promise<string>;
  portOfPrimary: () => Promise<number>;
}

/** The subject is the drain of a switch: open transactions reach it at once, and a test has `drainMs` to end one in it. */
export async function startKeeping(
  stage: Stage,
  drainMs = 12_000,
  keys: Record<string, string> = {},
): Promise<Keeping> {
  const passwordFile = join(stage.tempdir, "passwords");
  const authority = join(stage.tempdir, "ca.pem");
  writeFileSync(authority, AUTHORITY);
  const escaped = PASSWORD.replaceAll(/[:\\]/g, String.raw`\$&`);
  writeFileSync(passwordFile, `# applications\r\n*:*:*:app:${escaped}\r\n*:*:*:legacy:${escaped}\r\n`, { mode: 0o600 });
  const cluster = await stage.cluster({
    isMonitored: true,
    create: { settings: { drainMs, transactionWaitMs: 0 } },
    connector: {
      keep_sessions: "true",
      password_file: JSON.stringify(passwordFile),
      keep_settings: '"app.other, app.computed"',
      server_tls: '"verify-full"',
      server_ca_file: JSON.stringify(authority),
      ...keys,
    },
  });
  const portOfPrimary = async (): Promise<number> => {
    const { primary } = await cluster.status();
    return cluster.servers.find(({ member }) => member === primary)?.port ?? 0;
  };
  await cluster.untilOnline();
  // The connector lets nobody in while the servers have no TLS.
  await withSession({ port: await portOfPrimary(), deadlineMs: DEADLINE_MS }, async (client) => {
    const password = client.escapeLiteral(PASSWORD);
    await client.query(`create role clerk; create role app login password ${password} in role clerk`);
    await client.query(`create role stranger login password ${password}`);
    await client.query(`set password_encryption = md5; create role legacy login password ${password}`);
    await client.query("grant create on schema public to public");
  });
  for (const { member, port } of cluster.servers) {
    demandTls(join(cluster.directory, member, "data"));
    await withSession({ port, deadlineMs: DEADLINE_MS }, (client) => client.query("select pg_reload_conf()"));
    const login = { ...APP, ssl: { rejectUnauthorized: false } };
    await until(`${member} lets the application in`, { deadlineMs: DEADLINE_MS, everyMs: 50 }, () =>
      withSession({ port, login, deadlineMs: DEADLINE_MS }, () => Promise.resolve(true)).catch((error: Error) =>
        notYet(error.message),
      ),
    );
  }
  return {
    cluster,
    passwordFile,
    connect: async ({ port = cluster.connectorPort, login } = {}) => {
      const { client } = openSession(port, { ...APP, ...login });
      await client.connect();
      return client;
    },
    switchOver: async (...words) => {
      const ended = await cluster.rex(["switch", ...words, "--yes"]);
      expect(ended).toMatchObject({ status: 0 });
      await cluster.untilOnline();
      return ended.stdout;
    },
    portOfPrimary,
  };
}

export function demandTls(data: string): void {
  const { uid, gid } = statSync(data);
  for (const [name, text] of Object.entries({ "server.key": GOOD.key, "server.crt": GOOD.cert })) {
    writeFileSync(join(data, name), text, { mode: 0o600 });
    chownSync(join(data, name), uid, gid);
  }
  appendFileSync(join(data, "postgresql.conf"), "ssl = on\n");
  const rules = ["hostssl all app,legacy all md5", "host all app,legacy all reject", "host all stranger all md5"];
  const path = join(data, "pg_hba.conf");
  writeFileSync(path, `${rules.join("\n")}\n${readFileSync(path, "utf8")}`);
}
