/** docs/install/containers.md, typed with Debian's podman and podman-compose, while a client counts acknowledged rows. */
import { cpSync, mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import type { Status } from "#shared/protocol/api.ts";
import type { Podman } from "../../support/harness/containers/podman.ts";
import { notYet, until } from "../../support/harness/until.ts";
import {
  BASES,
  blocksBelow,
  CA,
  commandsBelow,
  POLL_LIMITS,
  Observer,
  openPodman,
  prepare,
  Project,
  READ_IDS,
  Writer,
} from "./project.ts";

const MEMBERS = ["db1", "db2", "db3"];
/** Checking a file needs no engine. */
const DOCKER_COMPOSE = "/opt/interrex-compose/bin/docker-compose";

let podman: Podman;
let checkout: string;

beforeAll(async () => {
  podman = await openPodman();
  checkout = await prepare(podman);
}, 1_200_000);
afterAll(() => podman?.close());

const containerOf = (service: string): string => `interrex_${service}_1`;
const inspect = (service: string, format: string) =>
  podman.type(`podman inspect --format '${format}' ${containerOf(service)}`);
const addressOf = (service: string) => inspect(service, "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}");

function untilAnswers(project: Project, line: string, wanted: RegExp): Promise<string> {
  return until(line, { ...POLL_LIMITS, everyMs: 2_000 }, async () => {
    const output = await project.type(line, { mayFail: true });
    return wanted.test(output) ? output : notYet(output);
  });
}

export function composeFiles(): void {
  test.each([
    "compose.yaml",
    ...["coordinator", "member", "router"].map((each) => `packaging/containers/production/${each}.yaml`),
  ])("Docker Compose understands %s", async (file) => {
    const checked = await podman.attempt(`${DOCKER_COMPOSE} --file ${file} config --quiet`, {
      env: { REX_ADDRESS: "10.77.0.11", REX_COORDINATOR: "10.77.0.10" },
    });
    expect(checked).toMatchObject({ status: 0, output: "" });
  });
}

export function oneMachine(engine: keyof typeof READ_IDS): void {
  let project: Project;
  let observer: Observer;
  let writer: Writer;
  let status: Status;
  let password: string;

  const serviceOf = (role: string): string => {
    if (role === "replica") return status.durability.members.find((member) => member !== status.primary) ?? "";
    return role === "primary" ? (status.primary ?? "") : role;
  };
  const events = async () => podman.type(`podman exec ${containerOf("coordinator")} rex events --json`);

  /** All is ONLINE again, the client writes, and these members have every row that was acknowledged. */
  async function expectWhole(what: string, members: string[] = []): Promise<void> {
    status = await observer.settled();
    const pauseMs = await writer.writes();
    for (const member of new Set([serviceOf("primary"), ...members.filter((each) => MEMBERS.includes(each))])) {
      const read = `podman exec --env PASSWORD ${containerOf(member)} ${READ_IDS[engine]}`;
      await writer.untilAllIn(() => podman.type(read, { env: { PASSWORD: password } }));
    }
    expect(status).toMatchObject({ policy: "automatic", coordinator: { state: "online" } });
    process.stdout.write(`${engine}, ${what}: longest pause ${pauseMs} ms, ${writer.acknowledged.length} rows\n`);
  }

  afterAll(async () => {
    writer?.stop();
    await project?.type("podman-compose down -t 0 -v", { mayFail: true });
  });

  test("one command starts a dataservice, its connector and its status page", async () => {
    project = new Project(podman, checkout, engine === "postgres" ? {} : { REX_BASE: BASES[engine] });
    for (const line of commandsBelow("Try it").slice(1)) await project.type(line);
    const [ls = "", showPassword = "", createToken = ""] = commandsBelow("Use it");
    await untilAnswers(project, ls, /db1\(master:ONLINE/);
    password = await project.type(showPassword);
    const [token = ""] = /rex_operator_[\w.-]+/.exec(await project.type(createToken)) ?? [];
    const ca = await podman.type(`podman exec ${containerOf("coordinator")} ${CA}`);
    observer = new Observer(podman, { url: "https://localhost:8787", ca, token });
    writer = new Writer(podman, engine, password);
    await expectWhole("start", MEMBERS);
    expect(await observer.get("/")).toContain("<title>");

    const logs = await podman.type("for name in $(podman ps --all --quiet); do podman logs $name 2>&1; done");
    expect(logs).not.toMatch(new RegExp(`rex_join_|rex_agent_|${password}`));
    expect(await podman.type(`podman top ${containerOf("coordinator")} user`)).not.toContain("root");
    expect(await podman.type(`podman exec ${containerOf("router")} ls /run/interrex-join`)).toBe("line");
  }, 600_000);

  // Spec: CALM-1
  test.each([["db1"], [...MEMBERS, "router", "coordinator"]].map((services) => ({ services })))(
    "a pause of $services for 10 s causes no failover, and writes resume",
    async ({ services }) => {
      const { primary, epoch } = status;
      const pids: string[] = [];
      for (const service of services)
        pids.push(...((await podman.type(`podman top ${containerOf(service)} hpid`)).match(/\d+/g) ?? []));
      expect(pids.length).toBeGreaterThan(services.length);
      await writer.writes();
      // `podman pause` would add its own start, which takes seconds on a busy host. A short-lived process may have ended.
      await podman.attempt(`kill -STOP ${pids.join(" ")} || true; sleep 10; kill -CONT ${pids.join(" ")}`);
      expect(await writer.writes()).toBeGreaterThan(9_000);
      await expectWhole(`after a pause of ${services.join()}`, MEMBERS);
      expect(status).toMatchObject({ primary, epoch });
    },
  );

  test("stopping the primary's container causes a switch", async () => {
    const [stop = "", ls = "", start = ""] = commandsBelow("Stop the primary");
    await project.type(stop);
    expect(await inspect("db1", "{{.State.ExitCode}}")).toBe("0");
    expect(await project.type(ls)).toMatch(/db[23]\(master:ONLINE/);
    const operations = await podman.type(`podman exec ${containerOf("coordinator")} rex operations`);
    expect(operations).toMatch(/switch/i);
    expect(operations).not.toMatch(/failover/i);
    await project.type(start);
    await expectWhole("stop of the primary", ["db1"]);
  });

  describe.each(["primary", "replica", "router", "coordinator"])("the container of the %s", (role) => {
    test("restarts after kill -9, and the dataservice is healthy again", async () => {
      const service = serviceOf(role);
      const pid = await inspect(service, "{{.State.Pid}}");
      // A stopped container has the pid 0, which would name the whole process group.
      expect(pid).not.toBe("0");
      // After `podman kill` the restart policy does not apply.
      await podman.type(`kill -9 ${pid}`);
      await until("its restart", POLL_LIMITS, async () => {
        const now = await inspect(service, "{{.State.Pid}}");
        return ![pid, "0"].includes(now) || notYet(`its process is ${now}`);
      });
      await expectWhole(`crash of the ${role}`, [service]);
    });

    test("can be removed and created again at a new IP address, and the dataservice is healthy again", async () => {
      const service = serviceOf(role);
      const address = await addressOf(service);
      await podman.type(`podman rm --force --time 0 ${containerOf(service)}`);
      await project.type(`podman-compose up -d ${service}`);
      expect(await addressOf(service)).toMatch(/^10\./);
      expect(await addressOf(service)).not.toBe(address);
      await expectWhole(`new container of the ${role}`, [service]);
    });
  });

  test.each([
    ["db2", `localhost/interrex/${BASES[engine]}`],
    ["router", "localhost/interrex/router"],
    ["coordinator", "localhost/interrex/coordinator"],
  ])("a second container on the volume of %s is refused", async (service, image) => {
    const second = await podman.attempt(
      `podman run --rm --network none --volumes-from ${containerOf(service)} ${image}`,
    );
    expect(second).toMatchObject({ status: 1, output: expect.stringContaining("is in use") });
  });

  test("a second `up` changes nothing", async () => {
    const { epoch } = status;
    // podman-compose tries to create each container, and starts it when that fails.
    await project.type("podman-compose up -d", { mayFail: true });
    await expectWhole("second up");
    expect(status.epoch).toBe(epoch);
  });

  // Spec: ONE-1
  test("the coordinator resumes normally after compose `down` and `up`, but a coordinator started on a copy of its volume reports TAKING-OVER", async () => {
    for (const line of commandsBelow("End it")) await project.type(line);
    await podman.type(`podman volume create copy
      podman volume export interrex_coordinator | podman volume import copy -
      podman run --detach --name copy --hostname coordinator --network none --volume copy:/var/lib/interrex-coordinator localhost/interrex/coordinator`);
    await untilAnswers(project, "podman exec copy rex ls || true", /TAKING-OVER/);
    await podman.type("podman rm --force --time 0 copy && podman volume rm copy");

    await project.type("podman-compose up -d");
    await expectWhole("down and up", MEMBERS);
    expect(await events()).toContain("coordinator-started");
    expect(await events()).not.toContain("coordinator-taking-over");
  });

  test("`restart` brings every container back", async () => {
    await project.type("podman-compose restart -t 60");
    await expectWhole("restart", MEMBERS);
  });

  test("a member that has lost its volume is replaced by the manual's steps, and the dataservice is healthy again", async () => {
    const [down = "", up = ""] = blocksBelow("Upgrade")[1]?.commands ?? [];
    await project.type(down);
    await podman.type("podman volume rm interrex_db3-data");
    await project.type(up);
    await untilAnswers(project, `podman logs ${containerOf("db3")} 2>&1`, /member replace db3/);
    for (const line of commandsBelow("When a volume is lost")) await project.type(line);
    await expectWhole("lost volume", ["db3"]);
  });

  test("a coordinator that has lost its volume is restored from its backup", async () => {
    for (const line of commandsBelow("Back the coordinator up")) await project.type(line);
    // The coordinator runs on after its backup, so a member may have seen a later decision.
    if ((await observer.settled()).coordinator.state === "restored")
      await podman.type(`podman exec ${containerOf("coordinator")} rex set policy automatic`);
    await expectWhole("restored coordinator");
  });

  test("`down -v` deletes every volume", async () => {
    writer.stop();
    // The restore has removed the container `create`, so its stop fails.
    await project.type("podman-compose down -t 0 -v", { mayFail: true });
    expect(await podman.type("podman volume ls --quiet")).not.toContain("interrex_");
  });
}

export function production(): void {
  test("the production compose files create a working dataservice on five separate host addresses", async () => {
    const files = { mon1: "coordinator", db1: "member", db2: "member", db3: "member", app1: "router" };
    const hosts = Object.keys(files);
    const directoryOf = (host: string): string => join(podman.directory, host);
    const on = (host: string) => new Project(podman, directoryOf(host));
    const addressOfHost = (host: string): string => `10.77.0.1${hosts.indexOf(host)}`;
    await new Project(podman, checkout).type(
      "podman image exists localhost/interrex/postgres:17 || podman-compose build",
    );
    for (const [host, file] of Object.entries(files)) {
      await podman.type(`ip address add ${addressOfHost(host)}/32 dev lo`);
      mkdirSync(directoryOf(host));
      cpSync(
        join(checkout, "packaging/containers/production", `${file}.yaml`),
        join(directoryOf(host), "compose.yaml"),
      );
      if (file === "member") writeFileSync(join(directoryOf(host), "password"), "secret\n");
    }

    const blocks = blocksBelow("Production");
    const [setAutoRebuild = "", validate = ""] = blocks.pop()?.commands ?? [];
    for (const { hosts: typists, commands } of blocks) {
      for (const host of typists) {
        for (const line of commands) {
          if (line.includes("rex create")) await untilAnswers(on(host), "podman-compose logs", /Coordinator answers/);
          const output = await on(host).type(line.replace("10.77.0.11", addressOfHost(host)));
          for (const [, name = "", joinLine] of output.matchAll(/(\w+) (rex_join_[\w-]+)/g))
            writeFileSync(join(directoryOf(name), "join"), `${joinLine}\n`);
        }
      }
    }
    await on("mon1").type(setAutoRebuild);
    const exec = "podman exec mon1_coordinator_1";
    const [ca, token] = [await podman.type(`${exec} ${CA}`), await podman.type(`${exec} rex token create viewer`)];
    const observer = new Observer(podman, { url: "https://10.77.0.10:8787", ca, token });
    await observer.settled();
    const advice = await on("mon1").type(validate, { mayFail: true });
    expect(advice).not.toMatch(/No other member can connect/);
    expect(advice).toMatch(/backup/i);

    const psql = "podman exec --env PGPASSWORD=secret db1_member_1 psql -h 127.0.0.1";
    await podman.type(
      `${psql} -U postgres -c "CREATE ROLE app LOGIN PASSWORD 'secret'" -c "CREATE DATABASE app OWNER app"`,
    );
    const writer = new Writer(podman, "postgres", "secret");
    await writer.writes();
    await on("db1").type("podman-compose down -t 120 && podman-compose up -d");
    expect((await observer.settled()).primary).not.toBe("db1");
    await writer.writes();
    writer.stop();
    await writer.untilAllIn(() => podman.type(`${psql} -U app app -Atc "SELECT id FROM t"`));
  }, 600_000);
}
