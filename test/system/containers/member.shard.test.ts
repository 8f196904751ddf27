/** A member's container in what `compose.ts` does not reach: first starts that go wrong, old volumes, and its own processes. */
import { execFile } from "node:child_process";
import { cpSync, mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { afterAll, beforeAll, expect, test } from "vitest";
import { baseImage } from "../../support/harness/containers/bases.ts";
import { Podman } from "../../support/harness/containers/podman.ts";
import { addEvidenceSource } from "../../support/harness/evidence.ts";
import { ROOT } from "../../support/harness/hosts/page.ts";
import { notYet, until } from "../../support/harness/until.ts";

const POLL_LIMITS = { deadlineMs: 180_000, everyMs: 500 };
const COORDINATOR = "10.99.0.1";
const BASE_VARIABLES = "-e POSTGRES_USER=app -e POSTGRES_PASSWORD=secret";
const STATE = "/var/lib/interrex/agent-state";

let podman: Podman;
const type = (line: string) => podman.type(line, { cwd: podman.directory });
const rex = (words: string) =>
  type(`node ${ROOT}/cli/rex.mjs --url http://${COORDINATOR}:8787 --token-file coordinator/secrets.json ${words}`);
const sql = (name: string, text: string) => type(`podman exec ${name} psql -U app -Atc "${text}"`);

function untilSays(line: string, wanted: string): Promise<string> {
  return until(line, POLL_LIMITS, async () => {
    const { output } = await podman.attempt(line);
    return output.includes(wanted) ? output : notYet(output.slice(-2_000));
  });
}
const untilHealthy = (name: string) =>
  untilSays(`podman exec ${name} interrex-health && echo is healthy`, "is healthy");

/** Its join line is in a file that only root may read. */
function run(name: string, dataservice: string, { options = "", command = "" } = {}): Promise<string> {
  const mounts = `-v ${name}:/var/lib/interrex -v $PWD/${dataservice}:/run/interrex-join/line:ro`;
  const place = `--name ${name} --hostname ${name} --network members ${mounts}`;
  return type(`podman run -d --replace --no-healthcheck ${place} ${BASE_VARIABLES} ${options} member ${command}`);
}

beforeAll(async () => {
  podman = await Podman.open();
  addEvidenceSource("containers", () =>
    type("for each in $(podman ps -aq); do podman logs --tail 40 $each 2>&1; done"),
  );
  const context = join(podman.directory, "context");
  cpSync(join(ROOT, "packaging/containers"), join(context, "packaging/containers"), { recursive: true });
  const { archive, changes } = baseImage("postgres");
  const packaging = `npm run -s package -- --format tar.gz --only interrex --fast --out ${context}/dist/packages`;
  await Promise.all([
    promisify(execFile)("sh", ["-c", packaging], { cwd: ROOT }),
    type(`podman import ${changes.map((change) => `--change '${change}'`).join(" ")} ${archive} base`),
  ]);
  // Unless it is set, the bridge's hardware address changes when a container leaves, and the others lose their gateway.
  await type(`podman build --layers=false --build-arg BASE=localhost/base -t member -f context/packaging/containers/member.Containerfile context
    podman network create members
    podman run -d --network members base sleep infinity
    ip link set podman1 address $(ip -brief link show podman1 | awk '{ print $3 }')
    ip address add ${COORDINATOR}/32 dev lo
    node ${ROOT}/cli/rex.mjs coordinator --data coordinator --host ${COORDINATOR} --plain-http >coordinator.log 2>&1 &`);
  await untilSays(`curl -sf http://${COORDINATOR}:8787/healthz && echo answers`, "answers");
}, 900_000);
afterAll(() => podman?.close());

test("a container repeats an interrupted database initialisation, but creates no new database after its volume is lost", async () => {
  await rex("create first --members one,two --primary one --join >first && chmod 600 first");
  const scripts = join(podman.directory, "scripts");
  mkdirSync(scripts);
  writeFileSync(join(scripts, "1.sql"), "CREATE TABLE made (id int); INSERT INTO made VALUES (1);");
  writeFileSync(join(scripts, "2.sh"), '[ -z "$HANG" ] || sleep infinity');
  writeFileSync(join(scripts, "3.sql"), "INSERT INTO made VALUES (2);");
  const options = `-v ${scripts}:/docker-entrypoint-initdb.d:ro`;
  await run("one", "first", { options: `${options} -e HANG=1` });
  await untilSays("podman logs one", "2.sh");
  await type("podman rm -f -t 0 one");
  await run("one", "first", { options });
  await untilSays("podman logs one", "coordinator answers");
  expect(await sql("one", "SELECT array_agg(id) FROM made")).toBe("{1,2}");

  await type("podman rm -f -t 0 one && podman volume rm one");
  await run("one", "first", { options });
  await untilSays("podman logs one", "has lost its volume");
  expect(await type("podman exec one ls /var/lib/interrex")).not.toContain("server-data");
  expect(await type("podman stop one >/dev/null && podman wait one")).toBe("0");
});

test("a member's container takes over the volume of a plain PostgreSQL container, but only after that container has stopped", async () => {
  await rex("create second --members db1,db2 --primary db1 --join >second && chmod 600 second");
  await type(`podman run -d --name old --network none -v db1:/var/lib/postgresql/data ${BASE_VARIABLES} base`);
  await untilSays("podman exec old psql -h 127.0.0.1 -U app -c 'CREATE TABLE old AS SELECT 7 AS id'", "SELECT 1");
  await run("db1", "second");
  expect(await type("podman wait db1; podman logs db1 2>&1")).toMatch(/^1\n.*runs in another container/);
  expect(await sql("old", "TABLE old")).toBe("7");

  await type("podman stop -t 60 old");
  await run("db1", "second", { command: "-c max_connections=120" });
  // A standby needs its primary's limit, whatever its own command says.
  await run("db2", "second", { command: "-c max_connections=110" });
  for (const name of ["db1", "db2"]) await untilHealthy(name);
  expect(await sql("db2", "SELECT id, current_setting('max_connections') FROM old")).toBe("7|120");
  expect(await type("podman exec db2 rex agent --check")).not.toContain("FAIL");
});

test("a killed agent is restarted, and its server keeps running", async () => {
  const started = await sql("db2", "SELECT pg_postmaster_start_time()");
  await type(`podman exec db2 bash -c 'kill -9 $(cat ${STATE}/agent.lock)'`);
  await untilSays("podman logs db2", "startCount=2");
  await untilHealthy("db2");
  expect(await sql("db2", "SELECT pg_postmaster_start_time()")).toBe(started);
});

test("a new container starts the server with the container's options, even if a stale postmaster.pid names a running process", async () => {
  await type(`podman rm -f -t 0 db2
    sed -i '1s/.*/1/' "$(podman volume inspect -f '{{.Mountpoint}}' db2)/server-data/postmaster.pid"`);
  await run("db2", "second", { command: "postgres -c max_connections=130" });
  await untilHealthy("db2");
  expect(await sql("db2", "SHOW max_connections")).toBe("130");
});

test("a server that outlived its agent and is then killed leaves no zombie process in the container", async () => {
  await type(`podman exec db2 bash -c 'kill -9 $(cat ${STATE}/agent.lock)'`);
  await untilSays("podman logs db2", "startCount=4");
  const pid = await type("podman exec db2 head -1 /var/lib/interrex/server-data/postmaster.pid");
  expect(await type(`podman exec db2 grep PPid /proc/${pid}/status`)).toMatch(/\s1$/);
  await type(`podman exec db2 bash -c 'kill -9 ${pid}'`);
  await untilSays(`podman exec db2 test -e /proc/${pid} || echo reaped`, "reaped");
  await untilHealthy("db2");
});

test("`rex agent setup` in a running container adds a connector, and restarts the agent", async () => {
  expect(await type("podman exec db1 rex agent setup --connector-port 6432 --apply")).toContain("restart the agent");
  const ask = "podman exec -e PGPASSWORD=secret db2 psql -h db1 -p 6432 -U app -Atc 'SELECT id + 700 FROM old'";
  await untilSays(ask, "707");
});
