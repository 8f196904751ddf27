import { join } from "node:path";
import { describe } from "vitest";
import { fixedPorts } from "../../support/harness/ports.ts";
import { mysqlClients } from "../backups/mysql-programs.ts";
import { PackagedMysql } from "../mysql/packaged.ts";
import { JoinedPair } from "./joined-pair.ts";
import { shareSocketDirectory, testRepairs } from "./repair-binlog.ts";

const DUMP_OPTIONS = ["--single-transaction", "--routines", "--events", "--set-gtid-purged=OFF"];

// Spec: FOUND-15
describe.skipIf(process.getuid?.() !== 0)("MySQL (skipped without root)", { timeout: 240_000 }, () => {
  let old: PackagedMysql;
  const pair: JoinedPair<PackagedMysql> = new JoinedPair(async (homes) => {
    const ports = await fixedPorts(6);
    const servers = [join(pair.directory, "old"), ...homes].map(
      (home, index) => new PackagedMysql(home, "deb", { ports: ports.splice(0, 2), serverId: index + 1 }),
    );
    old = servers[0] as PackagedMysql;
    servers.forEach(shareSocketDirectory);
    await old.initialise();
    for (const server of servers.slice(1)) await server.copyOf(old);
    await Promise.all(servers.map((server) => server.start()));
    await servers[1]?.sql(
      "SET PERSIST enforce_gtid_consistency = ON",
      ...["OFF_PERMISSIVE", "ON_PERMISSIVE", "ON"].map((mode) => `SET PERSIST gtid_mode = ${mode}`),
    );
    return servers
      .slice(1)
      .map((server) => ({ server, dataDirectory: server.dataDirectory, packagedUnits: [server.unitDirectory] }));
  });
  testRepairs(pair, {
    isMysql: true,
    old: () => old,
    client: () => join(mysqlClients(), "mysql"),
    dump: () => [join(mysqlClients(), "mysqldump"), ...DUMP_OPTIONS],
  });
});
