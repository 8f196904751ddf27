/**
 * A remedy that is a command or a line is typed by a test, or this file says why not. Lines of source that hold a command are
 * counted, so one more fails here: give it a case in the test that is named and raise the number, or add a reason.
 */
import { existsSync, globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";

const ROOT = join(import.meta.dirname, "..", "..");
const SOURCES = [
  "agent/check/*.ts",
  "agent/engine/*/check.ts",
  "agent/engine/*/check/*.ts",
  "shared/core/cluster/problems/*.ts",
];

const COMMANDS = [
  // Between backticks in a text.
  /\\`[a-z][^`]*\\`|(?:^|[\s(])"[^"]*`[a-z][^`"]*`[^"]*"/i,
  /\b(?:ALTER|GRANT|REVOKE|CREATE ROLE|FLUSH|PURGE BINARY|RESET SLAVE|CHANGE MASTER|SET GLOBAL|SELECT pg_(?:reload|drop))/,
  /\b(?:chmod|chown|systemctl|timedatectl|pg_ctl\w*|openssl|kill|rm|rex) [-$\w]/,
  /\bsetting(?:AtStart)?\(|\b(?:write|set) \S+ = |\b(?:this|the) line\b|\badd (?:to|")|\$\{RELOAD\}/,
];

const POSTGRES = "test/live/remedies/postgres.test.ts";
const MARIADB = "test/live/remedies/mariadb.test.ts";
const CORE = "test/cli/remedies.test.ts";
const VALIDATE = "test/live/validate.test.ts";

/** By the end of a file's path: the test that types its remedies, and how many of its lines hold one. */
const TYPED: Record<string, [test: string, lines: number]> = {
  "postgres/check.ts": [POSTGRES, 1],
  "check/among.ts": [POSTGRES, 1],
  "check/archive.ts": [POSTGRES, 1],
  "check/logins.ts": [POSTGRES, 4],
  "check/mend.ts": [POSTGRES, 2],
  "check/own-rule.ts": [POSTGRES, 1],
  "check/rebuild.ts": [POSTGRES, 2],
  "check/refusals.ts": [POSTGRES, 5],
  "check/rewind-source.ts": [POSTGRES, 1],
  "check/room.ts": [POSTGRES, 1],
  "check/settings.ts": [POSTGRES, 9],
  "check/slot-copies.ts": [POSTGRES, 4],
  "check/slots.ts": [POSTGRES, 2],
  "check/tls-files.ts": [POSTGRES, 1],
  "check/unanswered.ts": [POSTGRES, 3],
  "check/coordinator.ts": [VALIDATE, 1],
  "check/results.ts": [VALIDATE, 1],
  "mariadb/check.ts": [MARIADB, 5],
  "problems/dataservice.ts": [CORE, 4],
  "problems/member.ts": [CORE, 7],
  "problems/obstacles.ts": [CORE, 1],
  "problems/recovery.ts": [CORE, 1],
  "problems/refused.ts": [CORE, 2],
  "problems/server.ts": [CORE, 4],
  "problems/succession.ts": [CORE, 11],
};

/** Why not, and a piece of each line that this is true of. */
const NOT_TYPED: Record<string, string[]> = {
  "it only shows something, or the line is no remedy": [
    "rex agent --check",
    "Type `validate`",
    "SHOW GRANTS",
    "systemctl cat",
    "openssl x509",
    "waits for ever",
    "An operator has chosen",
    "`recover` refuses",
  ],
  "it changes the machine that runs the tests": [
    "timedatectl",
    "systemctl disable",
    "systemctl edit",
    "systemctl mask",
    "pg_ctlcluster",
    'settingAtStart("listen_addresses"',
  ],
  "a person must choose values, or do most of it by hand": [
    "rex create",
    "correct that line",
    "then chown or chmod it",
    "renew ${path}",
    "Renew it",
    "Add a line that admits",
    "Type \\`set\\`",
    "PURGE BINARY LOGS",
    "DELETE_DOMAIN_ID",
    "free some space",
    "Do not fail over",
    "ALTER EVENT",
    "rex agent remove",
    "rex agent setup",
  ],
  "it is for another server than the members": ["ALTER SUBSCRIPTION", "to use a restored copy"],
  "no case provokes it yet; other tests type the command, but not from this text": [
    "when the agent runs: rex datasource",
    "Only if \\`pg_upgrade",
    "Put the newer directory back",
    "If somebody has written on it",
    "Once it is back",
    "was put back, type `restored`",
    "End one of the two",
    "START REPLICA SQL_THREAD",
    "type `takeover",
    "brokenLimits(",
    "REVOKE ",
    "const recover = (member",
    "offline: (member)",
    "const FAILOVER =",
    "`failover` works at once",
    "rejects ${user}",
    "or this line in server.password_file",
    "`failover` starts it at once",
    "wait until the search has ended",
    "Compare `progress`",
    "Empty it there",
    "select pg_wal_replay_resume()",
    "Write \\`log_bin",
    'settingAtStart("wal_log_hints"',
    'settingAtStart("wal_level", "logical")',
    "set member_slots",
    "strict_password_validation = 0",
  ],
};

function commandsIn(path: string): string[] {
  const lines = readFileSync(join(ROOT, path), "utf8").split("\n");
  const code = lines.map((line) => line.trim()).filter((line) => !/^(?:\/\*|\*|\/\/|export function )/.test(line));
  const excused = Object.values(NOT_TYPED).flat();
  return code.filter(
    (line) => COMMANDS.some((each) => each.test(line)) && !excused.some((piece) => line.includes(piece)),
  );
}

test("every remedy with a command is typed by a test, or has a reason why not", () => {
  const paths = globSync(SOURCES, { cwd: ROOT });
  const typed = (path: string) => Object.entries(TYPED).find(([end]) => path.endsWith(end))?.[1][1] ?? 0;
  const more = paths.filter((path) => commandsIn(path).length > typed(path));
  expect(more.map((path) => ({ path, typed: typed(path), found: commandsIn(path) }))).toEqual([]);
  expect(paths.flatMap((path) => commandsIn(path)).length).toBeGreaterThan(50);
  expect(Object.values(TYPED).filter(([file]) => !existsSync(join(ROOT, file)))).toEqual([]);
});
