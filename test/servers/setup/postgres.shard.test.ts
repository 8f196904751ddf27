/** A cluster of Debian's that serves gets an agent and loses it again, and nobody who uses it notices. */
import { execFile, spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, utimesSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { isAlive } from "../../../agent/os/processes.ts";
import { agentPid } from "../../../agent/tools/setup/guards.ts";
import { runProgram, thisHost, type Host } from "../../../agent/tools/setup/host.ts";
import { removeMain, setupMain } from "../../../agent/tools/setup/main.ts";
import type { Client } from "../../../cli/client.ts";
import { clientFor, RealCoordinator } from "../../support/harness/coordinator.ts";
import { fixedPorts } from "../../support/harness/ports.ts";
import { REX } from "../../support/harness/rex.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { AgentByHand } from "./agent-by-hand.ts";

const BIN = "/usr/lib/postgresql/15/bin";
const NAME = `setup-${process.pid}`;
const PATIENCE = { deadlineMs: 30_000, everyMs: 50 };

const run = promisify(execFile);

// Spec: FOUND-9
describe.skipIf(!existsSync("/usr/bin/pg_createcluster") || process.getuid?.() !== 0)(
  "a PostgreSQL cluster of Debian's package, without systemd,",
  () => {
    const directory = mkdtempSync(join(tmpdir(), "interrex-setup-test-"));
    const data = `/var/lib/postgresql/15/${NAME}`;
    const startFile = `/etc/postgresql/15/${NAME}/start.conf`;
    const hbaFile = `/etc/postgresql/15/${NAME}/pg_hba.conf`;
    const autoFile = join(data, "postgresql.auto.conf");
    const agent = new AgentByHand(directory);
    let said = "";
    const host: Host = {
      ...thisHost(REX),
      lockFile: join(directory, "setup.lock"),
      configuration: join(directory, "etc"),
      state: join(directory, "state"),
      units: join(directory, "units"),
      hasSystemd: false,
      write: (text) => void (said += text),
      writeError: (text) => void (said += text),
    };
    let port = 0;
    let coordinator: RealCoordinator;
    let client: Client;
    let bench: ChildProcess;
    let benchSaid = "";
    let backends: number[];
    let before: { start: string; auto: string };

    beforeAll(async () => {
      mkdirSync(join(directory, "coordinator"), { mode: 0o700 });
      [port = 0] = await fixedPorts(1);
      coordinator = await RealCoordinator.start(join(directory, "coordinator"));
      client = clientFor(coordinator.url, coordinator.adminToken, AbortSignal.timeout(600_000));
      await run("pg_createcluster", ["15", NAME, "-p", String(port)]);
      await run("pg_ctlcluster", ["15", NAME, "start"]);
      before = { start: readFileSync(startFile, "utf8"), auto: readFileSync(autoFile, "utf8") };
      await run("runuser", ["-u", "postgres", "--", join(BIN, "pgbench"), "-p", String(port), "-i", "-q", "postgres"]);
      const load = ["-p", String(port), "-c", "2", "-T", "600", "-R", "50", "-n", "postgres"];
      bench = spawn(
        "/usr/bin/setpriv",
        ["--reuid=postgres", "--regid=postgres", "--init-groups", join(BIN, "pgbench"), ...load],
        {
          stdio: ["ignore", "pipe", "pipe"],
        },
      );
      for (const out of [bench.stdout, bench.stderr]) out?.on("data", (text: Buffer) => (benchSaid += String(text)));
      backends = await until("pgbench writes", PATIENCE, async () => {
        const found = await benchBackends();
        return found.length === 2 ? found : notYet(`${found.length} of 2 sessions`);
      });
    });

    afterAll(async () => {
      bench.kill("SIGKILL");
      await agent.end();
      await removeGuardian();
      await run("pg_dropcluster", ["--stop", "15", NAME]).catch(() => {});
      await coordinator.end();
      rmSync(directory, { recursive: true, force: true });
    });

    async function removeGuardian(): Promise<void> {
      const file = join(host.state, "guardian.pid");
      if (!existsSync(file)) return;
      try {
        process.kill(Number(readFileSync(file, "utf8")), "SIGKILL");
      } catch {
        // It has ended with its agent's work.
      }
    }

    async function sql(text: string): Promise<string> {
      const { stdout } = await run("runuser", ["-u", "postgres", "--", "psql", "-p", String(port), "-Atc", text]);
      return stdout.trim();
    }

    async function benchBackends(): Promise<number[]> {
      const text = "SELECT pid FROM pg_stat_activity WHERE application_name = 'pgbench' ORDER BY pid";
      return (await sql(text)).split("\n").filter(Boolean).map(Number);
    }

    /** Whatever was done, the same sessions write on. */
    async function expectWrites(): Promise<void> {
      const count = async () => Number(await sql("SELECT count(*) FROM pgbench_history"));
      const earlier = await count();
      await until("more writes", PATIENCE, async () => (await count()) > earlier);
      expect(await benchBackends()).toEqual(backends);
      expect(bench.exitCode).toBeNull();
    }

    const postmaster = () => Number(readFileSync(join(data, "postmaster.pid"), "utf8").split("\n")[0]);
    const guardian = () => Number(readFileSync(join(host.state, "guardian.pid"), "utf8"));

    /** What is said, and the exit status. */
    async function saying(act: () => Promise<number>): Promise<{ status: number; text: string }> {
      said = "";
      const status = await act();
      return { status, text: said };
    }

    const POLL_LIMITS = { apply: false, json: false };
    const APPLY = { apply: true, json: false };

    test("is found by setup, which changes nothing without --apply", async () => {
      const created = await client.create({
        name: "alpha",
        members: [{ name: "db1" }],
        primary: "db1",
        routers: [],
      });
      writeFileSync(join(directory, "token"), `${created.tokens[0]?.token}\n`, { mode: 0o600 });
      const { status, text } = await saying(() => setupMain(words(), POLL_LIMITS, host));
      expect(text).toContain(`PostgreSQL 15/${NAME} runs and accepts writes.`);
      expect(text).toContain("Nothing was changed.");
      expect(status).toBe(0);
      expect([host.configuration, host.units, host.state].filter((path) => existsSync(path))).toEqual([]);
    });

    function words() {
      return {
        dataservice: "alpha",
        host: "db1",
        coordinator: coordinator.url,
        tokenFile: join(directory, "token"),
        cluster: `15/${NAME}`,
        address: "127.0.0.1",
      };
    }

    test("gets an agent from the command that setup prints, and setup leaves the package's start configuration unchanged", async () => {
      const { status, text } = await saying(() => setupMain(words(), APPLY, host));
      expect({ status, text }).toMatchObject({ status: 0 });
      await agent.start(text);
      await until("the bootstrap", PATIENCE, async () => (await client.status("alpha")).primary === "db1");
      await expectWrites();
      expect(readFileSync(startFile, "utf8")).toBe(before.start);
    });

    test("is started only by its agent after the bootstrap", async () => {
      const { text } = await saying(() => setupMain({}, APPLY, host));
      expect(text).toContain(`'auto' becomes 'disabled' in ${startFile}`);
      const refused = await runProgram("pg_ctlcluster", ["15", NAME, "restart"]);
      expect(refused.stderr).toContain("Cluster is disabled");
      expect((await saying(() => setupMain(words(), APPLY, host))).text).toContain("Nothing was changed");
      await expectWrites();
    });

    test("keeps running, with the same guardian, while its agent is restarted", async () => {
      const lives = [postmaster(), guardian()];
      await agent.start();
      await until("the next agent", PATIENCE, () => agentPid(host.state) === agent.pid);
      expect([postmaster(), guardian()]).toEqual(lives);
      await expectWrites();
    });

    test("is left serving by a repeated setup, which asks for an agent restart only if the content of agent.toml has changed", async () => {
      const path = join(host.configuration, "agent.toml");
      const [earlier, later] = [new Date(0), new Date(Date.now() + 10_000)];
      utimesSync(path, later, later);
      expect((await saying(() => setupMain({}, APPLY, host))).text).not.toContain("Restart the agent");
      writeFileSync(path, `log_level = "debug"\n${readFileSync(path, "utf8")}`);
      utimesSync(path, earlier, earlier);
      expect((await saying(() => setupMain({}, APPLY, host))).text).toContain(
        `Restart the agent (process ${agent.pid})`,
      );
      expect(readFileSync(path, "utf8")).toContain("debug");
      await expectWrites();
    });

    test("refuses the removal of its agent while it is the primary and others would take over", async () => {
      const { status, text } = await saying(() => removeMain(APPLY, host));
      expect(text).toContain("db1 is the primary of alpha");
      expect(status).toBe(1);
      expect(agentPid(host.state)).toBe(agent.pid);
    });

    test("refuses the removal of its agent while it is the primary, even if the server rejects every login", async () => {
      const rules = readFileSync(hbaFile, "utf8");
      writeFileSync(hbaFile, "local all all reject\n");
      process.kill(postmaster(), "SIGHUP");
      await until("the refusal", PATIENCE, () =>
        sql("SELECT 1").then(
          () => notYet("it lets in"),
          () => true,
        ),
      );
      const { text } = await saying(() => removeMain(APPLY, host));
      writeFileSync(hbaFile, rules);
      process.kill(postmaster(), "SIGHUP");
      await until("a way in", PATIENCE, () =>
        sql("SELECT 1").then(
          () => true,
          () => notYet("it does not let in"),
        ),
      );
      expect(text).toContain("db1 is the primary of alpha");
      await expectWrites();
    });

    test("returns to its package's control after the agent's removal, and its sessions continue", async () => {
      await client.command("alpha", { command: "set-policy", policy: "maintenance" });
      await until("the agent to hear of it", PATIENCE, () => {
        const { policy } = JSON.parse(readFileSync(join(host.state, "state.json"), "utf8")) as { policy: string };
        return policy === "maintenance" || notYet(policy);
      });
      const last = guardian();
      await sql(
        "SELECT pg_create_physical_replication_slot(name, true) FROM unnest('{interrex_db2,backups}'::text[]) name",
      );
      const { status, text } = await saying(() => removeMain(APPLY, host));
      expect({ status, text }).toMatchObject({ status: 0 });
      expect(isAlive(last)).toBe(false);
      await expectWrites();
      expect(await sql("SELECT slot_name FROM pg_replication_slots")).toBe("backups");
      expect(readFileSync(startFile, "utf8")).toBe(before.start);
      expect(settingsIn(readFileSync(autoFile, "utf8"))).toEqual(settingsIn(before.auto));
      expect(existsSync(join(data, "standby.signal"))).toBe(false);
      expect(existsSync(join(host.configuration, "agent.toml"))).toBe(false);
      expect((await saying(() => removeMain(APPLY, host))).text).toContain("No agent is set up on this host");

      bench.kill("SIGINT");
      await once(bench, "close");
      expect(benchSaid).not.toMatch(/abort|FATAL|error:/i);
      await run("pg_ctlcluster", ["15", NAME, "restart"]);
      expect(await sql("SELECT pg_is_in_recovery(), current_setting('restart_after_crash')")).toBe("f|on");
    });
  },
);

function settingsIn(text: string): string[] {
  return text.split("\n").filter((line) => line !== "" && !line.startsWith("#"));
}
