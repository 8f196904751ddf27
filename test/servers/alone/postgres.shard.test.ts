import { createServer } from "node:http";
import { setTimeout as pause } from "node:timers/promises";
import { expect, onTestFinished, test } from "vitest";
import { POSTGRES } from "../../support/harness/database.ts";
import { until } from "../../support/harness/until.ts";
import { Alone, testAlone, TIMEOUT } from "./cases.ts";

testAlone(POSTGRES);

// Spec: ALONE-12
test(
  "a primary forced to run from an old disk image acknowledges no commit, even when its replica, which has more WAL, returns",
  TIMEOUT,
  async () => {
    const alone = await Alone.start(POSTGRES, 2, "block");
    const [primary, replica] = alone.members;
    await primary!.freeze();
    const putBack = alone.takeImage("db1");
    primary!.thaw();
    await alone.writer.more(50);
    await Promise.all([primary!.crash(), replica!.crash()]);
    putBack();
    await primary!.start();
    await until("the order to succeed", async () =>
      (await alone.agent("db1", "continue", "--without", "db2")).stdout.includes("the primary again"),
    );
    await alone.untilStatus("db1", /WAITING for db2/);
    const { lastWriteMs } = alone.writer;
    await replica!.start();
    // The replica connects again every five seconds.
    await pause(15_000);
    expect(alone.writer.lastWriteMs).toBe(lastWriteMs);
  },
);

test("`rex agent status` says that the coordinator refuses the agent's protocol version", TIMEOUT, async () => {
  const alone = await Alone.start(POSTGRES, 2);
  const refusal = { code: "unsupported-protocol", detail: "this coordinator speaks 1 to 6" };
  const older = createServer((_, response) => void response.writeHead(400).end(JSON.stringify(refusal)));
  const close = () => older.close().closeAllConnections();
  onTestFinished(close);
  older.listen(Number(new URL(alone.cluster.coordinator.url).port), "127.0.0.1");
  const screen = await alone.untilStatus("db1", /REFUSES this agent: this coordinator speaks 1 to 6/);
  expect(screen).toContain("Upgrade and restart the coordinator");
  expect(screen).not.toContain("NO ANSWER");
  close();
  await alone.untilStatus("db1", /NO ANSWER/);
});
