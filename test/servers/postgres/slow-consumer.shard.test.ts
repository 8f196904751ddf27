/** A stream between members is given up soon when nobody answers; whoever else reads the log has the operator's own patience. */
import { execFileSync } from "node:child_process";
import { writeFileSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import { parseSettings, applyManagedSettings } from "../../../agent/engine/postgres/files/configuration.ts";
import { cloneVariables } from "../../../agent/engine/postgres/rebuild/clone-command.ts";
import { serverProcesses, signal, readProcessTitle } from "../../../agent/os/processes.ts";
import { mustBeOk, Replicated, STEP_MS } from "./replicated.ts";
import { server } from "../../support/servers/servers.ts";
import { until } from "../../support/harness/until.ts";

let cluster: Replicated;

beforeAll(async () => {
  cluster = await Replicated.make(server, { count: 2, settings: () => ["wal_sender_timeout = 0"] });
  await cluster.open();
});

afterAll(() => cluster.remove());

test("a replica with a hanging WAL receiver loses its stream, even with wal_sender_timeout = 0", async () => {
  const [primary, replica] = [cluster.node(0), cluster.node(1)];
  expect(await cluster.sql(primary, "SHOW wal_sender_timeout")).toEqual([{ wal_sender_timeout: "0" }]);
  const receiver = serverProcesses(replica.member.dataDirectory).find((pid) =>
    /walreceiver/.test(readProcessTitle(pid)),
  );
  if (receiver === undefined) throw new Error("the replica has no receiver");
  const streams = async () =>
    (await cluster.sql(primary, "SELECT FROM pg_stat_replication WHERE application_name = 'db2'")).length;
  expect(await streams()).toBe(1);
  signal(receiver, "SIGSTOP");
  try {
    await until("the end of the stream", async () => (await streams()) === 0);
  } finally {
    signal(receiver, "SIGCONT");
  }
  await cluster.untilSame(primary, replica);
});

test("a clone streams WAL with the operator's wal_sender_timeout, not the short one of the members", async () => {
  const { options } = cluster.controlOf(cluster.node(1));
  const upstream = cluster.node(0).engine.endpoint;
  const order = { upstream, options, target: cluster.directory, parts: [], locations: new Map<string, string>() };
  const { INTERREX_SOURCE: source = "" } = cloneVariables(order);
  // As pg_basebackup streams the log.
  const words = ["-XAt", "-c", "SHOW wal_sender_timeout", "-d", `${source} replication=true`];
  expect(execFileSync(join(cluster.binDirectory, "psql"), words, { encoding: "utf8" })).toBe("0\n");
});

test("the agent removes the server-wide wal_sender_timeout that an earlier Interrex version wrote, but keeps one that is set later", async () => {
  const { engine, member } = cluster.node(1);
  mustBeOk(await cluster.fence(cluster.node(1)));
  const file = join(member.dataDirectory, "postgresql.auto.conf");
  const former = parseSettings(readFileSync(file, "utf8")).filter(({ name }) => name !== "interrex.settings");
  const timeout = { name: "wal_sender_timeout", value: "5s" };
  writeFileSync(file, [...former, timeout].map(({ name, value }) => `${name} = '${value}'\n`).join(""));
  mustBeOk(await engine.start(STEP_MS));
  expect(await cluster.sql(cluster.node(1), "SHOW wal_sender_timeout")).toEqual([{ wal_sender_timeout: "0" }]);
  const now = parseSettings(readFileSync(file, "utf8"));
  expect(applyManagedSettings([...now, timeout], { kind: "unchanged" })).toContainEqual(timeout);
});
