/** A dataservice of MariaDB or MySQL whose connector keeps sessions. MySQL's applications must use TLS; MariaDB offers none. */
import { appendFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { type Connection, type ConnectionOptions, createConnection } from "mysql2/promise";
import { expect } from "vitest";
import type { RealCluster } from "../../support/harness/cluster.ts";
import { AGENT, CLIENT, optionFilePath } from "../../support/harness/mariadb.ts";
import type { Stage } from "../../support/harness/stage.ts";
import { getSocketPath } from "../../../agent/engine/binlog/options.ts";

export const PASSWORD = "Wasser:Brot-täglich";

export interface Keeping {
  cluster: RealCluster;
  /** A session through the connector. */
  connect: (options?: ConnectionOptions) => Promise<Connection>;
  /** Resolves with the transcript, once all are ONLINE again. */
  switchOver: () => Promise<string>;
}

export async function startKeeping(stage: Stage): Promise<Keeping> {
  const { members, database } = await stage.pristine();
  const isMysql = database.engine === "mysql";
  const settings = ["local-infile = 1", "max-allowed-packet = 64M", ...(isMysql ? ["performance-schema = 1"] : [])];
  for (const member of members) appendFileSync(optionFilePath(member), `${settings.join("\n")}\n`);
  const passwordFile = join(stage.tempdir, "passwords");
  const lines = [`*:*:*:shop:${PASSWORD.replace(":", String.raw`\:`)}`, "*:*:*:legacy:outdated"];
  writeFileSync(passwordFile, `${lines.join("\n")}\n`, { mode: 0o600 });
  const cluster = await stage.cluster({
    // The subject is the drain of a switch: open transactions reach it at once.
    create: { settings: { transactionWaitMs: 0 } },
    connector: { keep_sessions: "true", password_file: JSON.stringify(passwordFile) },
  });
  await cluster.untilOnline();
  const { primary } = await cluster.status();
  const socketPath = getSocketPath({ socketDirectory: join(cluster.directory, primary ?? "", "socket") });
  const admin = await createConnection({ socketPath, user: AGENT, multipleStatements: true });
  await admin.query(`create database other; create role clerk; grant all on other.* to clerk`);
  for (const user of ["shop", "legacy", "stranger"]) {
    await admin.query(`create user ${user} identified by ? ${isMysql && user === "shop" ? "require ssl" : ""}`, [
      PASSWORD,
    ]);
    await admin.query(`grant all on ${CLIENT}.* to ${user}; grant clerk to ${user}`);
  }
  await admin.end();
  const options = {
    host: "127.0.0.1",
    port: cluster.connectorPort,
    user: "shop",
    password: PASSWORD,
    database: CLIENT,
    connectTimeout: 60_000,
  };
  return {
    cluster,
    connect: async (more) => {
      const connection = await createConnection({ ...options, ...more });
      return connection.on("error", () => {});
    },
    switchOver: async () => {
      const ended = await cluster.rex(["switch", "--yes"]);
      expect(ended).toMatchObject({ status: 0 });
      await cluster.untilOnline();
      return ended.stdout;
    },
  };
}
