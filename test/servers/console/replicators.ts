/** `replicator`, `cluster` and the commands that go with them: one story, for every engine. */
import { beforeAll, expect, it } from "vitest";
import type { Story } from "./story.ts";

export function tellOfReplicators(storyOf: () => Story): void {
  const hasRow = async (member: string, n: number) =>
    (await storyOf().sqlOn(member, `select n from story where n = ${n}`)).length === 1;

  beforeAll(() => storyOf().calm());

  // Spec: REPLICATOR-1, REPLICATOR-3
  it("`replicator db3 offline` stops db3's replication, `ls` shows that, and a heartbeat does not wait for db3", async () => {
    const story = storyOf();
    expect(await story.play("replicator-offline")).toBe(0);
    await story.sql("insert into story values (501)");
    expect(await story.play("heartbeat-without-one")).toBe(0);
    expect([await hasRow("db2", 501), await hasRow("db3", 501)]).toEqual([true, false]);
    await story.untilPage("replicator-stopped");
  });

  // Spec: REPLICATOR-2
  it("a console script restarts db3's replication, and its `cluster flush` returns once db3 has caught up", async () => {
    const script = "cd ..; use alpha; replicator db3 online; cluster flush; replicator db3 status";
    const { status, stdout, stderr } = await storyOf().cluster.rex([], { stdin: script });
    expect({ status, stderr }).toEqual({ status: 0, stderr: "" });
    expect(await hasRow("db3", 501)).toBe(true);
    expect(stdout).toMatch(/^Replicator 'db3' is now ONLINE\n/);
    const [, flushed] = /^FLUSH OF 'db1@alpha' AT (\d+) REACHED 2 OF 2 SLAVES$/m.exec(stdout) ?? [];
    const [, applied] = /^appliedLastSeqno +: (\d+)$/m.exec(stdout) ?? [];
    expect(Number(applied)).toBeGreaterThanOrEqual(Number(flushed));
    expect(stdout).toMatch(/^master +: db1\n(?:.*\n)+state +: ONLINE\n$/m);
  });
}
