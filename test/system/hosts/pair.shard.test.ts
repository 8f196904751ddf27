/** docs/install/pair.md, on fresh hosts, with the coordinator on a small host and backups in a directory. */
import { afterAll, beforeAll, beforeEach, describe, expect, onTestFinished, test } from "vitest";
import { whyNoHosts } from "../../support/harness/hosts/hosts.ts";
import { startReceiver } from "../../support/harness/hosts/production.ts";
import { STORAGE } from "../../support/harness/hosts/storage.ts";
import { type Pair, PairWithSmallHost } from "./pair.ts";

describe("a pair, with the coordinator on a small host", { timeout: 900_000 }, () => {
  let pair: Pair;

  beforeEach(({ onTestFailed }) =>
    onTestFailed(async () => void process.stdout.write(`${await pair.evidence()}\n${await pair.journals()}`)),
  );

  beforeAll(async () => {
    const why = whyNoHosts();
    if (why !== null) throw new Error(`no test hosts: ${why}`);
    pair = new PairWithSmallHost("postgres");
    pair.storage = STORAGE;
    await pair.powerOn();
  }, 1_200_000);

  afterAll(() => pair?.remove());

  test("passes the production check after the 16 commands of the manual's installation page", async () => {
    onTestFinished(startReceiver(pair));
    await pair.typePage("1.");
    await pair.typePage("2.", { only: "mon1" });
    expect(await pair.typePage("3.")).not.toContain("Left to you");
    expect(await pair.typePage("5.")).not.toContain("Left to you");
    await pair.typePage("6.");
    expect(await pair.typePage("7.")).toContain("alpha lacks nothing for production");
    expect(pair.commandCount).toBe(16);
    expect(await pair.moves()).toEqual([]);
    expect(await pair.typePage("Connect")).toContain(pair.at.db1.address);
  });

  test("a second run of setup with the same arguments changes nothing, and a run with a missing backup directory is refused", async () => {
    const { db1 } = pair.at;
    const join = (storage: string) =>
      db1.run(`rex agent setup --join --backups ${storage} --apply`, pair.findJoinLine("db1"));
    expect(await join("/mnt/backups")).toMatchObject({
      status: 0,
      output: expect.stringMatching(/[Nn]othing was changed/),
    });
    expect(await join("/mnt/none")).toMatchObject({ status: 1, output: expect.stringContaining("no such directory") });
  });

  test("fails over when the host of both the primary and the standby coordinator is lost", async () => {
    await pair.rex("switch to db2");
    await pair.settled();
    pair.application = "db1";
    await pair.startWriting();
    await pair.losesNothing("a pair, power off", async () => {
      await pair.at.db2.powerOff();
      await pair.untilPrimary("db1");
    });
    expect(await pair.moves()).toEqual(["switch succeeded", "failover succeeded"]);
  });
});
