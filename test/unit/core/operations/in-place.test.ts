/** Who may overwrite a member's old data when a second copy does not fit. Spec: RECOVER-6 */
import { expect, test } from "vitest";
import { activePrimary } from "#shared/core/cluster/members/datasources.ts";
import { listProblems } from "#shared/core/cluster/problems/problems.ts";
import type { FailedRecovery } from "#shared/core/cluster/problems/member.ts";
import type { OperatorRequest } from "#shared/core/cluster/state/state.ts";
import { type Command, UNKNOWN_HEALTH } from "#shared/domain/messages.ts";
import { ask, type Cluster, MEMBERS, runningCluster } from "../builders.ts";
import { failing, further, killServer, live, liveUntil, say, serverOf } from "../living.ts";

const RECOVER = { kind: "datasource-recover", member: "db1" } as const;
const PROVISION = { kind: "datasource-provision", member: "db1", from: null } as const;

/** db2 has replaced db1, which has 4096 bytes of its own. */
function diverged({ hasThirdCopy = true } = {}): Cluster {
  const cluster = runningCluster();
  for (const host of MEMBERS) say(cluster, host, { rebuild: { method: "clone", hasData: true } });
  killServer(cluster, "db1");
  liveUntil(cluster, () => activePrimary(cluster.state) === "db2");
  const own = serverOf(cluster, "db1").position;
  say(cluster, "db1", { server: { position: own && { ...own, lsn: further(own.lsn, 0x1000) } } });
  if (!hasThirdCopy) for (const host of ["db3", "db4"]) say(cluster, host, { server: { isDamaged: true } });
  live(cluster, 500);
  return cluster;
}

/** Returns the first command that would replace db1's data. */
function firstRepair(cluster: Cluster, request: OperatorRequest): Command | undefined {
  const repairs: Command[] = [];
  ask(cluster, request);
  liveUntil(cluster, () => repairs.length > 0, {
    obey: (_, command) => {
      if (command.kind !== "rebuild" && command.kind !== "provision") return undefined;
      repairs.push(command);
      return failing(command, "clone-failed");
    },
  });
  return repairs[0];
}

test("if two other members have intact data, a diverged member may be rewound in place when its disk has no room for a clone", () => {
  expect(firstRepair(diverged(), RECOVER)).toMatchObject({ kind: "rebuild", inPlace: "if-no-room" });
});

test("a rebuild or clone may overwrite a member's data in place only with --in-place, if the primary has the only intact copy", () => {
  const pair = () => diverged({ hasThirdCopy: false });
  expect(firstRepair(pair(), RECOVER)).not.toHaveProperty("inPlace");
  expect(firstRepair(pair(), PROVISION)).not.toHaveProperty("inPlace");
  expect(firstRepair(pair(), { ...RECOVER, inPlace: true })).toMatchObject({ kind: "rebuild", inPlace: "always" });
  expect(firstRepair(pair(), { ...PROVISION, inPlace: true })).toMatchObject({ kind: "provision", inPlace: "always" });
});

test("`ls` keeps naming --in-place after a clone did not fit, although later attempts to start the server have failed", () => {
  const { state } = diverged({ hasThirdCopy: false });
  const endedWallMs = state.live.wallMs;
  const noRoom = { member: "db1", code: "provision-failed", detail: "", agentCode: "needs-room", endedWallMs } as const;
  const noStart = { member: "db1", code: "server-does-not-start", detail: "", endedWallMs } as const;
  const remedyAfter = (...newestFirst: FailedRecovery[]) =>
    listProblems(state, newestFirst).find(({ code }) => code === "recovery-failed")?.remedy;
  expect(remedyAfter(noStart, noStart, noRoom)).toContain("`datasource db1 provision --in-place`");
  // The disk may have been enlarged since a later clone has begun, or since the member's state has changed.
  expect(remedyAfter(noStart, { ...noRoom, agentCode: "clone-failed" }, noRoom)).toContain(
    "`datasource db1 provision`",
  );
  expect(remedyAfter(noStart, { ...noRoom, endedWallMs: 0 })).toContain("`datasource db1 provision`");
});

test("recovering a member whose data directory is missing is refused, with the advice to mount its volume", () => {
  const cluster = diverged();
  const troubles = [{ code: "data-missing" as const, detail: "/data" }];
  say(cluster, "db1", { server: { health: { ...UNKNOWN_HEALTH, troubles } } });
  live(cluster, 500);
  expect(ask(cluster, RECOVER).answer).toMatchObject({
    refusal: { detail: expect.stringContaining("mount its volume") },
  });
});
