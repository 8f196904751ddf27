/** Copies of a MySQL server into hosts that have none. Spec: PROVISION-1 */
import { readdirSync, rmSync } from "node:fs";
import { dirname, join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { CLIENT } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { createEngines } from "../../support/harness/test-servers.ts";
import { KILL, STEP_MS } from "../binlog/watched.ts";
import { runAsAgent } from "../engine-contract/mysql-clients.ts";
import { comparePersisted } from "../../../agent/engine/mysql/start.ts";

const OK = { ok: true };
const COPY_MS = 3 * STEP_MS;

test(
  "two empty members are provisioned at the same time, and provisioning one again keeps its persisted variables",
  { timeout: 600_000 },
  async () => {
    const { nodes, close } = await createEngines(MYSQL, { count: 3, fence: KILL });
    onTestFinished(close);
    type Node = (typeof nodes)[number];
    const [primary, first, second] = nodes as [Node, Node, Node];
    const { endpoint } = primary.engine;
    expect([await primary.engine.start(STEP_MS), await primary.engine.promote(2, STEP_MS)]).toEqual([OK, OK]);
    await runAsAgent(primary.member, `CREATE TABLE ${CLIENT}.kept (id INT PRIMARY KEY)`);

    const fill = async ({ member, engine }: Node): Promise<void> => {
      const { dataDirectory } = member;
      for (const name of readdirSync(dataDirectory)) rmSync(join(dataDirectory, name), { recursive: true });
      expect(await engine.provision(endpoint, COPY_MS)).toMatchObject(OK);
      expect(readdirSync(dirname(dataDirectory)).filter((name) => name.startsWith("data."))).toEqual([]);
      expect([await engine.start(STEP_MS), await engine.follow(endpoint, STEP_MS)]).toEqual([OK, OK]);
      await runAsAgent(member, `SELECT id FROM ${CLIENT}.kept`);
    };
    await Promise.all([fill(first), fill(second)]);

    expect(await first.engine.provision(endpoint, COPY_MS)).toMatchObject(OK);
    expect(comparePersisted(first.member.dataDirectory)).toEqual({ contrary: {}, missing: [] });
  },
);
