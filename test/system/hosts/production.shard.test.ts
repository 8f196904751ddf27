/** From the installation to a dataservice that lacks nothing, by the commands that `validate --production` prints. Spec: VALIDATE-3 */
import { expect, onTestFinished, test } from "vitest";
import {
  ALLOW_RECEIVER,
  makeProductionReady,
  RECEIVER_URL,
  startReceiver,
} from "../../support/harness/hosts/production.ts";
import type { Engine } from "./company.ts";
import { installOnly } from "./life/install.ts";
import { onHosts } from "./story.ts";

const { LIFE_ENGINE: engine = "postgres" } = process.env;

onHosts(
  `${engine} in production`,
  engine as Engine,
  (get) => {
    test("eight commands, and no edit of a file, make a basic installation pass `validate --production`", async () => {
      const company = get();
      const { mon1, app1, db1 } = company.at;
      for (const host of [mon1, app1]) await host.type(ALLOW_RECEIVER);
      await app1.type("ln -sf /share/interrex*.deb .");
      await installOnly(company);
      onTestFinished(startReceiver(company));

      await company.shows(mon1, "rex validate", /is ready for a failover/);
      const before = await mon1.run("rex validate --production");
      expect(before.status).toBe(1);
      expect(before.output).toContain("lacks: sessions, rebuilds, backups, alerts, standby, coordinator-backup.");
      expect((await db1.run("rex agent setup --backups /mnt/none --apply")).output).toContain("no such directory");
      process.stdout.write(before.output);

      expect(await makeProductionReady(company, { standby: "app1", url: RECEIVER_URL })).toHaveLength(8);
      process.stdout.write(await mon1.type("rex validate --production"));
      expect(await db1.type("rex agent setup --backups /mnt/backups --apply")).toMatch(/[Nn]othing was changed/);
    }, 1_200_000);
  },
  { hasDisks: true },
);
