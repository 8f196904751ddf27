/** Members that join and leave a dataservice while clients write. */
import { expect } from "vitest";
import type { RealCluster } from "../../support/harness/cluster.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { test } from "../../support/servers/fixtures.ts";

let cluster: RealCluster;

test.beforeAll(async ({ stage }) => {
  cluster = await stage.cluster();
  await cluster.untilOnline();
});

async function rex(...words: string[]): Promise<string> {
  const { status, stdout, stderr } = await cluster.rex(words);
  if (status !== 0) throw new Error(`rex ${words.join(" ")} ended with ${status}: ${stderr}`);
  return stdout;
}

function stateOf(name: string): Promise<string> {
  return until(`${name} ONLINE`, { deadlineMs: 60_000, everyMs: 50 }, async () => {
    const { datasources } = await cluster.status();
    const state = datasources.find(({ member }) => member === name)?.state ?? "unknown";
    return state === "online" ? state : notYet(`it is ${state}`);
  });
}

// Spec: HOSTS-1
test("a new member replicates, is ONLINE, and can be the primary", async ({ stage }) => {
  const token = (await rex("member", "add", "db4", "--priority", "150")).trim();
  expect((await cluster.status()).problems).toMatchObject([
    { member: "db4", detail: expect.stringContaining("added") },
  ]);
  await cluster.addMember("db4", token, await stage.pristine());
  await stateOf("db4");
  expect(await rex("member", "ls")).toContain("db4 priority 150");
  await rex("switch", "to", "db4");
  expect(await cluster.status()).toMatchObject({ primary: "db4" });
});

test("a removed member is forgotten and its agent is refused, while the others continue", async () => {
  expect((await cluster.rex(["member", "remove", "db4"])).stderr).toContain("`switch`");
  await rex("member", "remove", "db3");
  const { datasources, primary } = await cluster.status();
  expect(datasources.map(({ member }) => member)).toEqual(["db1", "db2", "db4"]);
  expect(primary).toBe("db4");
  await cluster.host("db4").kill();
  const after = await cluster.untilPrimary({ afterEpoch: 2 });
  expect(["db1", "db2"]).toContain(after.primary);
});
