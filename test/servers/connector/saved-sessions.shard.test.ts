/** Saved sessions whose turn has not come when the primary changes again. Spec: KEEP-4 */
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from "vitest";
import { POSTGRES } from "../../support/harness/database.ts";
import type { RealMember } from "../../support/harness/postgres.ts";
import { openSession } from "../../support/harness/session.ts";
import { Stage } from "../../support/harness/stage.ts";
import { Rig, startServer } from "../../tools/moved-sessions/rig.ts";

/** More than are let in at a time. */
const NAMES = Array.from({ length: 20 }, (_, number) => `session-${number}`);
/** A saved session whose client sends nothing waits for a minute longer than `hold_timeout_ms`. */
const NEARLY_TOO_LONG_MS = 60_000;

let stage: Stage;
let server: RealMember;

beforeAll(async () => {
  stage = await Stage.open(() => {}, POSTGRES);
  server = await startServer(stage, POSTGRES);
});
afterAll(() => stage.end());

/** What each session says that it is named afterwards. */
async function namesAfter(story: (rig: Rig) => Promise<void>): Promise<string[]> {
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
  await story(rig);
  const answers = await Promise.allSettled(clients.map((client) => client.query("SHOW application_name")));
  return answers.map((answer) => (answer.status === "fulfilled" ? answer.value.rows[0].application_name : "cut"));
}

/** Each begins as soon as the one before is known. */
const elections = (kinds: string) => async (rig: Rig) => {
  for (const kind of kinds.split(" ")) {
    await rig.save();
    if (kind === "switch") rig.handOver();
    else rig.failOver();
  }
};

test("sessions that are waiting to be moved survive several switches in a row", async () => {
  expect(await namesAfter(elections("switch switch switch"))).toEqual(NAMES);
});

test.each(["switch failover", "switch failover switch"])(
  "sessions that are waiting to be moved are cut if a failover follows the switch: %s",
  async (kinds) => {
    expect(await namesAfter(elections(kinds))).toEqual(NAMES.map(() => "cut"));
  },
);

test("each further switch restarts the timeout of sessions that are still waiting to be moved", async () => {
  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout", "performance"] });
  onTestFinished(() => void vi.useRealTimers());
  const names = await namesAfter(async (rig) => {
    await rig.save();
    vi.advanceTimersByTime(NEARLY_TOO_LONG_MS);
    rig.handOver();
    rig.beginSwitch();
    vi.advanceTimersByTime(NEARLY_TOO_LONG_MS / 2);
    await elections("switch")(rig);
  });
  expect(names).toEqual(NAMES);
});
