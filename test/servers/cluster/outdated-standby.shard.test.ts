/** A standby takes over with a copy that lacks an operator's last changes. Spec: STANDBY-6 */
import { join } from "node:path";
import { expect, onTestFinished } from "vitest";
import type { Status } from "#shared/protocol/api.ts";
import { DATASERVICE } from "../../support/harness/cluster.ts";
import { clientAt, rexAt, untilShown } from "../../support/servers/coordinators.ts";
import { test } from "../../support/servers/fixtures.ts";

const hasStandby = ({ coordinator: { standby } }: Status) =>
  standby?.state === "online" && standby.unknownTo.length === 0;

test("a token stays revoked on both coordinators, and another change is reported as undone", async ({ ownStage }) => {
  const cluster = await ownStage.cluster();
  await cluster.untilOnline();
  const [first, file] = [cluster.coordinator, join(cluster.directory, "backup.json")];
  await rexAt(first, "coordinator", "backup", file);
  const second = await first.beside(join(cluster.directory, "second"), "--standby", file);
  onTestFinished(() => second.end());
  await second.start();
  await untilShown(first, "the standby is known", hasStandby);
  const created = await rexAt(first, "token", "create", "operator", "--label", "anna");
  expect(created.stderr).not.toContain("WARNING");

  await second.kill();
  const anna = (await clientAt(first).tokens(DATASERVICE)).find(({ label }) => label === "anna");
  const revoked = await rexAt(first, "token", "revoke", anna?.id ?? "", "--yes");
  expect(revoked).toMatchObject({
    status: 0,
    stderr: expect.stringMatching(/not confirmed by the standby.* would undo it/),
  });
  expect((await rexAt(first, "ls")).stderr).toContain("has no current copy");
  await rexAt(first, "token", "create", "viewer", "--label", "ben");

  await first.kill();
  await second.start();
  await untilShown(
    second,
    "the standby decides",
    ({ coordinator }) => coordinator.state === "online" && !coordinator.standing,
  );
  const asAnna = ({ url }: { url: string }) => rexAt({ url, adminToken: created.stdout.trim() }, "ls");
  expect(await asAnna(second)).toMatchObject({ status: 0 });

  await first.start();
  await untilShown(second, "the first follows", hasStandby);
  for (const each of [first, second]) expect((await asAnna(each)).stderr).toContain("unauthorized");
  expect((await rexAt(second, "events")).stdout).toMatch(/change-undone .*ben/);
});
