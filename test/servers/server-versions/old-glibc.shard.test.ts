/** The package's agent and PostgreSQL run on glibc 2.28, that of Red Hat 8, as conda-forge has it. */
import { execFileSync } from "node:child_process";
import { cpSync, existsSync, mkdirSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { basename, join } from "node:path";
import { describe, expect, onTestFinished } from "vitest";
import { isOnPath } from "../../support/harness/binaries.ts";
import { FIRST_PRIMARY, ROUTER } from "../../support/harness/cluster.ts";
import { runToEnd } from "../../support/harness/rex.ts";
import { runScenario } from "../../support/harness/scenarios/scenario.ts";
import { openSession } from "../../support/harness/session.ts";
import { ROOT } from "../../support/runner/suites.ts";
import { until } from "../../support/harness/until.ts";
import { test } from "../../support/servers/fixtures.ts";

const GLIBC = "/opt/interrex-glibc-2.28/x86_64-conda-linux-gnu/sysroot/lib64";
const POSTGRES = "/opt/interrex-postgresql-18";
const CAN_RUN = existsSync(GLIBC) && existsSync(POSTGRES) && isOnPath("patchelf");
const RUN = { timeoutMs: 240_000 };

/**
 * This machine's shell and tools need its own glibc, so only these programs get the other loader. PostgreSQL's directory
 * has a C++ runtime for that glibc.
 */
function relink(program: string): void {
  const options = ["--set-interpreter", join(GLIBC, "ld-linux-x86-64.so.2"), "--force-rpath", "--set-rpath"];
  execFileSync("patchelf", [...options, `${GLIBC}:${POSTGRES}/lib`, program], { timeout: RUN.timeoutMs });
}

/** Builds as on a machine without rpmbuild, and returns the unpacked archive's directory. */
async function installPackage(directory: string): Promise<string> {
  const [tools, prefix] = [join(directory, "tools"), join(directory, "usr")];
  for (const path of [tools, prefix]) mkdirSync(path);
  symlinkSync("/bin/false", join(tools, "rpmbuild"));
  const npm = [
    "--prefix",
    ROOT,
    "run",
    "-s",
    "package",
    "--",
    "--only",
    "interrex",
    "--fast",
    "--json",
    "--out",
    directory,
  ];
  const options = { ...RUN, environment: { PATH: `${tools}:${process.env["PATH"]}` } };
  const refused = await runToEnd("npm", [...npm, "--format", "deb,rpm"], options);
  expect(refused).toMatchObject({ status: 1, stderr: expect.stringContaining("rpm needs rpmbuild") as string });
  const built = await runToEnd("npm", npm, options);
  expect(built).toMatchObject({
    status: 0,
    stderr: expect.stringContaining("Left out: rpm, which needs rpmbuild") as string,
  });
  const made = JSON.parse(built.stdout) as { format: string; path: string }[];
  expect(made.map(({ format }) => format)).toEqual(["deb", "tar.gz"]);
  execFileSync("tar", ["-xpzf", made[1]?.path ?? "", "--strip-components=1", "-C", prefix], { timeout: RUN.timeoutMs });
  relink(join(prefix, "lib/interrex/bin/node"));
  return prefix;
}

/** Returns the directory of its programs. */
function installPostgres(prefix: string): string {
  const bin = join(prefix, "bin");
  mkdirSync(bin, { recursive: true });
  for (const name of ["lib", "share"]) symlinkSync(join(POSTGRES, name), join(prefix, name));
  for (const name of readdirSync(join(POSTGRES, "bin")).filter((each) =>
    /^(?:postgres|initdb|psql|pg_\w+)$/.test(each),
  )) {
    cpSync(join(POSTGRES, "bin", name), join(bin, name));
    relink(join(bin, name));
  }
  return bin;
}

function librariesOf(pid: number | null | undefined): string[] {
  return [...new Set(readFileSync(`/proc/${pid}/maps`, "utf8").match(/\/\S*\.(?:so[.\d]*|node)$/gm))];
}

describe.skipIf(!CAN_RUN)("on glibc 2.28", () => {
  test("a failover, a recovery, a switch and a change of settings succeed", { timeout: 480_000 }, async ({ stage }) => {
    const rex = join(await installPackage(stage.tempdir), "bin/rex");
    const binDirectory = installPostgres(join(stage.tempdir, "postgres"));
    // The harness starts agents with its own Node.
    const agentRex = join(stage.tempdir, "rex.mjs");
    writeFileSync(
      agentRex,
      `process.execve(${JSON.stringify(rex)}, ["rex", ...process.argv.slice(2)], process.env);\n`,
    );
    const cluster = await stage.cluster({
      agentRex,
      binDirectoryOf: () => binDirectory,
      create: { durability: "sync" },
    });
    const type = async (line: string): Promise<void> => {
      const ended = await runToEnd(rex, line.split(" "), { ...RUN, environment: cluster.rexEnvironment() });
      if (ended.status !== 0) throw new Error(`rex ${line}: ${ended.stdout}${ended.stderr}`);
    };

    const { figures } = await runScenario("kill-primary", cluster);
    expect(figures).toMatchObject({ lost: 0, dualWriters: 0, clientErrors: 0 });
    await type(`datasource ${FIRST_PRIMARY} recover`);
    await cluster.untilOnline();
    await type(`switch to ${FIRST_PRIMARY}`);
    await cluster.untilOnline();
    await type("config set work_mem 5MB");

    // A busy connector loads the package's only native module.
    const [connector] = cluster.host(ROUTER).childPids("connector");
    const session = openSession(cluster.connectorPort);
    onTestFinished(() => session.cut("the test is over"));
    await session.client.connect();
    await until("the carrier's thread", async () => {
      for (let each = 0; each < 500; each += 1) await session.client.query("");
      return readFileSync(join(cluster.host(ROUTER).plan.directory, "agent.log"), "utf8").includes("thread takes");
    });
    const { agentPid, guardianPid, servers } = cluster.host(FIRST_PRIMARY);
    for (const pid of [agentPid, guardianPid, connector, Math.min(...servers)]) {
      expect(librariesOf(pid).map((path) => basename(path))).toContain("libc-2.28.so");
      expect(librariesOf(pid).filter((path) => /^\/(?:usr\/)?lib/.test(path))).toEqual([]);
    }
  });
});
