/** Faults of a WAL archive in two repositories of pgBackRest, and what a plain restore from it holds afterwards. */
import {
  appendFileSync,
  chmodSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from "node:fs";
import { dirname, join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import { makeJob } from "../../../agent/os/job.ts";
import { type ArchiveReach, computeArchiveReach } from "../../../agent/backup/postgres/reach.ts";
import { readInfo, usableBackups } from "../../../agent/backup/postgres/repository.ts";
import { historyFile } from "../../../agent/engine/postgres/wal/history.ts";
import { isOnPath, NotInstalled } from "../../support/harness/binaries.ts";
import { POSTGRES } from "../../support/harness/database.ts";
import { fixedPorts } from "../../support/harness/ports.ts";
import { demoAccount, type RealMember } from "../../support/harness/postgres.ts";
import { startReadOnly } from "../../support/harness/server.ts";
import { Stage } from "../../support/harness/stage.ts";
import { oldest } from "../../support/servers/servers.ts";
import { type } from "./page.ts";
import { Story, untilSo } from "./story.ts";

if (!isOnPath("pgbackrest")) throw new NotInstalled("pgbackrest is not installed: `sudo apt-get install pgbackrest`");

const story = new Story();
const inStorage = (...path: string[]) => join(story.storage, ...path);
const inArchive = (repo: number, ...path: string[]) =>
  inStorage(`repo${repo}`, "archive", "alpha", `${oldest.major}-1`, ...path);
const configOf = ({ dataDirectory }: RealMember) => join(dirname(dataDirectory), "pgbackrest.conf");
const on = (name: string, text: string) => story.sql(text, story.member(name).port);
const isOnDisk = (name: string, file: string) => existsSync(join(story.member(name).dataDirectory, "pg_wal", file));
const otherThan = (name: string) => (name === "db1" ? "db2" : "db1");
const timelineOf = (file: string) => Number.parseInt(file.slice(0, 8), 16);

function configure(
  file: string,
  { dataDirectory, socketDirectory, port }: Omit<RealMember, "name" | "host" | "logFile">,
) {
  const lines = [
    "[global]",
    ...[1, 2].map((repo) => `repo${repo}-path=${inStorage(`repo${repo}`)}\nrepo${repo}-bundle=y`),
    `lock-path=${dirname(file)}/lock\nspool-path=${dirname(file)}/spool\nlog-level-file=off\ncompress-type=lz4`,
    `[alpha]\npg1-path=${dataDirectory}\npg1-socket-path=${socketDirectory}\npg1-port=${port}\npg1-user=postgres`,
  ];
  writeFileSync(file, `${lines.join("\n")}\n`);
}

function storedAs(repo: number, file: string): string | undefined {
  const directory = inArchive(repo, file.slice(0, 16));
  const name =
    existsSync(directory) &&
    readdirSync(directory).find((each) => /^\w{24}-\w+\.lz4$/.test(each) && each.startsWith(file));
  return name ? join(directory, name) : undefined;
}

const untilArchived = (file: string) =>
  untilSo(`${file} in the archive`, () => [1, 2].every((repo) => storedAs(repo, file)));

/** Waits until a problem has these words, or none has. */
async function untilSaid(words: string, isSaid = true): Promise<void> {
  await untilSo(`${isSaid ? "a" : "no"} problem "${words}"`, async () => {
    const { problems } = await story.cluster.status();
    return problems.some(({ detail }) => detail.includes(words)) === isSaid;
  });
}

async function reaches(): Promise<ArchiveReach> {
  const job = makeJob(await demoAccount(), AbortSignal.timeout(180_000));
  const repository = { stanza: "alpha", configFile: configOf(story.member("db1")) };
  const info = await readInfo(job, repository);
  return computeArchiveReach(job, repository, { info, backups: usableBackups(info, null) });
}

async function endSegment(): Promise<string> {
  await story.write();
  const [row] = await story.sql("SELECT pg_walfile_name(pg_switch_wal()) AS file");
  return String(row?.["file"]);
}

async function keepLog(name: string, size: string): Promise<void> {
  await on(name, `ALTER SYSTEM SET wal_keep_size = '${size}'`);
  await on(name, "SELECT pg_reload_conf()");
}

async function untilGone(file: string, from: string): Promise<void> {
  await untilSo(`that ${from} has removed ${file}`, async () => {
    await story.sql("CHECKPOINT");
    await on(from, "CHECKPOINT");
    return !isOnDisk(from, file);
  });
}

/** Restores the latest moment with pgBackRest alone, and returns the rows. `then` is more SQL for the copy. */
async function restore(options: string, then = "SELECT"): Promise<number[]> {
  const [port = 0] = await fixedPorts(1);
  const home = inStorage(`spare-${port}`);
  mkdirSync(home);
  chmodSync(home, 0o777);
  configure(join(home, "pgbackrest.conf"), { dataDirectory: join(home, "data"), socketDirectory: home, port });
  const script = `pgbackrest --stanza=alpha ${options} restore
    echo "archive_command = 'pgbackrest --stanza=alpha archive-push %p'" >>"$PGDATA/postgresql.auto.conf"
    pg_ctl -l "$PGHOST/log" -t 180 -o "-p $PGPORT -k $PGHOST" start
    trap 'pg_ctl -t 180 stop' EXIT
    while [ "$(psql -Atc 'SELECT pg_is_in_recovery()')" = t ]; do sleep 0.1; done
    psql -Atc 'SELECT n FROM orders ORDER BY n' >"$PGHOST/rows"
    psql -c "${then}"`;
  await type([script], {
    PATH: `${oldest.binDirectory}:${process.env["PATH"]}`,
    PGBACKREST_CONFIG: join(home, "pgbackrest.conf"),
    PGDATA: join(home, "data"),
    PGHOST: home,
    PGPORT: String(port),
    PGUSER: "postgres",
  });
  const rows = readFileSync(join(home, "rows"), "utf8").trim().split("\n").map(Number);
  rmSync(home, { recursive: true });
  return rows;
}

beforeAll(async () => {
  story.stage = await Stage.open(() => {}, {
    ...POSTGRES,
    prepare: () => oldest,
    settings: (member) => ({ backup_config_file: configOf(member) }),
  });
  mkdirSync(story.storage);
  chmodSync(story.storage, 0o777);
  story.cluster = await story.stage.cluster({
    count: 2,
    server: { backup_tool: "pgbackrest", backup_stanza: "alpha", member_slots: "off" },
    startServers: async (members, pristine) => {
      for (const member of members) {
        configure(configOf(member), member);
        const program = `pgbackrest --config=${configOf(member)} --stanza=alpha`;
        const lines = [
          "archive_mode = on",
          `archive_command = 'test ! -e ${inStorage("down")} -a ! -e ${inStorage("down-%f")} && ${program} archive-push %p'`,
          `restore_command = 'test ! -e ${inStorage("busy")} -o %p != pg_wal/RECOVERYHISTORY && ${program} archive-get %f %p'`,
        ];
        appendFileSync(join(member.dataDirectory, "postgresql.conf"), `${lines.join("\n")}\n`);
      }
      await type([`pgbackrest --config=${configOf(members[0]!)} --stanza=alpha --no-online stanza-create`], {});
      await startReadOnly(members, pristine);
    },
  });
  await story.untilWhole();
  await story.sql("CREATE TABLE orders (n int PRIMARY KEY)");
  await story.rex("backup");
});

afterAll(async () => {
  const left = await story.stage.end();
  if (left.length > 0) throw new Error(`left behind: ${left.join(", ")}`);
});

// Spec: SLOT-2
test("a former primary archives its remaining WAL segments, but none that it wrote after the timeline fork", async () => {
  const former = await story.untilWhole();
  const successor = otherThan(former);
  await untilArchived(await endSegment());
  writeFileSync(inStorage("down"), "");
  await keepLog(successor, "0");
  const files: string[] = [];
  for (let segment = 0; segment < 8; segment += 1) files.push(await endSegment());
  await untilGone(files.at(-1) ?? "", successor);

  await untilSo(
    "the replica has all rows",
    async () => (await story.rows(story.member(successor).port)).length === story.acknowledged.length,
  );
  const [sender] = await story.sql(`SELECT pid FROM pg_stat_replication WHERE application_name = '${successor}'`);
  process.kill(Number(sender?.["pid"]), "SIGSTOP");
  await story.sql("INSERT INTO orders VALUES (-1)");
  const [lost] = await story.sql("SELECT pg_walfile_name(pg_switch_wal()) AS file");
  const { epoch } = await story.cluster.status();
  await story.cluster.host(former).crash();
  await story.cluster.untilPrimary({ afterEpoch: epoch });
  rmSync(inStorage("down"));
  await untilArchived(await endSegment());

  await untilSaid(`lacks ${files[0]} to ${files.at(-1)}`);

  // Half of it while it is shunned, and the rest although a rebuild has come first.
  const refused = inStorage(`down-${files[4]}`);
  writeFileSync(refused, "");
  await story.cluster.host(former).start();
  await untilArchived(files[3] ?? "");
  await story.rex("recover");
  await story.untilWhole();
  expect(storedAs(1, files[4] ?? "")).toBeUndefined();
  rmSync(refused);
  await untilArchived(files.at(-1) ?? "");
  await untilSaid(" lacks 0", false);
  expect(storedAs(1, String(lost?.["file"]))).toBeUndefined();
  expect(await restore("--archive-mode=off")).toEqual(story.acknowledged);
});

// Spec: SLOT-2
test("a WAL segment is archived again if pgBackRest dropped it, or if one repository lost it", async () => {
  const primary = await story.untilWhole();
  const config = configOf(story.member(primary));
  const sound = readFileSync(config, "utf8");
  for (const name of ["db1", "db2"]) await keepLog(name, "1GB");
  const first = await endSegment();
  await untilArchived(first);
  writeFileSync(inStorage("down"), "");
  const dropped = [await endSegment(), await endSegment()];
  writeFileSync(config, sound.replace("[global]", "[global]\narchive-push-queue-max=16MiB"));
  rmSync(inStorage("down"));
  const last = await endSegment();
  for (const file of [...dropped, last]) await untilArchived(file);
  expect(readFileSync(story.member(primary).logFile, "utf8")).toContain(`dropped WAL file '${dropped[0]}'`);
  writeFileSync(config, sound);

  for (const name of ["db1", "db2"]) await keepLog(name, "0");
  for (const name of ["db1", "db2"]) await untilGone(last, name);
  rmSync(storedAs(2, first) ?? "");
  await untilArchived(first);
});

// Spec: SLOT-2
test("a WAL segment is archived again if its copy in the archive is an empty file", async () => {
  await story.untilWhole();
  for (const name of ["db1", "db2"]) await keepLog(name, "1GB");
  const [file, last] = [await endSegment(), await endSegment()];
  await untilArchived(last);
  for (const repo of [1, 2]) writeFileSync(storedAs(repo, file) ?? "", "");
  const sizeIn = (repo: number) => statSync(storedAs(repo, file) ?? "", { throwIfNoEntry: false })?.size ?? 0;
  await untilSo(`${file} is whole`, () => sizeIn(1) > 0 && sizeIn(2) > 0);
  expect(await restore("--archive-mode=off")).toEqual(story.acknowledged);
  for (const name of ["db1", "db2"]) await keepLog(name, "0");
});

// Spec: SLOT-2
test.for(["recover", "provision"])(
  "before `%s` replaces a former primary's data, it archives the WAL segments that exist nowhere else",
  async (how) => {
    const former = await story.untilWhole();
    const successor = otherThan(former);
    await keepLog(former, "1GB");
    await keepLog(successor, "0");
    const [file, last] = [await endSegment(), await endSegment()];
    await untilArchived(last);
    await untilGone(last, successor);
    const [sender] = await story.sql(`SELECT pid FROM pg_stat_replication WHERE application_name = '${successor}'`);
    await untilSo(
      "the replica has all rows",
      async () => (await story.rows(story.member(successor).port)).length === story.acknowledged.length,
    );
    process.kill(Number(sender?.["pid"]), "SIGSTOP");
    await story.sql("INSERT INTO orders VALUES (-2)");
    const { epoch } = await story.cluster.status();
    await story.cluster.host(former).crash();
    await story.cluster.untilPrimary({ afterEpoch: epoch });
    for (const repo of [1, 2]) rmSync(storedAs(repo, file) ?? "");
    await story.cluster.host(former).start();
    await untilSaid(`lacks ${file}`);
    await story.rex(`datasource ${former} ${how}`);
    await story.untilWhole();
    expect([1, 2].filter((repo) => storedAs(repo, file))).toEqual([1, 2]);
    await untilArchived(await endSegment());
    expect(await restore("--archive-mode=off")).toEqual(story.acknowledged);
    for (const name of ["db1", "db2"]) await keepLog(name, "0");
  },
);

test("a gap in the archive ends the recoverable period at the last commit before the gap, and a new backup starts another period", async () => {
  const clock = async () =>
    Number((await story.sql("SELECT extract(epoch FROM clock_timestamp()) * 1000 AS ms"))[0]?.["ms"]);
  const beforeMs = Math.floor(await clock());
  const kept = await endSegment();
  const afterMs = await clock();
  const [hole, last] = [await endSegment(), await endSegment()];
  await untilArchived(last);
  for (const name of ["db1", "db2"]) await untilGone(last, name);
  // Both at once, or one would be filled from the other.
  for (const path of [storedAs(1, hole), storedAs(2, hole)]) rmSync(path ?? "");
  await untilSaid(`lacks ${hole}`);
  const { reaches: found, windows } = await reaches();
  expect(found.at(-1)).toMatchObject({ lastSegment: kept, missing: hole });
  expect(windows).toHaveLength(1);
  expect(windows[0]?.toWallMs).toBeGreaterThanOrEqual(beforeMs);
  expect(windows[0]?.toWallMs).toBeLessThanOrEqual(afterMs);
  await story.rex("backup");
  await untilSaid(" lacks 0", false);
  const after = await reaches();
  expect(after.windows.length).toBeGreaterThan(1);
  expect((await story.cluster.status()).backups?.archive?.windows[0]).toEqual(windows[0]);
});

// Spec: OPEN-9
test("a failover skips a timeline number that a test restore has written to the archive", async () => {
  const former = await story.untilWhole();
  const last = await endSegment();
  await untilArchived(last);
  await story.write();
  await restore("", "INSERT INTO orders VALUES (-2)");
  const foreign = timelineOf(last) + 1;
  const history = readFileSync(inArchive(1, historyFile(foreign)), "utf8");
  await untilSaid(`holds timeline ${foreign}`);

  const { epoch } = await story.cluster.status();
  // A standby asks its archive for timelines only between the end of its stream and its promotion, if there is such a time.
  writeFileSync(inStorage("busy"), "");
  await story.cluster.host(former).freeze();
  await story.cluster.untilPrimary({ afterEpoch: epoch });
  rmSync(inStorage("busy"));
  await story.cluster.host(former).crash();
  const file = await endSegment();
  expect(timelineOf(file)).toBe(foreign + 1);
  await untilArchived(file);
  expect(readFileSync(inArchive(1, historyFile(foreign)), "utf8")).toBe(history);
  expect(await reaches()).toMatchObject({ timeline: foreign + 1, doubt: null });
  expect(await restore("--archive-mode=off")).toEqual(story.acknowledged);
});
