/** Changes each setting on one replica alone. `validate` must name it. Spec: ALIKE-2 */
import { isCommonSetting, settingKind } from "#shared/domain/host-settings.ts";
import type { EngineName } from "#shared/domain/position.ts";
import type { Readiness } from "#shared/protocol/readiness.ts";
import { getErrorCode } from "../../../agent/engine/binlog/connection/connection.ts";
import { DATASERVICE, FIRST_PRIMARY, type RealCluster } from "../../support/harness/cluster.ts";
import type { Stage } from "../../support/harness/stage.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { bisect } from "./bisect.ts";
import { openClient } from "./client.ts";
import { LEFT_OUT } from "./left-out.ts";
import type { Change } from "./plan.ts";
import { configure, withBareServer } from "./server.ts";
import { readVariables, type Setting } from "./settings.ts";
import { isMentionedIn } from "./sweep.ts";
import { GIVEN, NO_START, OTHER } from "./values.ts";

const REPLICA = "db2";
const WAIT = { deadlineMs: 90_000, everyMs: 100 };
const READ_ONLY = 1_238;
/** The errors for a variable that is set at a start, or while replication is stopped. */
const NOT_NOW = new Set<unknown>([READ_ONLY, 1_198, 1_290, 3_017]);

/** Where 0 switches these off, 1 would keep the server from working. */
const LIMIT = /timeout|limit|^max_|_time$/;

/** The reader of profiles leaves out the first, and the second beside `sync_replication_slots`, which is swept. */
const NOT_COMPARED = new Set(["wal_log_hints", "hot_standby_feedback"]);

/**
 * - `named`: `validate` names it, in a finding or a warning
 * - `ignored`: the server kept its former value
 * - `refused`: the server takes no other value, or does not answer its agent with it
 * - `missed`: the members differ in it, and `validate` is silent
 */
export type Outcome = "named" | "ignored" | "refused" | "missed";

/** For each setting that members have in common, its values to try; and why the others are left out. */
export function oneMemberPlan(engine: EngineName, settings: readonly Setting[]) {
  const plan = { swept: [] as Change[][], leftOut: [] as { name: string; reason: string }[] };
  for (const setting of settings) {
    const { name, kind, isOption } = setting;
    const values = kind === "fixed" ? [] : otherValues(engine, setting);
    const excuse = LEFT_OUT.find((row) => row[engine]?.test(name))?.reason;
    const leave = (reason: string) => plan.leftOut.push({ name, reason });
    if (!isCommonSetting(engine, name)) leave(`its kind is '${settingKind(engine, name)}'`);
    else if (NOT_COMPARED.has(name)) leave("setup or the agent may set it on some members");
    else if (NO_START[engine].includes(name)) leave("the harness's server would not start with another value");
    else if (excuse !== undefined && !(name in OTHER[engine]) && !(name in GIVEN[engine])) leave(excuse);
    else if (values.length === 0) leave("nothing gives it another value");
    else plan.swept.push(values.map((value) => ({ name, value, isOption })));
  }
  return plan;
}

/** Mild ones, with which a server still works: any other value shows whether a setting is compared. */
function otherValues(engine: EngineName, { name, kind, value, values }: Setting): string[] {
  const given = OTHER[engine][name];
  if (given !== undefined) return [given];
  if (kind !== "number")
    return (GIVEN[engine][name] ?? values).filter((each) => each.toLowerCase() !== value.toLowerCase());
  const [min = 0, max = 0] = values.map(Number);
  const now = Number(value);
  const near = now > 0 ? [now * 2, now + 1, Math.floor(now / 2), now / 2] : [LIMIT.test(name) ? 100_000 : now + 1, max];
  return [...new Set(near)]
    .filter((each) => each !== now && each >= min && each <= Math.min(max, 2 ** 53))
    .map(String)
    .concat(now > 2 ** 53 ? [String(2 ** 40)] : []);
}

