/** A sample of the sweep over the servers' settings: one batch for each engine. `npm run sweep` runs all of it. */
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, test } from "vitest";
import { POSTGRES } from "../../support/harness/database.ts";
import { MARIADB } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { sampleOf, shown } from "../../tools/settings-sweep/plan.ts";
import { Sweep } from "../../tools/settings-sweep/sweep.ts";
import { stageForTest } from "../../support/servers/fixtures.ts";

const SAMPLE = { seed: 1, count: 20 };
const TIMEOUT_MS = 600_000;

// Spec: LOGIN-1, FOUND-5
test.for([POSTGRES, MARIADB, MYSQL])(
  "$title: each of a sample of server settings either leaves the dataservice working, or is reported by --check",
  { timeout: TIMEOUT_MS },
  async (database) => {
    const stage = await stageForTest(database);
    const sweep = new Sweep(stage, { logDirectory: join(tmpdir(), `interrex-sweep-${process.pid}`), bisects: false });
    const plan = await sweep.plan();
    expect(plan.unknown, "settings that are neither swept nor left out").toEqual([]);
    const findings = await sweep.run(sampleOf(database.engine, plan, SAMPLE));
    const told = findings.map(({ verdict, changes, detail }) => ({ verdict, values: changes.map(shown), detail }));
    expect(told.filter(({ verdict }) => verdict === "broken" || verdict === "untried")).toEqual([]);
    expect(told.find(({ verdict }) => verdict === "works")?.values.length).toBeGreaterThan(SAMPLE.count / 2);
  },
);
