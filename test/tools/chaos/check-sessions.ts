/** Judges what the application meets at its logins. */
import { clockOf, entriesOf, type Entry, type Login } from "./history.ts";

/** Between episodes every member must have let the application in within this time. */
const MAX_LOGIN_AGE_MS = 30_000;

/** Through the connector never. A member that is away, or that tries a change, may refuse one, but not once all is well. */
export function refusedLogins(history: readonly Entry[]): string[] {
  const refusals = entriesOf(history, "error")
    .filter(({ via, isRefusal }) => via === "connector" && isRefusal)
    .map(({ atMs, error }) => `at ${clockOf(atMs)}: ${error}`);
  const missing = atRest(history).flatMap(({ atMs, members, logins }) =>
    members
      .filter((member) => !logins.some(({ via }) => via === member))
      .map((member) => `at ${clockOf(atMs)} all was well, and ${member} let no session in`),
  );
  return [...refusals, ...missing].slice(0, 1);
}

/** The primary's sessions at any time, and those of all members between episodes. */
export function changedSessions(history: readonly Entry[]): string[] {
  const tuned = entriesOf(history, "start")[0]?.settings;
  if (!tuned) return [];
  const changes = entriesOf(history, "change");
  // A change that has not reported success may have taken effect or not.
  const allowed = ({ sentMs, atMs }: Login): string[] => {
    const last = changes.findLastIndex((change) => change.isDone && change.atMs < sentMs);
    const since = changes.slice(Math.max(last, 0)).filter((change) => change.atMs <= atMs);
    return [...(last < 0 ? [tuned.changing] : []), ...since.map(({ value }) => value)];
  };
  const rests = atRest(history);
  const judged = entriesOf(history, "login").filter(({ via }) => via === "connector");
  const wrong = [...judged, ...rests.flatMap(({ logins }) => logins)].flatMap((login) => {
    const { zone, isolation, changing } = login.settings;
    if (zone === tuned.zone && isolation === tuned.isolation && allowed(login).includes(changing)) return [];
    return `at ${clockOf(login.atMs)} a session on ${login.server} had ${zone}, ${isolation} and ${changing}; it expects ${tuned.zone}, ${tuned.isolation} and ${allowed(login).join(" or ")}`;
  });
  const unequal = rests
    .filter(({ logins }) => new Set(logins.map(({ settings }) => settings.changing)).size > 1)
    .map(({ atMs, logins }) => {
      const each = logins.map(({ server, settings }) => `${server} has ${settings.changing}`);
      return `at ${clockOf(atMs)} all was well, but ${each.join(", ")}`;
    });
  return [...wrong.slice(0, 1), ...unequal.slice(0, 1)];
}

/** The last login on each member before that time. */
export function lastLogins(history: readonly Entry[], atMs: number): Login[] {
  const recent = entriesOf(history, "login").filter(
    (login) => login.atMs <= atMs && login.atMs > atMs - MAX_LOGIN_AGE_MS,
  );
  return (entriesOf(history, "start")[0]?.members ?? []).flatMap(
    (member) => recent.findLast(({ via }) => via === member) ?? [],
  );
}

/** Nothing for the history of a run whose clients did not note their logins. */
function atRest(history: readonly Entry[]): { atMs: number; members: string[]; logins: Login[] }[] {
  const [start] = entriesOf(history, "start");
  if (!start?.settings) return [];
  return entriesOf(history, "well").map(({ atMs }) => ({
    atMs,
    members: start.members,
    logins: lastLogins(history, atMs),
  }));
}
