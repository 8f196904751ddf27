/** Commands that operators know from other consoles but that rex does not have, and what to use instead. */
import { failure, type Failure } from "../failure.ts";

const COPY = "`datasource MEMBER provision` copies another member";

const ALTERNATIVES: Record<string, string> = {
  status: "`ls` shows the dataservice",
  list: "`ls` shows the dataservice",
  topology: "`show topology` shows which member replicates from which",
  history: "`events` and `operations` show what has happened",
  switchover: "`switch` moves the primary",
  promote: "`failover` promotes a replica in place of a FAILED primary, and `switch` moves a healthy one",
  standby: `\`switch\` moves the primary, \`failover\` promotes a replica in place of a FAILED one, and ${COPY}`,
  node: "`validate` says what would stop a failover, and `datasource MEMBER recover` brings a former primary back",
  reinit: COPY,
  tprovision: COPY,
  rejoin: "`datasource MEMBER recover` brings a former primary back",
  pause: "`set policy maintenance` stops automatic failovers",
  resume: "`set policy automatic` allows automatic failovers again",
  "edit-config": "`set NAME VALUE` changes a setting of the dataservice, `config set NAME VALUE` one of the servers",
  "show-config": "`settings` shows the dataservice's settings, `config` those of the servers",
  reload: "run `SELECT pg_reload_conf()` on the server; `systemctl restart interrex-agent` has the agent read its file",
  shun: "name the member: `datasource MEMBER shun`",
  welcome: "name the member: `datasource MEMBER welcome`",
  drain: "name the host: `datasource MEMBER drain` or `router HOST drain`",
  trepctl: "`replicator MEMBER status` shows the replication of a member; `offline` and `online` stop and start it",
  logical: "every session is in logical mode; `exit` leaves expert mode with the session",
  physical: "there is no mode for single processes: use the host's service manager",
  admin: "there is nothing to administer in the console: use the coordinator's API",
  restore: "name the member: `datasource MEMBER restore`. For an earlier time, see docs/operate/point-in-time.md",
  "datasource drop": "`member remove NAME`",
  "datasource set": "`member set NAME priority N`",
};

/** Returns the Failure for a known but unsupported command, or null for any other word. */
export function unsupportedCommandFailure(word: string): Failure | null {
  if (!Object.hasOwn(ALTERNATIVES, word)) return null;
  return failure("not-carried", `'${word}' is not a command of this console`, ALTERNATIVES[word] ?? "");
}

/** The unsupported commands that are a single word, for spelling suggestions. */
export const UNSUPPORTED_COMMANDS: readonly string[] = Object.keys(ALTERNATIVES).filter((word) => !word.includes(" "));
