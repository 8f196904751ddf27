/**
 * The pair of the previous release is upgraded by `npm run deploy`, and rolled back. The deployments go to a mock of
 * Cloudflare's API, and `wrangler dev` in the deployed checkout takes the place of the Worker.
 */
import { join } from "node:path";
import { afterAll, beforeAll, beforeEach, describe, expect, test } from "vitest";
import { RELEASE } from "#shared/domain/version.ts";
import { whyNoHosts } from "../../support/harness/hosts/hosts.ts";
import { example } from "../../support/harness/hosts/page.ts";
import { STORAGE } from "../../support/harness/hosts/storage.ts";
import { checkOutRelease } from "../../support/harness/released-checkout.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { CLOUDFLARE_PAGE as page, PairOnCloudflare } from "./cloudflare-pair.ts";
import { listRunningVersions } from "./upgrade-packages.ts";

const [VERSION, COMMIT] = ["0.7.0", "dd9fd441"];

describe(`an upgrade of the pair from ${VERSION} by npm run deploy`, { timeout: 900_000 }, () => {
  let two: PairOnCloudflare;
  let [older, newer] = ["", ""];

  /** The pair has no repository, so `apt-get` gets the files. */
  async function typeOnMembers(name: string, version: string): Promise<void> {
    for (const host of [two.at.db1, two.at.db2])
      for (const line of example(name).commands)
        await host.type(line.replace(/ interrex(=VERSION)?$/, ` /share/apt/interrex*_${version}-*.deb`));
  }

  beforeEach(({ onTestFailed }) =>
    onTestFailed(async () => void process.stdout.write(`${await two.evidence()}\n${await two.journals()}`)),
  );

  beforeAll(async () => {
    const why = whyNoHosts();
    if (why !== null) throw new Error(`no test hosts: ${why}`);
    two = new PairOnCloudflare([]);
    two.storage = STORAGE;
    newer = two.desk.checkout;
    await two.desk.checkOut();
    await two.desk.type("npm ci");
    older = two.desk.checkout = await checkOutRelease(COMMIT, join(newer, "../released"));
    await two.powerOn(older);
  }, 1_200_000);

  afterAll(async () => {
    await two?.desk.remove();
    await two?.remove();
  });

  test("before the upgrade, the previous release is installed and runs a healthy pair", async () => {
    for (const host of [two.at.db1, two.at.db2]) await host.type("ln -s /share/*.deb .");
    await two.typePage("2.", { only: "desk" });
    for (const step of ["3.", "5."]) await two.typePage(step);
    await two.settled();
    await two.typePage("Connect");
    await two.startWriting();
    expect(await listRunningVersions(two)).toEqual(Array(5).fill(VERSION));
    await two.publish();
  });

  test("if a host is upgraded before the coordinator is deployed, setup leaves the old agent running, and asks for `npm run deploy`", async () => {
    const [install, setUp] = example("upgrade-agents").commands;
    await two.at.db2.type(install?.replace("interrex", `/share/apt/interrex*_${RELEASE}-*.deb`) ?? "");
    expect(await two.at.db2.type(`! ${setUp} 2>&1`)).toMatch(/older than this agent[^]*npm run deploy/);
    await two.settled();
    expect(await listRunningVersions(two)).toEqual(Array(5).fill(VERSION));
  });

  test("the manual's steps replace the coordinator and the agents, and restart no server", async () => {
    const pid = await two.at.db1.type("pgrep -ox postgres");
    await two.losesNothing("upgrade", async () => {
      two.desk.checkout = newer;
      expect(await two.typePage("Upgrade", { page })).toContain("Its secrets are unchanged");
      // Cloudflare keeps the storage, while `wrangler dev` has it in the checkout.
      await two.desk.stopServing();
      await two.desk.type(`mkdir -p .wrangler; mv ${older}/.wrangler/state .wrangler/`);
      await two.startCoordinator();
      await typeOnMembers("upgrade-agents", RELEASE);
    });
    await two.settled();
    expect(await listRunningVersions(two)).toEqual(Array(5).fill(RELEASE));
    expect(await two.at.db1.type("pgrep -ox postgres")).toBe(pid);
    expect(await two.moves()).toEqual([]);
  });

  test("after the upgrade, a crash of the primary causes a failover", async () => {
    await two.failOver();
    expect(await two.moves()).toEqual(["failover succeeded", "switch succeeded"]);
  });

  test("the manual's rollback restores the previous release, and restarts no server", async () => {
    await two.settled();
    const pid = await two.at.db1.type("pgrep -ox postgres");
    await two.losesNothing("rollback", async () => {
      await typeOnMembers("roll-back-agents", VERSION);
      await until("only older agents, as the manual asks", { deadlineMs: 120_000, everyMs: 1_000 }, async () => {
        const [, ...agents] = await listRunningVersions(two);
        return agents.every((version) => version === VERSION) || notYet(agents.join());
      });
      // The older checkout has no storage any more, like a Worker that was deleted.
      await two.desk.stopServing();
      two.desk.checkout = older;
      for (const line of example("roll-back-worker").commands) await two.typeAtDesk(line);
      await until("the coordinator is RESTORED", { deadlineMs: 120_000, everyMs: 1_000 }, async () => {
        const ls = await two.rex("ls");
        return ls.includes("MANUAL:RESTORED") || notYet(ls);
      });
      for (const line of example("roll-back-policy").commands) await two.typeAtDesk(line);
    });
    await two.settled();
    expect(await listRunningVersions(two)).toEqual(Array(5).fill(VERSION));
    expect(await two.at.db1.type("pgrep -ox postgres")).toBe(pid);
  });

  test("the previous release fails over after the rollback", async () => {
    await two.failOver();
    expect(await two.moves()).toEqual(["failover succeeded", "switch succeeded"]);
  });
});
