/** A client that connects just as a switch begins. Spec: KEEP-2 */
import { once } from "node:events";
import { connect } from "node:net";
import { setTimeout as pause } from "node:timers/promises";
import { expect, onTestFinished, test } from "vitest";
import { Stage } from "../../support/harness/stage.ts";
import { until } from "../../support/harness/until.ts";
import { startPostgres } from "../../tools/moved-sessions/postgres/subject.ts";

/** A startup message of protocol 3.0, with its length of 36 bytes. */
const LOGIN = "\0\0\0\u0024\0\u0003\0\0user\0app\0database\0postgres\0\0";

test("a client that has connected but sent nothing when a switch begins logs in on the new primary", async () => {
  const stage = await Stage.open(() => {});
  onTestFinished(async () => void (await stage.end()));
  const subject = await startPostgres(stage);
  onTestFinished(() => subject.close());
  const { rig } = subject;
  const client = connect(rig.port, "127.0.0.1");
  onTestFinished(() => void client.destroy());
  await until("the connector has accepted the client", () => rig.connector.hasClients);
  // The switch may now stop the old primary, because no session is left to save.
  expect(await rig.save()).toBe(0);
  const answer = once(client, "data").then(([bytes]) => String(bytes)[0]);
  client.write(LOGIN);
  expect(await Promise.race([answer, pause(1_000, "waits")])).toBe("waits");
  rig.handOver();
  expect(await answer).toBe("R");
});
