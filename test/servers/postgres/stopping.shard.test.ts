/** A primary whose server somebody stops takes long for its last checkpoint, and refuses new sessions meanwhile. */
import { afterAll, beforeAll, expect, test } from "vitest";
import { findRunningPostmaster } from "../../../agent/engine/postgres/host/postmaster.ts";
import { Replicated } from "./replicated.ts";
import { server } from "../../support/servers/servers.ts";
import { until } from "../../support/harness/until.ts";

let cluster: Replicated;

beforeAll(async () => {
  cluster = await Replicated.make(server, { count: 1 });
  await cluster.open();
});

afterAll(() => cluster.remove());

// Spec: DOOR-1
test("a server in a slow shutdown is reported as stopping", async () => {
  const node = cluster.node(0);
  const [row] = await cluster.sql(node, "SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'");
  const checkpointer = Number(row?.["pid"]);
  const { pid = 0 } = findRunningPostmaster(node.member.dataDirectory) ?? {};
  process.kill(checkpointer, "SIGSTOP");
  try {
    process.kill(pid, "SIGINT");
    await until("the server is being stopped", async () => {
      const { health } = await node.engine.observe();
      return health.troubles.some(({ code }) => code === "server-stopping");
    });
  } finally {
    process.kill(checkpointer, "SIGCONT");
  }
  await until("it has stopped", async () => (await node.engine.observe()).report.state === "stopped");
  expect((await node.engine.observe()).health.troubles).toEqual([]);
});
