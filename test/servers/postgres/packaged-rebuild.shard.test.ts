/** A former primary of Debian's packages is rebuilt with no more than the kind named in its agent's configuration. */
import { chownSync, existsSync, readdirSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterEach, describe, expect, test } from "vitest";
import { commonPoint, type Position } from "#shared/domain/position.ts";
import type { Engine } from "../../../agent/engine/engine.ts";
import { killRewindAtWork } from "./kill-rewind.ts";
import { hasPackages, PackagedServer, STEP_MS } from "./packaged.ts";
import { mustBeOk } from "./replicated.ts";
import { notYet, until } from "../../support/harness/until.ts";

const POLL_LIMITS = { deadlineMs: STEP_MS, everyMs: 10 };
const FENCE = { fastMs: 5_000, killMs: 10_000, deadlineMs: 20_000 };
const REBUILD_MS = 60_000;
const PASSWORD = "let:me in";

describe.skipIf(!hasPackages)("a former primary of Debian's packages (skipped without them, and without root)", () => {
  let servers: PackagedServer[] = [];
  afterEach(async () => {
    for (const server of servers.splice(0)) await server.remove();
  });

  function passwordsFor({ directory, dataDirectory }: PackagedServer): string {
    const path = join(directory, "passwords");
    writeFileSync(path, `*:*:*:replicator:${PASSWORD.replaceAll(":", "\\:")}\n`, { mode: 0o600 });
    chownSync(path, statSync(dataDirectory).uid, -1);
    return path;
  }

  async function untilCount(server: PackagedServer, count: number): Promise<void> {
    await until(`${count} rows`, POLL_LIMITS, () => {
      const found = server.tryToAsk("SELECT count(*) FROM kept");
      return found === String(count) || notYet(found);
    });
  }

  test.each([
    { kind: "rewind", how: "a rewind", isKilled: false },
    { kind: "clone", how: "a clone", isKilled: false },
    { kind: "rewind", how: "provision, after its pg_rewind was killed", isKilled: true },
  ] as const)("is rebuilt by $how", async ({ kind, isKilled }) => {
    const old = await PackagedServer.make(["work_mem = '7MB'", "wal_log_hints = on"]);
    servers.push(old);
    const engineOf = (server: PackagedServer): Engine =>
      server.engine({ replication_user: "replicator", password_file: passwordsFor(server), rebuild: kind });
    const engine = engineOf(old);
    mustBeOk(await engine.start(STEP_MS));
    mustBeOk(await engine.promote(2, STEP_MS));
    old.ask(`CREATE ROLE replicator SUPERUSER REPLICATION LOGIN PASSWORD '${PASSWORD}'`);
    old.ask("CREATE TABLE kept (n int)");
    mustBeOk(await engine.fence(FENCE));

    const next = await old.copy(["work_mem = '9MB'", "wal_log_hints = on", "wal_keep_size = '256MB'"]);
    servers.push(next);
    const other = engineOf(next);
    for (const each of [engine, other]) mustBeOk(await each.start(STEP_MS));
    mustBeOk(await engine.promote(4, STEP_MS));
    old.ask("CHECKPOINT");
    mustBeOk(await other.follow({ host: "127.0.0.1", port: old.port }, STEP_MS));
    old.ask("INSERT INTO kept VALUES (1)");
    await untilCount(next, 1);
    mustBeOk(await other.freeze(STEP_MS));
    old.ask("INSERT INTO kept VALUES (100)");
    mustBeOk(await other.promote(6, STEP_MS));
    next.ask("INSERT INTO kept VALUES (2), (3)");
    if (isKilled) next.ask("CREATE TABLE bulk AS SELECT g, repeat('x', 500) FROM generate_series(1, 100000) g");

    const ends = await Promise.all([engine, other].map(async (each) => (await each.observe()).position as Position));
    const fork = commonPoint(ends[0] as Position, ends[1] as Position) ?? { timeline: 0, lsn: "" };
    mustBeOk(await engine.fence(FENCE));
    const upstream = { host: "127.0.0.1", port: next.port };
    const rebuilt = engine.rebuild(upstream, fork, REBUILD_MS);
    if (isKilled) await killRewindAtWork(old.dataDirectory);
    expect(await rebuilt).toMatchObject(isKilled ? { code: "rewind-failed" } : { ok: true });
    if (isKilled) mustBeOk(await engine.provision(upstream, REBUILD_MS));
    expect(readdirSync(join(old.directory, "kept"))).toHaveLength(1);
    mustBeOk(await engine.start(STEP_MS));
    mustBeOk(await engine.follow(upstream, STEP_MS));
    await untilCount(old, 3);
    expect(old.ask("SHOW work_mem")).toBe("7MB");
    expect(existsSync(join(old.dataDirectory, "postgresql.conf"))).toBe(false);
  });
});
