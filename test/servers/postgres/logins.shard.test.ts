/** Servers that do not let everybody in: the agent finds a way, or says what the server told it. */
import { appendFileSync } from "node:fs";
import { join } from "node:path";
import { userInfo } from "node:os";
import { afterAll, beforeAll, describe, expect, test, vi } from "vitest";
import type { Observation } from "../../../agent/engine/engine.ts";
import {
  accountName,
  connect,
  mustSucceed,
  reload,
  replicate,
  setLogins,
  STEP_MS,
  takeConnections,
  untilSeen,
  type Node,
} from "./members.ts";
import { newestOnly } from "../../support/servers/servers.ts";
import { createEngines, type TestEngines } from "../../support/harness/test-servers.ts";
import { POSTGRES } from "../../support/harness/database.ts";

/** Beside whatever else a test says: its own way in. */
const BACKDOOR = "host all postgres 127.0.0.1/32 trust";

const END_AGENT = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name ~ '^interrex'";

const seenEnd = ({ applied }: Observation) => applied ?? 0;

// Spec: LOGIN-1
describe.each(newestOnly)("PostgreSQL $major", (tested) => {
  let stage: TestEngines;
  let primary: Node;
  let replica: Node;

  beforeAll(async () => {
    stage = await createEngines(POSTGRES, {
      count: 2,
      binDirectory: tested.binDirectory,
      settings: ["max_connections = 100"],
    });
    [primary, replica] = stage.nodes as [Node, Node];
    await replicate(stage);
  });

  afterAll(() => stage.close());

  /** What an operator does who edits the rules, while the server ends the agent's sessions. */
  async function letIn({ member }: Node, rules: string[]): Promise<void> {
    setLogins(member, [...rules, BACKDOOR, "host replication all 127.0.0.1/32 trust"]);
    reload(member);
    const client = await connect(member, { host: member.host });
    await client.query("SELECT pg_reload_conf()");
    await client.query(END_AGENT);
    await client.end();
  }

  test("the agent connects as the server's OS account if peer authentication requires it", async () => {
    const map = `agent ${accountName(stage.account)} postgres\n`;
    appendFileSync(join(primary.member.dataDirectory, "pg_ident.conf"), map);
    await letIn(primary, ["local all all peer map=agent"]);
    const seen = await untilSeen(primary.engine, "it is seen", ({ report }) => report.state === "running");
    expect(seen.health.troubles).toEqual([]);
    expect(process.geteuid?.()).toBe(userInfo().uid);
  });

  test("peer authentication also works if Node refuses seteuid(), as Debian's Node does", async () => {
    const refused = vi.spyOn(process, "seteuid").mockImplementation(() => {
      throw new Error("seteuid() disabled: io_uring may be enabled");
    });
    await letIn(primary, ["local all all peer map=agent"]);
    const seen = await untilSeen(primary.engine, "it is seen", ({ report }) => report.state === "running");
    expect(seen.health.troubles).toEqual([]);
    expect(refused).toHaveBeenCalled();
    refused.mockRestore();
  });

  test("a refused login is reported with the server's message and the file to change", async () => {
    await letIn(primary, ["local all all reject"]);
    const seen = await untilSeen(primary.engine, "the refusal", ({ health }) => health.troubles.length > 0);
    expect(seen.report).toEqual({ state: "unresponsive" });
    const [trouble] = seen.health.troubles;
    expect(trouble?.code).toBe("login-refused");
    expect(trouble?.detail).toContain("pg_hba.conf rejects connection");
    expect(trouble?.detail).toContain(join(primary.member.dataDirectory, "pg_hba.conf"));
    await letIn(primary, ["local all all trust"]);
    await untilSeen(primary.engine, "it again", ({ report, health }) => {
      return report.state === "running" && health.troubles.length === 0;
    });
  });

  test("timeouts and defaults set for the agent's role do not affect its sessions", async () => {
    const settings = {
      statement_timeout: "1",
      lock_timeout: "1",
      idle_in_transaction_session_timeout: "1",
      default_transaction_read_only: "on",
      default_transaction_isolation: "serializable",
      search_path: "nowhere",
      role: "nobody",
    };
    const operator = await connect(primary.member);
    await operator.query("CREATE ROLE nobody");
    for (const [name, value] of Object.entries(settings)) {
      await operator.query(`ALTER ROLE postgres SET ${name} = '${value}'`);
    }
    await operator.query(END_AGENT);
    const seen = await untilSeen(primary.engine, "it", ({ report }) => report.state === "running");
    expect(seen.health.troubles).toEqual([]);
    // A checkpoint with something to write takes longer than a millisecond.
    await mustSucceed(primary.engine.prepareStop(STEP_MS));
    await mustSucceed(primary.engine.sync({ version: 1, k: 0, members: [] }, STEP_MS));
    await operator.query("ALTER ROLE postgres RESET ALL");
    await operator.end();
    const end = seenEnd(await primary.engine.observe());
    await untilSeen(replica.engine, "it has everything", ({ applied }) => (applied ?? 0) >= end);
  });

  test("a server without a free connection is still observed and promoted", async () => {
    const taken = await takeConnections(replica.member);
    const [first] = taken;
    await first?.query(END_AGENT);
    taken.push(...(await takeConnections(replica.member)));
    const seen = await untilSeen(replica.engine, "it", ({ report }) => report.state === "running");
    expect(seen.health.troubles).toEqual([{ code: "no-connection-free", detail: expect.stringContaining("100") }]);
    await mustSucceed(primary.engine.fence({ fastMs: 5_000, killMs: 10_000, deadlineMs: STEP_MS }));
    await mustSucceed(replica.engine.promote(3, STEP_MS));
    await mustSucceed(replica.engine.sync({ version: 2, k: 1, members: ["db1"] }, STEP_MS));
    await mustSucceed(replica.engine.sync({ version: 3, k: 0, members: [] }, STEP_MS));
    for (const client of taken) await client.end();
    await untilSeen(replica.engine, "a free connection", ({ health }) => health.troubles.length === 0);
  });
});
