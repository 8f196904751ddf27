import { join } from "node:path";
import { describe } from "vitest";
import { fixedPorts } from "../../support/harness/ports.ts";
import { ACCOUNT, hasMariadb, PackagedMariadb } from "../mariadb/packaged.ts";
import { JoinedPair } from "./joined-pair.ts";
import { shareSocketDirectory, testRepairs } from "./repair-binlog.ts";

/** The address is 127.0.0.1, in a spelling that setup does not know: it would have the server listen at all addresses. */
const SETTINGS = ["bind-address = 0177.0.0.1", "skip-name-resolve", "log_bin = binlog", "log_slave_updates = 1"];

// Spec: FOUND-15
describe.skipIf(!hasMariadb)("MariaDB (skipped without it, and without root)", { timeout: 240_000 }, () => {
  let old: PackagedMariadb;
  const pair: JoinedPair<PackagedMariadb> = new JoinedPair(async (homes) => {
    const ports = await fixedPorts(3);
    const servers = [join(pair.directory, "old"), ...homes].map(
      (home, index) => new PackagedMariadb(home, Number(ports[index]), SETTINGS),
    );
    old = servers[0] as PackagedMariadb;
    servers.forEach(shareSocketDirectory);
    await old.initialise();
    for (const server of servers.slice(1)) server.copyOf(old);
    await Promise.all(servers.map((server) => server.start()));
    // This stands for the package's account `mysql`, but would count as a sign of use.
    await servers[2]?.sql("SET sql_log_bin = 0", `DROP USER ${ACCOUNT.name}@localhost`);
    return servers
      .slice(1)
      .map((server) => ({ server, dataDirectory: server.dataDirectory, packagedUnits: [server.unitDirectory] }));
  });
  testRepairs(pair, {
    isMysql: false,
    old: () => old,
    client: () => "mariadb",
    dump: () => ["mariadb-dump", "--single-transaction", "--routines", "--events"],
  });
});
