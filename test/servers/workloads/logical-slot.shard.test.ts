/** A logical replication slot that no replica has a copy of. Spec: SLOT-1 */
import { expect, test } from "vitest";
import { runScript } from "../../../cli/run.ts";
import { parseScript } from "../../../cli/script.ts";
import { createSessionState, type Screen } from "../../../cli/session.ts";
import { POSTGRES } from "../../support/harness/database.ts";
import { query } from "../postgres/members.ts";
import { until } from "../../support/harness/until.ts";
import { clusterOf } from "./cluster.ts";

test("every command that causes a switch asks for confirmation if a logical slot would be lost, and names that slot", async () => {
  const cluster = await clusterOf(POSTGRES, { count: 2, lines: ["wal_level = logical"] });
  async function type(line: string, answer: string): Promise<string> {
    let said = "";
    const print = (text: string) => (said += text);
    const screen = { write: print, note: print, width: () => 200, ask: async () => answer } as unknown as Screen;
    const console = { screen, state: createSessionState(), environment: cluster.rexEnvironment(), flags: {} };
    await runScript(console, parseScript(line), new AbortController().signal);
    return said;
  }
  async function createSlot(member: string, slot: string): Promise<void> {
    await query(cluster.member(member), `SELECT pg_create_logical_replication_slot('${slot}', 'pgoutput')`);
    await until("its report", async () =>
      (await cluster.status()).datasources.some((each) => each.member === member && each.logicalSlots?.includes(slot)),
    );
  }
  const BEFORE_AND_AFTER = /LACKS THESE LOGICAL REPLICATION SLOTS: cdc[^]*HAVE NOT MOVED: cdc/;

  await createSlot("db1", "cdc");
  for (const line of ["switch", "switch to db2", "restart --rolling", "config set shared_buffers=24MB --restart"])
    expect(await type(line, "n")).toMatch(/db2 lacks cdc[^]*was not carried out/);
  expect(await cluster.status()).toMatchObject({ primary: "db1" });
  expect(await type("restart --rolling", "y")).toMatch(BEFORE_AND_AFTER);

  // The former primary's slot of that name is no copy. A script is not asked.
  await cluster.untilOnline();
  await createSlot("db2", "cdc");
  const { status, stdout } = await cluster.rex(["config", "set", "shared_buffers=24MB", "--restart"]);
  expect({ status, stdout }).toEqual({ status: 0, stdout: expect.stringMatching(BEFORE_AND_AFTER) });
});
