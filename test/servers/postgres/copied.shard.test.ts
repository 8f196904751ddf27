/** Data directories that are rebuilt by `pg_basebackup` from a replica, and servers that are restarted. */
import { existsSync, readdirSync } from "node:fs";
import { dirname } from "node:path";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import type { CopyProgress } from "#shared/domain/copy-progress.ts";
import { emptyDirectory } from "../../support/harness/pristine.ts";
import { mustBeOk, Replicated, STEP_MS, type Node } from "./replicated.ts";
import { UNWATCHED_COPY } from "../../../agent/engine/engine.ts";
import { server } from "../../support/servers/servers.ts";
import { until } from "../../support/harness/until.ts";

const COPY_MS = 60_000;

describe("provisioning and restarts", () => {
  let cluster: Replicated;
  let primary: Node;
  let replica: Node;
  let third: Node;

  beforeAll(async () => {
    cluster = await Replicated.make(server, { count: 3 });
    [primary, replica, third] = [0, 1, 2].map((index) => cluster.node(index)) as [Node, Node, Node];
    cluster.configure(third, ["work_mem = '7MB'"]);
    await cluster.open();
    await cluster.sql(primary, "INSERT INTO kept SELECT generate_series(1, 1000)");
    await cluster.untilSame(primary, replica);
  });
  afterAll(() => cluster.remove());

  async function provisionThird(): Promise<{ detail: string; reports: CopyProgress[] }> {
    const reports: CopyProgress[] = [];
    const outcome = await third.engine.provision(replica.engine.endpoint, COPY_MS, {
      ...UNWATCHED_COPY,
      onProgress: (report) => reports.push(report),
    });
    expect(outcome).toMatchObject({ ok: true });
    expect((await third.engine.observe()).report).toEqual({ state: "stopped" });
    mustBeOk(await third.engine.start(STEP_MS));
    mustBeOk(await third.engine.follow(primary.engine.endpoint, STEP_MS));
    await cluster.untilSame(primary, third);
    return { detail: outcome.detail ?? "", reports };
  }

  // Spec: PROVISION-1, PROVISION-2
  test("a running replica's data directory is replaced by a clone of another member, and the host's configuration is kept", async () => {
    const { detail, reports } = await provisionThird();
    const { copiedBytes = 0, totalBytes } = reports.at(-1) ?? {};
    expect(copiedBytes).toBeGreaterThan(10_000_000);
    expect(totalBytes).toBeGreaterThanOrEqual(copiedBytes);
    const [, old = ""] = /the data directory before it is (\S+)/.exec(detail) ?? [];
    expect(old).toContain("data.replaced-");
    expect(existsSync(`${old}/PG_VERSION`)).toBe(true);
    expect(await cluster.sql(third, "SHOW work_mem")).toEqual([{ work_mem: "7MB" }]);
  });

  test("an empty data directory is filled by provisioning, which leaves no other directory beside it", async () => {
    const { dataDirectory } = third.member;
    const before = readdirSync(dirname(dataDirectory));
    mustBeOk(await cluster.fence(third));
    emptyDirectory(dataDirectory);
    expect(await third.engine.observe()).toMatchObject({ report: { state: "stopped" }, isEmpty: true });
    await provisionThird();
    expect(await cluster.count(third)).toBe(1_000);
    expect(readdirSync(dirname(dataDirectory))).toEqual(before);
  });

  // Spec: RESTART-1
  test("a restart applies pending settings, and the replica resumes streaming", async () => {
    cluster.configure(replica, ["max_worker_processes = 11"]);
    await cluster.sql(replica, "SELECT pg_reload_conf()");
    const pending = async () => {
      const { health } = await replica.engine.observe();
      return health.troubles.flatMap(({ code, detail }) => (code === "restart-pending" ? [detail] : []));
    };
    await until("what waits", async () => (await pending()).join() === "max_worker_processes");
    mustBeOk(await replica.engine.restart(COPY_MS));
    expect(await pending()).toEqual([]);
    await cluster.sql(primary, "INSERT INTO kept VALUES (0)");
    await cluster.untilSame(primary, replica);
    expect(await primary.engine.restart(COPY_MS)).toMatchObject({ ok: false, code: "writable" });
  });
});
