/** Saved sessions whose turn has not come when the primary changes again. Spec: KEEP-4 */
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { POSTGRES } from "../../../harness/database.ts";
import type { RealMember } from "../../../harness/postgres.ts";
import { openSession } from "../../../harness/session.ts";
import { Stage } from "../../../harness/stage.ts";
import { Rig, startServer } from "../histories/rig.ts";

/** More than are let in at a time. */
const NAMES = Array.from({ length: 20 }, (_, number) => `session-${number}`);

let stage: Stage;
let server: RealMember;

beforeAll(async () => {
  stage = await Stage.open(() => {}, POSTGRES);
  server = await startServer(stage, POSTGRES);
});
afterAll(() => stage.end());

/** What each session says that it is named after these elections, each of which begins as soon as the one before is known. */
async function namesAfter(elections: string[]): Promise<string[]> {
  const rig = await Rig.start({ database: POSTGRES, server, passwords: ["*:*:*:*:"] });
  onTestFinished(() => rig.close());
  const clients = await Promise.all(
    NAMES.map(async (name) => {
      const session = openSession(rig.port);
      onTestFinished(() => session.cut("over"));
      await session.client.connect();
      await session.client.query(`SET application_name = '${name}'`);
      return session.client;
    }),
  );
  for (const election of elections) {
    await rig.save();
    if (election === "switch") rig.handOver();
    else rig.failOver();
  }
  const answers = await Promise.allSettled(clients.map((client) => client.query("SHOW application_name")));
  return answers.map((answer) => (answer.status === "fulfilled" ? answer.value.rows[0].application_name : "cut"));
}

test("they outlast any number of switches", async () => {
  expect(await namesAfter(["switch", "switch", "switch"])).toEqual(NAMES);
});

test.each(["switch failover", "switch failover switch"])("they are cut by: %s", async (elections) => {
  expect(await namesAfter(elections.split(" "))).toEqual(NAMES.map(() => "cut"));
});
