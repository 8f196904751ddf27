/** Jobs through the API, with agents of this protocol version and of the one before. Spec: JOB-1 */
import { describe, expect } from "vitest";
import { newJobRun } from "#shared/domain/jobs.ts";
import { zBackups } from "#shared/protocol/backups.ts";
import { zReadiness } from "#shared/protocol/readiness.ts";
import { it } from "./fixtures.ts";
import { ask, send } from "./service.ts";
import { OLDEST_PROTOCOL_VERSION, PROTOCOL_VERSION } from "#shared/domain/version.ts";

const ALPHA = "/v1/dataservices/alpha";
const TOOL = { tool: "command", needsPrimary: false, canRestore: true } as const;
const results = [{ name: "fsync", code: "fsync-off", level: "fail" as const, found: "off", remedy: "turn it on" }];

describe.for([OLDEST_PROTOCOL_VERSION, PROTOCOL_VERSION])("an agent of protocol %i", (protocol) => {
  it("receives a requested readiness check and a requested backup in a poll's reply, and the API shows the results that it reports", async ({
    service,
  }) => {
    const { db2 } = service.members;
    db2.poll = { ...db2.poll, protocol, backup: TOOL };
    await db2.speak(send);
    expect((await ask(`${ALPHA}/checks`, { body: {} })).status).toBe(202);
    expect((await ask(`${ALPHA}/backups`, { body: { member: "db2" } })).status).toBe(202);
    await db2.speak(send);
    const given = db2.reply!.jobs;
    expect(given).toEqual({ check: expect.any(String), backup: expect.any(String) });

    const made = { ...newJobRun(given!.backup!), state: "done", label: "first" } as const;
    const checked = { ...newJobRun(given!.check!), state: "done", results } as const;
    db2.poll = { ...db2.poll, jobs: { backup: made, check: checked } };
    await db2.speak(send);
    await db2.speak(send);

    expect(db2.reply).not.toHaveProperty("jobs");
    expect(zBackups.parse(await (await ask(`${ALPHA}/backups`)).json()).backups).toMatchObject([
      { state: "done", label: "first" },
    ]);
    const { findings } = zReadiness.parse(await (await ask(`${ALPHA}/readiness`)).json());
    const facts = expect.objectContaining({ requirement: "fsync-off" });
    expect(findings).toContainEqual(expect.objectContaining({ member: "db2", check: "fsync", facts }));
  });
});
