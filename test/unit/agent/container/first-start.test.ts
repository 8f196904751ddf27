/** What a container decides from its volume, its command and the coordinator's view. */
import { existsSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { describe, expect, onTestFinished, test } from "vitest";
import type { HostView } from "#shared/protocol/hosts.ts";
import { parseCommandOptions, rootPassword } from "../../../../agent/tools/container/binlog.ts";
import { assertNewMember, chooseDataSource } from "../../../../agent/tools/container/join.ts";
import { postgresImage, parseCommandSettings } from "../../../../agent/tools/container/postgres.ts";
import { Volume } from "../../../../agent/tools/container/volume.ts";
import { operatorArguments } from "../../../../agent/engine/postgres/files/operator-arguments.ts";

function volumeWith(files: string[] | Record<string, string> = []): Volume {
  const path = mkdtempSync(join(tmpdir(), "interrex-volume-"));
  onTestFinished(() => rmSync(path, { recursive: true }));
  for (const [name, text] of Array.isArray(files) ? files.map((each) => [each, ""] as const) : Object.entries(files)) {
    mkdirSync(dirname(join(path, name)), { recursive: true });
    writeFileSync(join(path, name), text);
  }
  return new Volume(path);
}

/** db1 is the primary. */
function viewOf(host: string, reported: string[] = []): HostView {
  const members = ["db1", "db2"].map((member) => ({
    member,
    role: member === "db1" ? ("primary" as const) : ("replica" as const),
    server: reported.includes(member) ? { host: member, port: 5432 } : null,
    agent: null,
  }));
  return { host, isMember: true, peerKey: "key", wallMs: 0, durability: "async", primary: "db1", members };
}

const IMAGE = {
  marks: { data: "PG_VERSION", running: "postmaster.pid" },
  defaultDataDirectory: "/nonexistent",
  assertCompatible: () => {},
};

describe("a container that has not joined its dataservice yet", () => {
  test("initialises a database only as the first primary of a dataservice without data", () => {
    expect(chooseDataSource(volumeWith(["lost+found/1"]), IMAGE, viewOf("db1"))).toBe("initialise");
    expect(chooseDataSource(volumeWith(), IMAGE, viewOf("db2"))).toBe("copy");
    expect(() => chooseDataSource(volumeWith(), IMAGE, viewOf("db1", ["db2"]))).toThrow("db2 has a database");
  });

  test("does not mistake an unreadable data directory for an empty one", () => {
    const volume = volumeWith({ "server-data": "no directory" });
    expect(() => volume.begin()).toThrow("ENOTDIR");
    expect(readFileSync(volume.data, "utf8")).toBe("no directory");
  });

  test("may not join under the name of a member whose agent has reported before, even if that member is the primary", () => {
    expect(() => assertNewMember(viewOf("db1", ["db1"]), "line")).toThrow(
      /has lost its volume[^]*rex member replace db1/,
    );
    expect(() => assertNewMember(viewOf("db2", ["db1"]), "line")).not.toThrow();
  });

  test("discards the data of an unfinished first start, and no other data", () => {
    const volume = volumeWith();
    volume.begin();
    writeFileSync(join(volume.data, "PG_VERSION"), "");
    expect(chooseDataSource(volume, IMAGE, viewOf("db1"))).toBe("initialise");
    expect(chooseDataSource(volume, IMAGE, viewOf("db2"))).toBe("copy");
    volume.finish();
    expect(chooseDataSource(volume, IMAGE, viewOf("db1"))).toBe("own");
    expect(() => chooseDataSource(volume, IMAGE, viewOf("db2"))).toThrow("Give this container an empty volume");
    expect(() => volume.begin()).toThrow("holds data");
    expect(readdirSync(volume.data)).toEqual(["PG_VERSION"]);
  });

  test("refuses to create a database if one is mounted at the base image's default path", () => {
    const defaultDataDirectory = volumeWith(["PG_VERSION"]).path;
    expect(() => chooseDataSource(volumeWith(), { ...IMAGE, defaultDataDirectory }, viewOf("db1"))).toThrow(
      "mount its volume at",
    );
  });
});

describe("a data volume that the stock database image has created", () => {
  test.each([
    ["in the volume's root", ["PG_VERSION", "base/1", ".hidden"]],
    ["in a PGDATA subdirectory", ["pgdata/PG_VERSION", "pgdata/base/1", "pgdata/.hidden"]],
    ["in PostgreSQL 18's layout", ["18/docker/PG_VERSION", "18/docker/base/1", "18/docker/.hidden"]],
    ["half moved", ["server-data.moving/PG_VERSION", "base/1", ".hidden"]],
    ["beside an unfinished database", ["PG_VERSION", "base/1", ".hidden", "server-data.unfinished", "server-data/x"]],
  ])("is taken over by the Interrex container when the database files are %s", (_, files) => {
    const volume = volumeWith([...files, "agent-config/token", "lost+found/1"]);
    const source = chooseDataSource(volume, IMAGE, viewOf("db1"));
    if (typeof source === "string") throw new Error(source);
    volume.takeOver(source.former);
    expect(readdirSync(volume.data).toSorted()).toEqual([".hidden", "PG_VERSION", "base"]);
    expect(chooseDataSource(volume, IMAGE, viewOf("db1"))).toBe("own");
  });

  test.each([
    ["db1", ["PG_VERSION", "postmaster.pid"], "runs in another container"],
    ["db1", ["17/docker/PG_VERSION", "18/docker/PG_VERSION"], "Move all but one"],
    ["db2", ["PG_VERSION"], "Only the first primary"],
  ])("is refused on the member %s if it has the files %j", (host, files, why) => {
    expect(() => chooseDataSource(volumeWith(files), IMAGE, viewOf(host))).toThrow(why);
  });
});

describe("the container's command", () => {
  test("supplies PostgreSQL's start options, and the container removes stale lock files before it starts PostgreSQL", () => {
    const volume = volumeWith({
      "server-data/PG_VERSION": "17",
      "agent-config/token": "",
      "run/.s.PGSQL.5433.lock": "1\n",
    });
    const lockFile = join(volume.data, "postmaster.pid");
    writeFileSync(lockFile, ["1", volume.data, "0", "5433", join(volume.path, "run")].join("\n"));
    const image = postgresImage("/bin/postgres", volume, ["-c", "search_path=a, b", "--work-mem=8MB", "-p5433"]);
    image.beforeStart();
    const settings = operatorArguments({ dataDirectory: volume.data, configFile: null }).filter(
      (each) => each !== "-c",
    );
    expect(settings).toEqual(["wal_log_hints=on", "listen_addresses=*", "search_path=a, b", "work_mem=8MB"]);
    expect(image.keys).toEqual({ port: 5433 });
    expect([existsSync(lockFile), readdirSync(join(volume.path, "run"))]).toEqual([false, []]);
  });

  test.each([[["-p", "1"]], [["-c", "port=1"]], [["-cport=1"]], [["-p2", "--port=1"]]])(
    "sets the port with %j",
    (words) => {
      expect(parseCommandSettings(words).get("port")).toBe("1");
    },
  );

  test("is parsed into server options for MariaDB and MySQL, and --defaults-file and -p are refused", () => {
    expect(parseCommandOptions(["--a=b=c", "--skip-x", "--max-connections", "9"])).toEqual([
      ["a", "b=c"],
      ["skip-x", null],
      ["max-connections", "9"],
    ]);
    expect(() => parseCommandOptions(["--defaults-file=/x"])).toThrow("--defaults-file, which no option file can hold");
    expect(() => parseCommandOptions(["-psecret"])).toThrow("has -p, which");
  });
});

test("a container reads the database root password from the same variables as the stock MariaDB or MySQL image", () => {
  const file = join(volumeWith({ secret: "a b\n" }).path, "secret");
  expect(rootPassword("mariadb", { MARIADB_ROOT_PASSWORD_FILE: file, MYSQL_ROOT_PASSWORD: "x" })).toBe("a b");
  expect(rootPassword("mysql", { MARIADB_ROOT_PASSWORD_FILE: file, MYSQL_ROOT_PASSWORD: "x" })).toBe("x");
  expect(rootPassword("mysql", { MYSQL_ALLOW_EMPTY_PASSWORD: "yes" })).toBe("");
  for (const env of [{}, { MARIADB_RANDOM_ROOT_PASSWORD: "1", MARIADB_ROOT_PASSWORD: readFileSync(file, "utf8") }])
    expect(() => rootPassword("mariadb", env)).toThrow("does not know its password");
});
