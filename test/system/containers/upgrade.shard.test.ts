/** The images of the previous release are replaced by docs/install/containers.md, while a client counts acknowledged rows. */
import { join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import { RELEASE } from "#shared/domain/version.ts";
import type { Status } from "#shared/protocol/api.ts";
import type { Podman } from "../../support/harness/containers/podman.ts";
import { ROOT } from "../../support/harness/hosts/page.ts";
import { checkOutRelease } from "../../support/harness/released-checkout.ts";
import { until } from "../../support/harness/until.ts";
import {
  CA,
  commandsBelow,
  fillCheckout,
  Observer,
  openPodman,
  POLL_LIMITS,
  prepare,
  Project,
  READ_IDS,
  Writer,
} from "./project.ts";

const ON_COORDINATOR = "podman exec interrex_coordinator_1";

let podman: Podman;
let checkout: string;
let project: Project;
let observer: Observer;
let writer: Writer;
let password: string;

beforeAll(async () => {
  podman = await openPodman();
  checkout = await prepare(podman, await checkOutRelease("dd9fd441", join(podman.directory, "released")));
  project = new Project(podman, checkout);
}, 1_200_000);
afterAll(() => {
  writer?.stop();
  return podman?.close();
});

/** Waits until all is ONLINE again, the client writes, and the primary has every row that was acknowledged. */
async function expectWhole(what: string): Promise<Status> {
  const status = await observer.settled();
  const pauseMs = await writer.writes();
  const read = `podman exec --env PASSWORD interrex_${status.primary}_1 ${READ_IDS.postgres}`;
  await writer.untilAllIn(() => podman.type(read, { env: { PASSWORD: password } }));
  process.stdout.write(`${what}: longest pause ${pauseMs} ms, ${writer.acknowledged.length} rows\n`);
  return status;
}

const listVersions = ({ coordinator, datasources, routers }: Status) =>
  [coordinator, ...datasources.map(({ manager }) => manager), ...routers].map(({ version }) => version);

test(
  "before the upgrade, the previous release's containers start a healthy dataservice",
  { timeout: 600_000 },
  async () => {
    for (const line of commandsBelow("Try it").slice(1)) await project.type(line);
    const [ls = "", showPassword = "", createToken = ""] = commandsBelow("Use it");
    await until(ls, POLL_LIMITS, async () => (await project.type(ls, { mayFail: true })).includes("db1(master:ONLINE"));
    password = await project.type(showPassword);
    const [token = ""] = /rex_operator_[\w.-]+/.exec(await project.type(createToken)) ?? [];
    const ca = await podman.type(`${ON_COORDINATOR} ${CA}`);
    observer = new Observer(podman, { url: "https://localhost:8787", ca, token });
    writer = new Writer(podman, "postgres", password);
    expect(listVersions(await expectWhole("start"))).toEqual(Array(5).fill("0.7.0"));
  },
);

test("the manual's upgrade steps replace every container, with one switch", { timeout: 900_000 }, async () => {
  const [clear = "", packaging = "", build = "", ...replace] = commandsBelow("Upgrade");
  await project.type(commandsBelow("Back the coordinator up")[0] ?? "");
  await project.type(clear);
  await fillCheckout(checkout, ROOT, packaging);
  // No registry can be reached.
  await project.type(build.replace(" --pull", ""));
  for (const service of ["coordinator", "router", "db3", "db2", "db1"]) {
    for (const line of replace) await project.type(line.replace("db3", service));
    await expectWhole(`upgrade of ${service}`);
  }
  const status = await observer.settled();
  expect(listVersions(status)).toEqual(Array(5).fill(RELEASE));
  expect(status.policy).toBe("automatic");
  const operations = await podman.type(`${ON_COORDINATOR} rex operations`);
  expect(operations.match(/^\d+ (switch|failover)/gm)).toEqual([expect.stringContaining("switch")]);
});

test("after the upgrade, losing the primary's container causes a failover", async () => {
  const { primary } = await observer.settled();
  // After `podman kill` the restart policy does not apply.
  await podman.type(`podman kill interrex_${primary}_1`);
  await until("the failover", POLL_LIMITS, async () =>
    (await podman.type(`${ON_COORDINATOR} rex operations`)).includes("failover automatic succeeded"),
  );
  await project.type(`podman-compose start ${primary}`);
  expect((await expectWhole("failover")).primary).not.toBe(primary);
});
