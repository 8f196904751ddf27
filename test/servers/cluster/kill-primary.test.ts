/** The primary's server is killed under load: a replica takes over, and no two servers ever take writes at one time. */
import { expect, test } from "vitest";
import { PLAIN_LS, renderLs } from "../../../cli/render/ls.ts";
import { FIRST_PRIMARY } from "../../support/harness/cluster.ts";
import { POSTGRES } from "../../support/harness/database.ts";
import { MARIADB } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { runScenario } from "../../support/harness/scenarios/scenario.ts";
import { stageForTest } from "../../support/servers/fixtures.ts";

test.each([POSTGRES, MARIADB, MYSQL])(
  "$title: a replica replaces a killed primary without losing a write, and `ls` shows which member took over",
  async (database) => {
    const stage = await stageForTest(database);
    const cluster = await stage.cluster();
    const { figures, before, after } = await runScenario("kill-primary", cluster);

    expect(before.primary).toBe(FIRST_PRIMARY);
    expect(["db2", "db3"]).toContain(after.primary);
    expect(after.epoch).toBe(before.epoch + 1);
    expect(figures.dualWriters).toBe(0);
    expect(figures.clientErrors).toBe(0);
    expect(figures.acked).toBeGreaterThan(300);
    // Replication is asynchronous, but the host lives: what the successor lacks is fetched from its disk. Spec: CHOOSE-10
    expect(figures.lost).toBe(0);
    expect(figures.outageMs).toBeGreaterThan(0);

    // What was struck is the server alone.
    const host = cluster.host(FIRST_PRIMARY);
    expect(host.servers).toEqual([]);
    expect(host.isAgentRunning).toBe(true);
    expect(host.guardianPid).not.toBeNull();

    const screen = renderLs(after, PLAIN_LS);
    expect(screen).toContain(`${FIRST_PRIMARY}(master:SHUNNED(FAILED-OVER-TO-${after.primary})`);
    expect(screen).toContain(`${after.primary}(master:ONLINE`);
    expect(screen).toContain(`REPLICATOR(role=slave, master=${after.primary}, state=ONLINE)`);
  },
);
