/** The jobs of a parallel dump share a snapshot, which only one server has. */
import { join } from "node:path";
import { expect } from "vitest";
import { findPostgres } from "../../support/harness/binaries.ts";
import { runToEnd } from "../../support/harness/rex.ts";
import { withSession } from "../../support/harness/session.ts";
import { until } from "../../support/harness/until.ts";
import { test } from "../../support/servers/fixtures.ts";

// Spec: READ-1
test("pg_dump -j 3 works through the readers' port with read_only_sticky", async ({ ownStage }) => {
  const cluster = await ownStage.cluster({ connector: { read_only_sticky: "true" } });
  await cluster.untilOnline();
  const [port, seen] = [cluster.readOnlyPort, new Set<unknown>()];
  await until("a client without connections is led to each replica in turn", async () => {
    const { rows } = await withSession({ port, deadlineMs: 60_000 }, (client) =>
      client.query<{ port: string }>("show port"),
    );
    return seen.add(rows[0]?.port).size === 2;
  });
  const words = [
    "-h",
    "127.0.0.1",
    "-p",
    String(port),
    "-U",
    "postgres",
    "-j",
    "3",
    "-Fd",
    "-f",
    join(cluster.directory, "dump"),
    "postgres",
  ];
  expect(await runToEnd(join(findPostgres().binDirectory, "pg_dump"), words)).toMatchObject({ status: 0, stderr: "" });
});
