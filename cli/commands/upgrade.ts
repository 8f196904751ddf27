/** `upgrade`: a major upgrade of PostgreSQL. */
import { failure, usageFailure } from "../failure.ts";
import type { Session } from "../session.ts";
import { confirmExpert, submitAndFollow } from "../submit.ts";
import { COMMAND_DEFAULTS, type CommandSpec, formatUsage } from "./command.ts";

const planOf = (version: number): string => `
The upgrade will:
  1. make clients wait, and stop the primary;
  2. run pg_upgrade --link there, once a replica has every commit. If that fails, the replica takes over;
  3. open the primary with PostgreSQL ${version}. From then on there is no way back without a loss;
  4. upgrade the replicas with links to their own files, renew the statistics, and take a backup.
Unlogged tables are empty afterwards, as after any restart.

`;

const FINISH_WARNING =
  "\nThis deletes the data directory and configuration of the version that is no longer in use, on every member.\n\n";

export const UPGRADE: CommandSpec = {
  ...COMMAND_DEFAULTS,
  name: "upgrade",
  operands: "to VERSION | finish | undo",
  summary: "upgrade PostgreSQL to a later major version",
  details: [
    "Install the new version and your extensions on every member first. `upgrade to 18` checks the hosts, rehearses on a",
    "copy of the schema, says how long clients will wait, and asks. Until the new primary opens, a failure or `cancel` ends",
    "on the old version with every commit. If it has left something undone, run it again.",
    "`finish` deletes the old directories. `undo` is for a new primary that is lost before any replica has followed it.",
  ],
  example: "upgrade to 18",
  options: [{ flags: "--check", summary: "only check and rehearse; nothing is changed" }],
  complete: (before) => (before.length === 0 ? ["to", "finish", "undo"] : []),
  run: async (call, session) => {
    const [words, check] = [call.operands.join(" ").toLowerCase(), call.options["check"] === true];
    const version = /^to (\d{2,3})$/.exec(words)?.[1];
    if (version !== undefined) return upgradeTo(session, Number(version), check);
    if (words !== "finish" && words !== "undo")
      throw usageFailure("name a major version, as in `upgrade to 18`", formatUsage(UPGRADE));
    if (check) throw usageFailure("--check is only for `upgrade to`", formatUsage(UPGRADE));
    if (words === "finish") await confirmExpert(session, "upgrade finish", FINISH_WARNING);
    await submitAndFollow(session, { label: `upgrade ${words}`, command: { command: `upgrade-${words}` } });
  },
};

/** The upgrade checks the hosts itself, so a check of its own is needed only for the question. */
async function upgradeTo(session: Session, version: number, isOnlyCheck: boolean): Promise<void> {
  const label = `upgrade to ${version}`;
  const submit = (check: boolean) =>
    submitAndFollow(session, { label, command: { command: "upgrade", version, check } });
  const mustAsk = !session.isAssumingYes && !session.state.isExpert;
  if (isOnlyCheck) return submit(true);
  if (mustAsk && !session.screen.ask)
    throw failure(
      "needs-confirmation",
      `there is no terminal to confirm '${label}'`,
      "add --check to rehearse, or --yes",
    );
  if (mustAsk) await submit(true);
  await confirmExpert(session, label, planOf(version));
  await submit(false);
}
