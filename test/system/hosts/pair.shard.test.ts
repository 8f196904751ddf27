/** docs/install/pair.md, with the coordinator on a small host. */
import { afterAll, beforeAll, beforeEach, describe, expect, onTestFinished, test } from "vitest";
import { whyNoHosts } from "../../support/harness/hosts/hosts.ts";
import { ALLOW_RECEIVER, startReceiver } from "../../support/harness/hosts/production.ts";
import { allowSsh } from "../../support/harness/hosts/ssh.ts";
import { Pair } from "./pair.ts";

class PairWithSmallHost extends Pair {
  /** `powerOn` has run `npm run package` outside, because a test host cannot download anything. */
  protected override typeAtDesk(line: string): Promise<string> {
    return this.at.mon1.type(line === "npm run package" ? "mkdir dist; ln -s /share dist/packages" : line);
  }
}

describe("a pair, with the coordinator on a small host", { timeout: 900_000 }, () => {
  let pair: Pair;

  beforeEach(({ onTestFailed }) =>
    onTestFailed(async () => void process.stdout.write(`${await pair.evidence()}\n${await pair.journals()}`)),
  );

  beforeAll(async () => {
    const why = whyNoHosts();
    if (why !== null) throw new Error(`no test hosts: ${why}`);
    pair = new PairWithSmallHost(["mon1"]);
    await pair.powerOn();
    const { mon1, db1, db2 } = pair.at;
    await allowSsh(mon1, [db1, db2]);
    await allowSsh(db2, [mon1]);
    for (const host of [mon1, db2]) await host.type(ALLOW_RECEIVER);
  }, 1_200_000);

  afterAll(() => pair?.remove());

  test("is ready for production after 15 commands", async () => {
    onTestFinished(startReceiver(pair));
    await pair.typePage("1.");
    await pair.typePage("2. Or");
    expect(await pair.typePage("3.")).not.toContain("Left to you");
    await pair.typePage("4.");
    expect(await pair.typePage("5.")).toContain("alpha lacks nothing for production");
    expect(pair.commandCount).toBe(15);
    expect(await pair.moves()).toEqual([]);
    expect(await pair.typePage("Connect")).toContain(pair.at.db1.address);
  });

  test("is unchanged by a second join, and refuses storage that is not mounted", async () => {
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
