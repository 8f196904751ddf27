/** PostgreSQL's repairs fail at each of their steps: the tool is killed, loses its source, or lacks WAL, room or a permission. */
import {
  chmodSync,
  chownSync,
  copyFileSync,
  existsSync,
  lstatSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  rmSync,
  statfsSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { dirname, join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { isArchiveBlocked, unblockArchive } from "../../../../agent/engine/postgres/archive/restore-command.ts";
import { findRunningPostmaster } from "../../../../agent/engine/postgres/host/postmaster.ts";
import { MIB } from "../../../../agent/os/disks.ts";
import { serverProcesses, signal, readParentPid, readProcessTitle } from "../../../../agent/os/processes.ts";
import { FIRST_PRIMARY } from "../../../support/harness/cluster.ts";
import { moveToDisk, run } from "../../../support/servers/disks.ts";
import { type Case, type Fault, Finding, type Setup } from "../case.ts";
import type { Testbed } from "../testbed.ts";

const REWIND: Setup = { server: { rebuild: "rewind" } };
const LOCAL_COMMITS = "set synchronous_commit = local";
/** A copy of this takes long enough to be interrupted. */
const BULK = [
  "create schema if not exists bulk",
  "create table bulk.rows as select repeat('x', 500) from generate_series(1, 50000)",
];
const NEXT_SEGMENT = ["select pg_logical_emit_message(true, 'filler', '')", "select pg_switch_wal()"];
const QUICKLY = { everyMs: 2 };

/** A former primary that has diverged, and its successor. */
interface Scene {
  testbed: Testbed;
  member: string;
  primary: string;
}

function dataOf(testbed: Testbed, member: string): string {
  return testbed.cluster.member(member).dataDirectory;
}

/** Commits a row that no replica receives. */
export async function writeUnsent(testbed: Testbed, primary: string): Promise<void> {
  const senders = await testbed.sql(primary, "select pid from pg_stat_replication where state = 'streaming'");
  for (const { pid } of senders) signal(Number(pid), "SIGSTOP");
  await testbed.sql(primary, LOCAL_COMMITS, "update items set name = name || ' unsent' where id = 1");
}

export function waitForSuccessor(testbed: Testbed, member: string): Promise<string> {
  return testbed.waitFor("a successor", async () => {
    const { primary, operation } = await testbed.cluster.status();
    return operation === null && primary !== member && primary;
  });
}

/** The primary's host crashes with a commit of its own, and returns after `meanwhile`. */
async function diverge(
  testbed: Testbed,
  meanwhile: (scene: Scene) => Promise<unknown> | void = () => {},
): Promise<Scene> {
  const { primary: member } = await testbed.roles();
  await writeUnsent(testbed, member);
  await testbed.cluster.host(member).crash();
  const scene = { testbed, member, primary: await waitForSuccessor(testbed, member) };
  await meanwhile(scene);
  await testbed.cluster.host(member).startAgent();
  await testbed.waitForStatus("its agent", ({ problems }) =>
    problems.some(
      ({ commands = [], remedy }) =>
        commands.includes(`datasource ${member} recover`) && !/Start its agent/.test(remedy),
    ),
  );
  return scene;
}

function addBulk({ testbed, primary }: Scene): Promise<unknown> {
  return testbed.sql(primary, LOCAL_COMMITS, "drop schema if exists bulk cascade", ...BULK);
}

/** Has the primary delete its older WAL, as it does when a member has been away for too long. */
async function removeOldWal({ testbed, primary }: Scene, segments: number): Promise<void> {
  const sql = (...statements: string[]) => testbed.sql(primary, LOCAL_COMMITS, ...statements);
  for (let count = 0; count < segments; count += 1) await sql(...NEXT_SEGMENT);
  const wal = join(dataOf(testbed, primary), "pg_wal");
  await testbed.waitFor(
    "the archiver",
    () => !readdirSync(join(wal, "archive_status")).some((name) => name.endsWith(".ready")),
  );
  const [row] = await sql("checkpoint", "select pg_walfile_name(redo_lsn) as file from pg_control_checkpoint()");
  await testbed.waitFor("the replicas", async () => {
    const behind = "select from pg_stat_replication where flush_lsn < (select redo_lsn from pg_control_checkpoint())";
    return (await sql(behind)).length === 0;
  });
  const isOld = (name: string): boolean => /^\w{24}$/.test(name) && name.slice(8) < String(row?.["file"]).slice(8);
  for (const name of readdirSync(wal).filter(isOld)) rmSync(join(wal, name));
}

function recover({ testbed, member }: Scene): Promise<unknown> {
  return testbed.rex(`datasource ${member} recover`);
}

/** The saved WAL of a member's rebuilds. */
function savedLogs({ testbed, member }: Scene): string[] {
  const keep = join(testbed.cluster.host(member).stateDirectory, "diverged");
  return existsSync(keep) ? readdirSync(keep).flatMap((name) => (/^\d{8}T/.test(name) ? join(keep, name) : [])) : [];
}

/** The unsent commit may be given up, but must be found afterwards. */
function faultOf(scene: Scene, fault: Fault = {}): Fault {
  const holdsCommit = (kept: string): boolean =>
    readdirSync(kept).some(
      (name) => name.startsWith("records-") && readFileSync(join(kept, name), "utf8").includes("COMMIT"),
    );
  const verify = async (): Promise<void> => {
    const isKeptWhole = readdirSync(dirname(dataOf(scene.testbed, scene.member))).some((name) =>
      name.includes(".replaced-"),
    );
    if (!savedLogs(scene).some(holdsCommit) && !isKeptWhole) throw new Finding("the unsent commit is not saved");
    await fault.verify?.();
  };
  return { mayLose: true, ...fault, verify };
}

/** A process that works in the member's data directory or in a copy of it, and has written a megabyte. */
function findTool({ testbed, member }: Scene, title: RegExp): number | undefined {
  const isTool = (pid: number): boolean => {
    try {
      if (!title.test(readProcessTitle(pid)) || !readlinkSync(`/proc/${pid}/cwd`).startsWith(dataOf(testbed, member)))
        return false;
      // pg_basebackup forks a process with the same title for the WAL, which may be the first to write that much.
      if (title.test(readProcessTitle(readParentPid(pid) ?? 1))) return false;
      return Number(/^wchar: (\d+)$/m.exec(readFileSync(`/proc/${pid}/io`, "utf8"))?.[1]) > 1_000_000;
    } catch {
      return false;
    }
  };
  return readdirSync("/proc").map(Number).filter(Number.isInteger).find(isTool);
}

/** The server's first start in its rebuilt data directory. */
function findTrial({ testbed, member }: Scene): number | undefined {
  const data = dataOf(testbed, member);
  return existsSync(join(data, "backup_label")) ? findRunningPostmaster(data)?.pid : undefined;
}

const STEPS = {
  rewind: { setup: REWIND, find: (scene: Scene) => findTool(scene, /^\S*pg_rewind(?!.*--dry-run)/s) },
  "start-after-rewind": { setup: REWIND, find: findTrial },
  clone: { setup: {}, find: (scene: Scene) => findTool(scene, /^\S*pg_basebackup/) },
  "start-after-clone": { setup: {}, find: findTrial },
};

type Accident = (scene: Scene, pid: number) => Promise<void> | void;

/** Types `recover`, halts the process of a step, and lets the accident happen to it. */
async function recoverWith(
  scene: Scene,
  find: (scene: Scene) => number | undefined,
  accident: Accident,
): Promise<void> {
  const recovered = recover(scene);
  const pid = await scene.testbed.waitFor("the step", () => find(scene), QUICKLY);
  signal(pid, "SIGSTOP");
  await accident(scene, pid);
  await recovered;
}

const killTool: Accident = (_, pid) => signal(pid, "SIGKILL");

const cutConnection: Accident = async ({ testbed, primary }, pid) => {
  const sessions = "from pg_stat_activity where application_name ~ '-(rewind|clone)$'";
  await testbed.sql(primary, `select pg_terminate_backend(pid) ${sessions}`);
  signal(pid, "SIGCONT");
};

/** The halted tool outlives the agent, like one that hangs. */
const killAgent: Accident = async ({ testbed, member }) => {
  testbed.cluster.host(member).killAgent();
  await testbed.waitFor("the agent's end", () => !testbed.cluster.host(member).isAgentRunning);
  await testbed.cluster.host(member).startAgent();
};

const crashHost: Accident = async ({ testbed, member }) => {
  await testbed.cluster.host(member).crash();
  await testbed.cluster.host(member).startAgent();
};

function interrupted(step: keyof typeof STEPS, name: string, accident: Accident, cause?: RegExp): Case {
  const { setup, find } = STEPS[step];
  return {
    name: `repair/${step}/${name}`,
    engines: ["postgres"],
    setup,
    async inject(testbed) {
      const scene = await diverge(testbed, addBulk);
      await recoverWith(scene, find, accident);
      return faultOf(scene, cause && { cause });
    },
  };
}

/** A case in which `recover` is typed once after `meanwhile`, and `check` says what the operator then finds. */
function hindered(
  name: string,
  {
    meanwhile,
    check,
    ...rest
  }: Pick<Case, "setup" | "needs"> & {
    meanwhile: (scene: Scene) => Promise<unknown> | void;
    check: (scene: Scene) => Promise<Fault> | Fault;
  },
): Case {
  return {
    name: `repair/${name}`,
    engines: ["postgres"],
    setup: {},
    ...rest,
    async inject(testbed) {
      const scene = await diverge(testbed, meanwhile);
      await recover(scene);
      return faultOf(scene, await check(scene));
    },
  };
}

async function mustBeIntact({ testbed, member }: Scene): Promise<void> {
  const { problems } = await testbed.cluster.status();
  if (problems.some((problem) => problem.member === member && problem.code === "needs-provision"))
    throw new Finding(`the data directory of ${member} was overwritten, although the failure could be known`);
}

/** Gives a file the owner of the directory that it is in. */
function handOver(path: string): void {
  const { uid, gid } = statSync(dirname(path));
  chownSync(path, uid, gid);
}

/** A file in the primary's data directory that its server cannot read. */
function unreadableFile(step: "rewind" | "clone"): Case {
  const pathOf = ({ testbed, primary }: Scene): string => join(dataOf(testbed, primary), "pg_hba.conf.saved");
  return hindered(`${step}/unreadable-file`, {
    setup: STEPS[step].setup,
    meanwhile: (scene) => writeFileSync(pathOf(scene), "# by root\n", { mode: 0 }),
    async check(scene) {
      await mustBeIntact(scene);
      const { stdout, stderr } = await scene.testbed.cluster.rex(["validate"]);
      if (!`${stdout}${stderr}`.includes(pathOf(scene)))
        throw new Finding(`validate does not name the file: ${stdout}`);
      return { cause: /pg_hba\.conf\.saved.*Permission denied/, removeCause: () => rmSync(pathOf(scene)) };
    },
  });
}

/** The first primary's disk has room for its server, but not for what the successor has added. */
function lackingRoom(step: "rewind" | "clone", cause: RegExp): Case {
  const fillerOf = ({ testbed, member }: Scene): string => join(dataOf(testbed, member), "../filler");
  const beforeStart: Setup["beforeStart"] = (members) => {
    const home = dirname(members.find(({ name }) => name === FIRST_PRIMARY)?.dataDirectory ?? "");
    moveToDisk(home, { mib: 600, image: `${home}.img` });
    return () => run("umount", "--lazy", home);
  };
  return hindered(`${step}/no-room`, {
    setup: { ...STEPS[step].setup, beforeStart },
    async meanwhile(scene) {
      await addBulk(scene);
      const { bavail, bsize } = statfsSync(dataOf(scene.testbed, scene.member));
      run("fallocate", "-l", String(bavail * bsize - 40 * MIB), fillerOf(scene));
    },
    async check(scene) {
      await mustBeIntact(scene);
      return { cause, removeCause: () => rmSync(fillerOf(scene)), forbidsClone: step === "rewind" };
    },
  });
}

const SAVING: Case[] = [
  hindered("saving/no-permission", {
    setup: REWIND,
    meanwhile: ({ testbed, member }) =>
      writeFileSync(join(testbed.cluster.host(member).stateDirectory, "diverged"), ""),
    check: ({ testbed, member }) => ({
      cause: /diverged/,
      removeCause: () => rmSync(join(testbed.cluster.host(member).stateDirectory, "diverged")),
    }),
  }),
  {
    name: "repair/saving/agent-killed",
    engines: ["postgres"],
    setup: REWIND,
    async inject(testbed) {
      const scene = await diverge(testbed);
      const find = () => (savedLogs(scene).length > 0 && testbed.cluster.host(scene.member).agentPid) || undefined;
      await recoverWith(scene, find, killAgent);
      return faultOf(scene, { forbidsClone: true });
    },
  },
];

const REWINDING: Case[] = [
  interrupted("rewind", "killed", killTool, /pg_rewind.*SIGKILL/),
  interrupted("rewind", "source-lost", cutConnection, /pg_rewind.*connection/),
  interrupted("rewind", "agent-killed", killAgent),
  interrupted("start-after-rewind", "host-crashes", crashHost),
  unreadableFile("rewind"),
  lackingRoom("rewind", /would fill the disk.*free \d+ MiB/),
  hindered("rewind/wal-gone", {
    setup: REWIND,
    needs: { archive: false },
    meanwhile: (scene) => removeOldWal(scene, 2),
    async check(scene) {
      await mustBeIntact(scene);
      return { cause: /WAL segment \w{24}.*rebuild = "clone"/ };
    },
  }),
  hindered("rewind/wal-only-in-archive", {
    setup: REWIND,
    needs: { archive: true },
    meanwhile: (scene) => removeOldWal(scene, 2),
    check: () => ({ forbidsClone: true }),
  }),
  {
    name: "repair/rewind/wal-before-fork-only-here",
    engines: ["postgres"],
    needs: { archive: false },
    setup: REWIND,
    // A checkpoint of a busy server begins segments before its record. pg_rewind removes those that the primary lacks.
    async inject(testbed) {
      const { primary: member } = await testbed.roles();
      await testbed.sql(member, ...BULK);
      const slow = testbed.sql(member, "select pg_backup_start('slow', false)").catch(() => {});
      await sleep(500);
      await testbed.sql(member, ...NEXT_SEGMENT, ...NEXT_SEGMENT);
      // This lets the checkpoint under way end at once, and adds no later one.
      await testbed.sql(member, "alter system set checkpoint_completion_target = 0", "select pg_reload_conf()");
      await slow;
      await testbed.write("update items set name = 'after the checkpoint' where id = 2");
      await sleep(500);
      const scene = await diverge(testbed, (each) => removeOldWal(each, 0));
      return faultOf(scene, { forbidsClone: true });
    },
  },
  hindered("rewind/read-only-files-and-links", {
    setup: REWIND,
    meanwhile({ testbed, member, primary }) {
      for (const name of [member, primary]) {
        const data = dataOf(testbed, name);
        for (const file of ["server.key", "../root.crt"]) {
          writeFileSync(join(data, file), name, { mode: 0o400 });
          handOver(join(data, file));
        }
        writeFileSync(join(data, "notes.txt"), "by root", { mode: 0o444 });
        mkdirSync(join(data, "../logs"));
        handOver(join(data, "../logs"));
        symlinkSync("../root.crt", join(data, "root.crt"));
        symlinkSync("../logs", join(data, "log"));
      }
    },
    check: ({ testbed, member }) => ({
      forbidsClone: true,
      verify() {
        const data = dataOf(testbed, member);
        const areOwn = ["server.key", "root.crt"].every((file) => readFileSync(join(data, file), "utf8") === member);
        const areLinks = ["root.crt", "log"].every((file) => lstatSync(join(data, file)).isSymbolicLink());
        if (!areOwn || !areLinks || (statSync(join(data, "server.key")).mode & 0o777) !== 0o400)
          throw new Finding(`${member} has lost its own key, certificate or links`);
      },
    }),
  }),
  hindered("rewind/read-only-directory", {
    setup: REWIND,
    meanwhile({ testbed, member }) {
      const directory = join(dataOf(testbed, member), "scripts");
      mkdirSync(directory);
      writeFileSync(join(directory, "vacuum.sh"), "");
      chmodSync(directory, 0o555);
    },
    async check(scene) {
      await mustBeIntact(scene);
      const directory = join(dataOf(scene.testbed, scene.member), "scripts");
      const removeCause = (): void => {
        handOver(directory);
        chmodSync(directory, 0o755);
      };
      return { cause: /cannot write \S+scripts/, removeCause, forbidsClone: true };
    },
  }),
  {
    name: "repair/start-after-rewind/wal-gone",
    engines: ["postgres"],
    needs: { archive: false },
    setup: REWIND,
    async inject(testbed) {
      const scene = await diverge(testbed, addBulk);
      await recoverWith(scene, STEPS.rewind.find, async (_, pid) => {
        await removeOldWal(scene, 1);
        signal(pid, "SIGCONT");
      });
      return faultOf(scene, { cause: /WAL|checkpoint record/, mayBeHarmless: true });
    },
  },
];

const CLONING: Case[] = [
  interrupted("clone", "killed", killTool, /clone_command.*(?:Killed|SIGKILL)/),
  interrupted("clone", "source-lost", cutConnection, /pg_basebackup.*connection/),
  interrupted("clone", "agent-killed", killAgent),
  interrupted("start-after-clone", "host-crashes", crashHost),
  unreadableFile("clone"),
  lackingRoom("clone", /would fill the disk/),
];

const ARCHIVE: Case[] = [
  {
    name: "repair/archive/timeline-of-promoted-replica",
    engines: ["postgres"],
    needs: { archive: true },
    setup: {},
    async inject(testbed) {
      const { primary, replica: member } = await testbed.roles();
      // A primary that was taken over while it ran has never had its archive shut, so its copies have it open.
      unblockArchive(dataOf(testbed, primary));
      const histories = (): number =>
        readdirSync(testbed.archiveDirectory).filter((name) => name.endsWith(".history")).length;
      const before = histories();
      await testbed.sql(member, "select pg_promote(false)");
      await testbed.waitFor("its timeline in the archive", () => histories() > before);
      await testbed.waitForStatus("the divergence", ({ problems }) => problems.some(({ code }) => code === "diverged"));
      const scene = { testbed, member, primary };
      // A busy machine is as slow to start the server.
      await recoverWith(scene, findTrial, async (_, pid) => {
        await sleep(4_000);
        signal(pid, "SIGCONT");
      });
      const { problems } = await testbed.cluster.status();
      const failure = problems.find(({ code }) => code === "recovery-failed");
      if (failure) throw new Finding(failure.detail);
      return { mayLose: true };
    },
  },
  {
    name: "repair/archive/late-segment-of-old-primary",
    engines: ["postgres"],
    needs: { members: 3, durability: "sync", archive: true },
    setup: REWIND,
    async inject(testbed) {
      const { primary: member, replicas } = await testbed.roles();
      const [row] = await testbed.sql(member, "select pg_walfile_name(pg_current_wal_lsn()) as file");
      const file = String(row?.["file"]);
      await writeUnsent(testbed, member);
      await testbed.cluster.host(member).freeze();
      // The upload arrives when the replicas' positions have been taken.
      await testbed.waitFor(
        "the freeze",
        () => replicas.every((name) => isArchiveBlocked(dataOf(testbed, name))),
        QUICKLY,
      );
      copyFileSync(join(dataOf(testbed, member), "pg_wal", file), join(testbed.archiveDirectory, file));
      handOver(join(testbed.archiveDirectory, file));
      const primary = await waitForSuccessor(testbed, member);
      await testbed.cluster.host(member).crash();
      const written = testbed.writer.acks.length;
      const hasWritten = (): boolean => testbed.writer.acks.length > written + 1;
      await testbed.waitFor("a synchronous commit on the successor", hasWritten, { timeoutMs: 30_000 });
      await testbed.cluster.host(member).startAgent();
      return faultOf({ testbed, member, primary }, { forbidsClone: true });
    },
  },
];

/** No server can begin a new segment, as on full disks. The primary dies in the middle of a record. */
const TORN_RECORD: Case = {
  name: "repair/follow/torn-last-record",
  engines: ["postgres"],
  needs: { members: 3 },
  setup: REWIND,
  async inject(testbed) {
    const { primary } = await testbed.roles();
    const setMode = (mode: number): void => {
      for (const name of testbed.members) chmodSync(join(dataOf(testbed, name), "pg_wal"), mode);
    };
    setMode(0o500);
    const record = "select pg_logical_emit_message(true, 'large', repeat('x', 40000000))";
    await testbed.sql(primary, record).catch(() => {});
    await testbed.waitFor("the primary's end", () => serverProcesses(dataOf(testbed, primary)).length === 0);
    await sleep(10_000);
    setMode(0o700);
    const verify = (): void => {
      const rebuilt = testbed.members.filter((member) => savedLogs({ testbed, member, primary }).length > 0);
      if (rebuilt.length > 0) throw new Finding(`${rebuilt.join(" and ")} was rebuilt without need`);
    };
    return { forbidsClone: true, verify };
  },
};

export const CASES: Case[] = [...SAVING, ...REWINDING, ...CLONING, ...ARCHIVE, TORN_RECORD];
