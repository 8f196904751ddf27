/** What a host's server has outside its data directory, and the host's own settings within it, outlive a rebuild. */
import { execFileSync } from "node:child_process";
import {
  appendFileSync,
  chownSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readlinkSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { dirname, join } from "node:path";
import { afterEach, describe, expect, test } from "vitest";
import { commonPoint, type Position } from "#shared/domain/position.ts";
import { type EngineOutcome, UNWATCHED_COPY } from "../../../agent/engine/engine.ts";
import { CLONE_COMMAND } from "../../../agent/engine/postgres/rebuild/clone-command.ts";
import type { RebuildOptions } from "../../../agent/engine/postgres/options.ts";
import { mustBeOk, Replicated, STEP_MS, type Node } from "./replicated.ts";
import { oldest } from "../../support/servers/servers.ts";
import { postgresEngine } from "../../../agent/engine/postgres/driver.ts";

const REBUILD_MS = 60_000;
const PLAIN = `pg_basebackup -h "$INTERREX_SOURCE_HOST" -p "$INTERREX_SOURCE_PORT" -U "$INTERREX_SOURCE_USER" -D "$INTERREX_TARGET_DIRECTORY" -X stream -c fast`;

const MAPPED = `-T "$INTERREX_TABLESPACE_MAPPING"`;

describe("a former primary with WAL and tablespaces outside its data directory", () => {
  let cluster: Replicated;
  afterEach(() => cluster.remove());

  const places = ({ member }: Node) => {
    const home = dirname(member.dataDirectory);
    return { home, disk: join(home, "disk"), wal: join(home, "disk", "wal"), space: join(home, "disk", "space") };
  };

  /** The log and one tablespace of each on what could be another disk; the first has settings in a directory of their own. */
  async function make(): Promise<[Node, Node]> {
    cluster = await Replicated.make(oldest, { count: 2, settings: () => ["include_dir = 'conf.d'"] });
    const [old, next] = [cluster.node(0), cluster.node(1)];
    for (const node of [old, next]) own(places(node).disk);
    for (const directory of [places(old).space, join(old.member.dataDirectory, "conf.d")]) own(directory);
    mustBeOk(await old.engine.start(STEP_MS));
    mustBeOk(await old.engine.promote(2, STEP_MS));
    await cluster.sql(old, `CREATE TABLESPACE space LOCATION '${places(old).space}'`);
    await cluster.sql(old, "CREATE TABLE kept (n int) TABLESPACE space");
    mustBeOk(await cluster.fence(old));
    copyTo(old, next);
    for (const node of [old, next]) {
      const { wal } = places(node);
      execFileSync("mv", [join(node.member.dataDirectory, "pg_wal"), wal]);
      symlinkSync(wal, join(node.member.dataDirectory, "pg_wal"));
      writeFileSync(
        join(node.member.dataDirectory, "conf.d", `${node.member.name}.conf`),
        `cluster_name = ${node.member.name}\n`,
      );
    }
    writeFileSync(join(old.member.dataDirectory, "conf.d", "memory.conf"), "work_mem = '7MB'\n");
    writeFileSync(join(next.member.dataDirectory, "conf.d", "zeal.conf"), "work_mem = '9MB'\n");
    return [old, next];
  }

  /** Makes a directory of the server's account. */
  function own(directory: string): void {
    mkdirSync(directory, { mode: 0o700, recursive: true });
    if (cluster.account) chownSync(directory, cluster.account.uid, cluster.account.gid);
  }

  function copyTo(from: Node, to: Node): void {
    const port = `port = ${to.member.port}\nunix_socket_directories = '${to.member.socketDirectory}'\n`;
    rmSync(to.member.dataDirectory, { recursive: true });
    execFileSync("cp", ["-a", from.member.dataDirectory, to.member.dataDirectory]);
    execFileSync("cp", ["-a", places(from).space, places(to).space]);
    cluster.configure(to, [port]);
    const spaces = join(to.member.dataDirectory, "pg_tblspc");
    const [number = ""] = readdirSync(spaces);
    rmSync(join(spaces, number));
    symlinkSync(places(to).space, join(spaces, number));
  }

  /** The first is open, the second follows, and then the first writes on alone. */
  async function diverge(old: Node, next: Node): Promise<void> {
    for (const { engine } of [old, next]) mustBeOk(await engine.start(STEP_MS));
    mustBeOk(await old.engine.promote(4, STEP_MS));
    await cluster.sql(old, "CHECKPOINT");
    await cluster.sql(old, "INSERT INTO kept VALUES (1)");
    mustBeOk(await next.engine.follow(old.engine.endpoint, STEP_MS));
    await cluster.untilSame(old, next);
    mustBeOk(await next.engine.freeze(STEP_MS));
    await cluster.sql(old, "INSERT INTO kept VALUES (100), (101)");
    mustBeOk(await next.engine.promote(6, STEP_MS));
    await cluster.sql(next, "INSERT INTO kept VALUES (2)");
  }

  async function rebuild(
    old: Node,
    next: Node,
    allowed: Omit<RebuildOptions, "keepDirectory">,
  ): Promise<EngineOutcome> {
    const ends = await Promise.all(
      [old, next].map(async ({ engine }) => (await engine.observe()).position as Position),
    );
    const fork = commonPoint(ends[0] as Position, ends[1] as Position);
    mustBeOk(await cluster.fence(old));
    const keepDirectory = join(cluster.directory, "kept");
    const control = cluster.controlOf(old);
    control.connection.discard();
    const engine = postgresEngine({
      ...control.options,
      rebuild: { ...allowed, keepDirectory } as RebuildOptions,
    });
    try {
      return await engine.rebuild(next.engine.endpoint, fork ?? { timeline: 0, lsn: "" }, REBUILD_MS);
    } finally {
      await engine.close();
    }
  }

  async function expectJoined(old: Node, next: Node): Promise<void> {
    mustBeOk(await old.engine.start(STEP_MS));
    mustBeOk(await old.engine.follow(next.engine.endpoint, STEP_MS));
    await cluster.untilSame(next, old);
    expect(await cluster.sql(old, "SELECT n FROM kept ORDER BY n")).toEqual([{ n: 1 }, { n: 2 }]);
    const [settings] = await cluster.sql(
      old,
      "SELECT current_setting('work_mem') m, current_setting('cluster_name') c",
    );
    expect(settings).toEqual({ m: "7MB", c: "db1" });
    const data = old.member.dataDirectory;
    expect(readdirSync(join(data, "conf.d")).toSorted()).toEqual(["db1.conf", "memory.conf"]);
    const [number = ""] = readdirSync(join(data, "pg_tblspc"));
    for (const link of [join(data, "pg_wal"), join(data, "pg_tblspc", number)])
      expect(dirname(readlinkSync(link))).toBe(places(old).disk);
  }

  test.each([
    ["rewound", { kind: "rewind" }],
    ["cloned", { kind: "clone", command: CLONE_COMMAND }],
    ["cloned by a command that ignores the separate WAL directory", { kind: "clone", command: `${PLAIN} ${MAPPED}` }],
  ] as const)(
    "is %s, and keeps its WAL and tablespaces on their own disk, as well as its own settings",
    async (_, allowed) => {
      const [old, next] = await make();
      await diverge(old, next);
      const before = readdirSync(places(old).disk).toSorted();
      expect(await rebuild(old, next, allowed)).toMatchObject({ ok: true });
      expect(readdirSync(places(old).disk).toSorted()).toEqual(expect.arrayContaining(before));
      await expectJoined(old, next);
    },
  );

  test("is rebuilt by a clone and can then be the source for provisioning an empty host, even after failed provisioning attempts", async () => {
    const [old, next] = await make();
    await diverge(old, next);
    mustBeOk(await rebuild(old, next, { kind: "clone", command: CLONE_COMMAND } as RebuildOptions));
    await expectJoined(old, next);
    mustBeOk(await cluster.fence(next));
    rmSync(next.member.dataDirectory, { recursive: true });
    own(next.member.dataDirectory);
    const provision = async (cloneCommand: string) => {
      const control = cluster.controlOf(next);
      control.connection.discard();
      const engine = postgresEngine({ ...control.options, cloneCommand });
      // The copy gets the source's port, which is taken on this host.
      const editCopy = (fresh: string) =>
        appendFileSync(
          join(fresh, "postgresql.conf"),
          `port = ${next.member.port}\nunix_socket_directories = '${next.member.socketDirectory}'\n`,
        );
      try {
        return await engine.provision(old.engine.endpoint, REBUILD_MS, { ...UNWATCHED_COPY, editCopy });
      } finally {
        await engine.close();
      }
    };

    // The source's tablespace is now in `space.TIMESTAMP`, and `space` still holds its data from before the clone.
    const { space } = places(old);
    const refused = await provision(CLONE_COMMAND);
    expect(refused.detail).toContain(`a tablespace needs ${space}: make that an empty directory`);
    expect(readdirSync(space)).toHaveLength(1);

    rmSync(space, { recursive: true });
    own(space);
    expect(await provision(`${CLONE_COMMAND} && exit 1`)).toMatchObject({ ok: false, code: "clone-failed" });
    expect(readdirSync(space)).toEqual([]);

    mustBeOk(await provision(CLONE_COMMAND));
    mustBeOk(await next.engine.start(STEP_MS));
    expect(await cluster.sql(next, "SELECT n FROM kept ORDER BY n")).toEqual([{ n: 1 }, { n: 2 }]);
    const location = "SELECT pg_tablespace_location(oid) AS path FROM pg_tablespace WHERE spcname = 'space'";
    expect(await cluster.sql(next, location)).toEqual([{ path: space }]);
  });

  test("is not rewound if the primary has a new tablespace with no location on this host", async () => {
    const [old, next] = await make();
    await diverge(old, next);
    const place = join(places(next).disk, "new");
    own(place);
    await cluster.sql(next, `CREATE TABLESPACE new LOCATION '${place}'`);
    const told = await rebuild(old, next, { kind: "rewind" });
    expect(told).toMatchObject({ ok: false, code: "rewind-not-possible" });
    expect(told.detail).toContain(`a new tablespace in ${place}`);
  });

  test("is left unchanged by a clone command that does not map those directories, and the error says how to map them", async () => {
    const [old, next] = await make();
    await diverge(old, next);
    const before = readdirSync(places(old).disk).toSorted();
    const told = await rebuild(old, next, { kind: "clone", command: PLAIN } as RebuildOptions);
    expect(told).toMatchObject({ ok: false, code: "clone-failed" });
    expect(told.detail).toContain("$INTERREX_BASEBACKUP_OPTIONS");
    expect(readdirSync(places(old).disk).toSorted()).toEqual(before);
    expect(existsSync(old.member.dataDirectory)).toBe(true);
  });
});
