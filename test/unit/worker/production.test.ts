/** What a dataservice lacks for production. Spec: VALIDATE-3 */
import { expect } from "vitest";
import { mergeProductionCommands } from "#shared/domain/production.ts";
import { zProduction } from "#shared/protocol/production.ts";
import { it } from "./fixtures.ts";
import { ask, foundedService } from "./service.ts";
import { ALPHA, causeEvent, isEmpty, isTried, setAnswers, subscribe, until } from "./subscriber.ts";

const items = async () => zProduction.parse(await (await ask(`${ALPHA}/production`)).json()).items;
const lacks = async (topic: string) => (await items()).find((item) => item.topic === topic)?.lacks;

it("the commands suggested to make a new dataservice ready for production set all settings at once, and set up backups on replicas first", async () => {
  await foundedService();
  const lines = mergeProductionCommands(await items()).map(({ host, line }) => `${host}: ${line}`);
  expect(lines[0]).toBe("null: rex set durability default auto_rebuild true verify_backup_every 7d");
  expect(lines.filter((line) => line.includes("--backups")).map((line) => line.slice(0, 3))).toEqual([
    "db2",
    "db3",
    "db1",
  ]);
  expect(lines.at(-1)).toBe("null: rex coordinator backup FILE");
});

it("a webhook satisfies the alerts check only if it subscribes to problems and its deliveries succeed", async () => {
  await foundedService();
  await until(isEmpty, await subscribe({ events: ["failover-completed"] }));
  expect(await lacks("alerts")).toBe("no-webhook");
  const webhook = await subscribe();
  await until(isEmpty, webhook);
  expect(await lacks("alerts")).toBeNull();
  await setAnswers(webhook.box, 500);
  await causeEvent("ann");
  await until(isTried(1), webhook);
  expect(await lacks("alerts")).toBe("undelivered");
});

it("a webhook that was never sent anything is reported as untested, not as failing", async () => {
  await foundedService();
  await subscribe({ events: ["problem-raised"] });
  expect(await lacks("alerts")).toBe("untested");
});

it("the production check calls the coordinator's backup outdated after a token is created, and missing after a standby is added", async () => {
  await foundedService();
  const backUp = () => ask("/v1/copies/alpha/backups", { body: {} });
  await ask("/v1/copies/alpha");
  expect(await lacks("coordinator-backup")).toBe("no-backup");
  await backUp();
  expect(await lacks("coordinator-backup")).toBeNull();
  await causeEvent("ann");
  expect(await lacks("coordinator-backup")).toBe("outdated");
  await backUp();
  const [own, other] = ["https://mon1", "https://mon2"].map((url) => ({ url, ca: null }));
  await ask("/v1/copies/alpha/pair", {
    method: "PUT",
    body: { pair: { id: 1, own, other, isEnded: false }, other: null },
  });
  expect(await lacks("coordinator-backup")).toBe("no-backup");
});

it("plain `validate` warns if the last coordinator backup lacks the token of a host that was added since", async () => {
  await foundedService();
  const isWarned = async () => (await (await ask(`${ALPHA}/readiness`)).text()).includes("coordinator-backup-outdated");
  const backUp = () => ask("/v1/copies/alpha/backups", { body: {} });
  await ask(`${ALPHA}/routers`, { body: { name: "app8" } });
  expect(await isWarned()).toBe(false);
  await backUp();
  expect(await isWarned()).toBe(false);
  await ask(`${ALPHA}/routers`, { body: { name: "app9" } });
  expect(await isWarned()).toBe(true);
  await backUp();
  expect(await isWarned()).toBe(false);
});
