/** Whether the operator has anything left to do. `verify.ts` then checks the servers' data, and does not trust `ls`. */
import type { Status } from "#shared/protocol/api.ts";
import type { Testbed } from "./testbed.ts";

const MAX_WRITE_AGE_MS = 3_000;
/** These ask for no repair of a member: they tell of the past, or end by themselves after minutes. */
const LASTING = new Set(["writes-lost", "process-restarted", "slot-let-go", "archive-lacks-wal"]);

export function findDefects({ writer, usualProblems }: Testbed, status: Status): string[] {
  const { primary, operation, datasources, durability, problems } = status;
  const defects = datasources.flatMap(({ member, state, cause, replicator }) => {
    if (state !== "online") return [`${member} is ${state} (${cause})`];
    const isReplicating = replicator.state === "online" && (member === primary || replicator.upstream === primary);
    return isReplicating ? [] : [`the replicator of ${member} is ${replicator.state}`];
  });
  if (primary === null) defects.push("there is no primary");
  if (operation) defects.push(`${operation.kind} is at the step ${operation.step}`);
  if (!durability.settled || durability.doubt) defects.push("the durability is not settled");
  if (performance.now() - writer.lastWriteMs > MAX_WRITE_AGE_MS) defects.push("clients cannot write");
  const open = problems.filter(
    ({ code, severity }) => severity !== "info" && !LASTING.has(code) && !usualProblems.includes(code),
  );
  return open.length === 0 ? defects : [...defects, "ls shows problems"];
}
