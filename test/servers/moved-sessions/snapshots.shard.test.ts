/** While nothing fails, a client cannot tell the connector from a direct connection. Spec: KEEP-9 */
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { POSTGRES } from "../../support/harness/database.ts";
import { MARIADB } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { Stage } from "../../support/harness/stage.ts";
import { sample } from "../../tools/moved-sessions/compare.ts";
import { DISTURBANCES } from "../../tools/moved-sessions/disturbances.ts";
import type { Subject } from "../../tools/moved-sessions/history.ts";
import { SUBJECTS } from "../../tools/moved-sessions/subjects.ts";

const WORKLOAD = { account: "workload" };
const limitTo = (limit: string, value: number) => ({
  before: `alter user workload with ${limit} ${value}`,
  undo: `alter user workload with ${limit} 0; flush user_resources`,
});

describe.each([POSTGRES, MARIADB, MYSQL])("$title", (database) => {
  let stage: Stage;
  let subject: Subject;
  beforeAll(async () => {
    stage = await Stage.open(() => {}, database);
    subject = await SUBJECTS[database.engine](stage);
  }, 180_000);
  afterAll(async () => {
    try {
      await subject.close();
    } finally {
      await stage.end();
    }
  });

  test(
    "the connector's snapshots of session state change no query result, end no session and do not flood the log",
    { timeout: 600_000 },
    async () => {
      const { differences } = await sample(subject, 80, DISTURBANCES.snapshots);
      expect(differences).toEqual([]);
      expect(subject.rig.snapshots).toBeGreaterThan(80);
    },
  );

  const limited: [string, unknown[]][] =
    database === POSTGRES
      ? [
          [
            "no connection left",
            [{ before: "alter role app connection limit 1", undo: "alter role app connection limit -1" }],
          ],
        ]
      : [
          ["no connection left", [WORKLOAD, limitTo("max_user_connections", 1)]],
          ["an hourly quota", [WORKLOAD, limitTo("max_queries_per_hour", 1_000)]],
        ];

  test.each(limited)(
    "while an account has %s, the connector predicts that a failover would cut its session, with the reason `no-login`",
    async (_, history) => {
      // A new connector has read no catalog yet.
      const rig = await subject.rig.startAnother();
      const session = await subject.open(rig.port, history);
      onTestFinished(() => session.end().then(() => rig.close()));
      await rig.takeSnapshots();
      await expect
        .poll(() => JSON.stringify(rig.connector.report()), { timeout: 30_000 })
        .toContain('"reason":"no-login"');
      expect(rig.snapshots).toBe(0);
      const { undo } = history.at(-1) as { undo: string };
      await session.take(database === POSTGRES ? { other: undo } : { observe: undo });
      await rig.takeSnapshots();
      expect(rig.expectsSurvival).toBe(true);
    },
  );
});