/** First what the running replica accepts, and then, by one restart, the rest. */
export async function sweepOneMember(
  stage: Stage,
  swept: readonly Change[][],
  say: (text: string) => void,
): Promise<Map<string, Outcome>> {
  const outcomes = new Map(swept.flat().map(({ name }): [string, Outcome] => [name, "refused"]));
  const cluster = await stage.cluster({ count: 2 });
  const judge = async (changes: readonly Change[], how: string) => {
    if (changes.length === 0) return;
    const found = await validated(cluster, changes);
    for (const [name, outcome] of found) outcomes.set(name, outcome);
    say(`${how}: ${found.filter(([, outcome]) => outcome === "named").length} of ${changes.length} are named`);
  };
  await cluster.untilOnline();
  const before = await namedBy(cluster);
  if (before.size > 0) throw new Error(`members that are alike are said to differ in ${[...before].join(", ")}`);
  const { accepted, rest } = await setWhileRunning(cluster, swept);
  await judge(accepted, "set while it runs");
  const filed = await withoutRefused(stage, rest, say);
  const host = cluster.host(REPLICA);
  await host.endAgent();
  await host.stopServer();
  configure(cluster.member(REPLICA), await stage.pristine(), filed);
  await host.start();
  await until(`the profile of ${REPLICA}`, WAIT, async () => {
    const { differences = null, unread = "" } = (await cluster.client.differences(DATASERVICE)).members[1] ?? {};
    const isNew = differences?.some(({ name }) => filed.some((change) => change.name === name)) === true;
    return (unread === "" && isNew) || notYet(unread || "it is as before");
  });
  await judge(filed, "set in its file");
  return outcomes;
}

/** `rest`: a value of each option that cannot be set now. PostgreSQL takes all from its file. */
async function setWhileRunning(cluster: RealCluster, swept: readonly Change[][]) {
  const { engine } = cluster.database;
  const { ask, close } = openClient(engine, { member: cluster.member(REPLICA) }, []);
  const accepted: Change[] = [];
  const rest: Change[] = [];
  for (const changes of swept) {
    for (const change of changes) {
      const literal = /^-?[\d.]+$/.test(change.value) ? change.value : `'${change.value}'`;
      const errno =
        engine === "postgres"
          ? READ_ONLY
          : await ask(`SET GLOBAL ${change.name} = ${literal}`).then(() => null, getErrorCode);
      if (errno === null) accepted.push(change);
      else if (NOT_NOW.has(errno) && change.isOption) rest.push(change);
      else continue;
      break;
    }
  }
  close();
  return { accepted, rest };
}

async function withoutRefused(
  stage: Stage,
  changes: readonly Change[],
  say: (text: string) => void,
): Promise<Change[]> {
  const place = { pristine: await stage.pristine(), tempdir: stage.tempdir };
  const attempt = async (some: readonly Change[]) => {
    const started = await withBareServer(place, some, ({ whyUnread }) => whyUnread());
    return "refused" in started ? started.refused : started.result;
  };
  let left = [...changes];
  while (left.length > 0) {
    const failure = await attempt(left);
    if (failure === null) break;
    const [culprit] = (await bisect(left, failure, attempt, isMentionedIn(failure)))?.items ?? [];
    if (!culprit) throw new Error(`no value is to blame: ${failure}`);
    say(`refused ${culprit.name}=${culprit.value}: ${failure.slice(0, 200)}`);
    left = left.filter((change) => change !== culprit);
  }
  return left;
}

async function validated(cluster: RealCluster, changes: readonly Change[]): Promise<[string, Outcome][]> {
  const [named, differs] = [await namedBy(cluster), await differing(cluster, changes)];
  return changes.map((change) => {
    // MySQL has many variables under a former name, too.
    const names = [change.name, change.name.replace("slave", "replica").replace("master", "source")];
    return [
      change.name,
      names.some((name) => named.has(name)) ? "named" : differs.includes(change) ? "missed" : "ignored",
    ];
  });
}

async function namedBy(cluster: RealCluster): Promise<Set<string>> {
  const { findings, warnings = [] } = JSON.parse((await cluster.rex(["validate", "--json"])).stdout) as Readiness;
  const details = [...findings, ...warnings]
    .filter(({ code }) => code.startsWith("members-differ"))
    .map(({ facts }) => facts?.["names"]);
  return new Set(details.flat().map(String));
}

/** By the servers' own answers. PostgreSQL takes a value, or does not start. */
async function differing(cluster: RealCluster, changes: readonly Change[]): Promise<readonly Change[]> {
  const { engine } = cluster.database;
  if (engine === "postgres") return changes;
  const read = (name: string) => {
    const { ask, close } = openClient(engine, { member: cluster.member(name) }, changes);
    return readVariables(ask).finally(close);
  };
  const [first, second] = [await read(FIRST_PRIMARY), await read(REPLICA)];
  return changes.filter(({ name }) => first.get(name) !== second.get(name));
}
