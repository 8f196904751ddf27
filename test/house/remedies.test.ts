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
  "agent/engine/*/{check,conditions,limits,accounts}.ts",
  "agent/engine/*/{check,conditions}/*.ts",
  "agent/engine/binlog/{replication/named-connections,server/defaults}.ts",
  "shared/core/cluster/problems/obstacles.ts",
  "shared/domain/problems/{dataservice,members,primary,servers}.ts",
];

const COMMANDS = [
  /\brex\(["`]/,
  // Between backticks in a text.
  /\\`[a-z][^`]*\\`|(?:^|[\s(])"[^"]*`[a-z][^`"]*`[^"]*"/i,
  /\b(?:ALTER|GRANT\b|REVOKE|CREATE ROLE|FLUSH|PURGE BINARY|RESET SLAVE|CHANGE MASTER|SET GLOBAL|SELECT pg_(?:reload|drop|terminate))/,
  /\b(?:chmod|chown|systemctl|timedatectl|pg_ctl\w*|openssl|kill|rm|rex) [-$\w]/,
  /\bsetting(?:AtStart)?\(|\b(?:write|set) \S+ = |\b(?:this|the) line\b|\ba line each\b|\badd (?:to|")|\$\{RELOAD\}/,
];

/** What the agent sends itself, a condition's sentence for the manual, and a row whose remedy is made elsewhere. */
const NO_REMEDY = /^(?:\/\*|\*|\/\/|export function |must: |note: |setting\((?:$|"\w+", "\w+", \[))|\bawait ask\(/;

const live = (...names: string[]) => names.map((name) => `test/live/${name}.test.ts`);
const POSTGRES = live("remedies/postgres");
const MARIADB = live("remedies/mariadb");
const MYSQL = live("remedies/mysql");
const CONDITIONS = live("mariadb/conditions", "mysql/conditions");
const CORE = ["test/cli/remedies.test.ts"];
const VALIDATE = live("cluster/validate");

/** By the end of a file's path: the tests that type its remedies, and how many of its lines hold one. */
const TYPED: Record<string, [tests: string[], lines: number]> = {
  "postgres/check/check.ts": [[...POSTGRES, ...live("cluster/provisioning")], 2],
  "postgres/conditions.ts": [live("postgres/conditions"), 5],
  "check/members.ts": [POSTGRES, 1],
  "check/archive.ts": [POSTGRES, 1],
  "check/files.ts": [POSTGRES, 2],
  "check/logins.ts": [POSTGRES, 7],
  "check/hba.ts": [POSTGRES, 1],
  "check/rebuild.ts": [POSTGRES, 3],
  "check/remedies.ts": [POSTGRES, 7],
  "check/rewind-source.ts": [POSTGRES, 1],
  "check/settings.ts": [POSTGRES, 9],
  "check/slot-copies.ts": [POSTGRES, 7],
  "check/slots.ts": [POSTGRES, 3],
  "check/accounts.ts": [POSTGRES, 2],
  "check/unanswered.ts": [[...POSTGRES, ...live("postgres/packaged")], 4],
  "check/coordinator.ts": [VALIDATE, 1],
  "check/results.ts": [VALIDATE, 1],
  "binlog/check.ts": [[...MARIADB, ...MYSQL, ...live("mariadb/cluster", "mariadb/tls")], 4],
  "mariadb/check.ts": [MARIADB, 4],
  "mysql/check.ts": [MYSQL, 3],
  "binlog/limits.ts": [[...MARIADB, ...CONDITIONS], 4],
  "mariadb/conditions.ts": [CONDITIONS, 1],
  "conditions/sync.ts": [[...CONDITIONS, ...live("mysql/sync")], 3],
  "conditions/table.ts": [CONDITIONS, 1],
  "replication/named-connections.ts": [live("binlog/operations"), 2],
  "server/defaults.ts": [MARIADB, 1],
  "mariadb/accounts.ts": [[...MARIADB, ...CONDITIONS], 1],
  "mysql/conditions.ts": [CONDITIONS, 3],
  "problems/dataservice.ts": [CORE, 8],
  "problems/members.ts": [[...CORE, "test/hosts/story.ts"], 12],
  "problems/obstacles.ts": [CORE, 7],
  "problems/servers.ts": [
    [
      ...CORE,
      ...POSTGRES,
      ...MARIADB,
      ...live(
        "cluster/problems",
        "postgres/promoted-slots",
        "mariadb/engine",
        "mariadb/cluster",
        "mariadb/copy-cluster",
        "mariadb/disk",
        "mariadb/watch-cluster",
      ),
    ],
    14,
  ],
  "problems/primary.ts": [CORE, 13],
};

/** Why not, and a piece of each line that this is true of. */
const NOT_TYPED: Record<string, string[]> = {
  "it only shows something, or the line is no remedy": [
    "rex agent --check",
    'rex("validate")',
    'rex("why")} says',
    "say`Find out why they fail",
    "Make `db2` a replica",
    "A member's `agent.toml`",
    '"host-check": rowsWith',
    "systemctl cat",
    "/^GRANT",
    "openssl x509",
    "waits for ever",
    "An operator has chosen",
    "`recover` refuses",
  ],
  "it changes the machine that runs the tests, or opens a port beyond loopback": [
    "timedatectl",
    "rex coordinator setup",
    "systemctl disable",
    "systemctl edit",
    "systemctl mask",
    'settingAtStart("listen_addresses"',
  ],
  "a person must choose values, or do most of it by hand": [
    "rex create",
    "failover to MEMBER",
    "If the host is gone",
    "then chown or chmod it",
    "Add a line that admits",
    "Type \\`set\\`",
    "free some space",
    "Do not fail over",
    "Raise gtid_mode",
    "rex agent remove",
    "rex agent setup",
  ],
  "no test types it yet": ["what an earlier dataservice wrote"],
  "it is for another server than the members": ["ALTER SUBSCRIPTION", "to use a restored copy"],
  "it takes a plugin that the tests' package of MariaDB lacks": ["strict_password_validation = 0"],
};

function commandsIn(path: string): string[] {
  const lines = readFileSync(join(ROOT, path), "utf8").split("\n");
  const code = lines.map((line) => line.trim()).filter((line) => !NO_REMEDY.test(line));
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
  const named = Object.values(TYPED).flatMap(([tests]) => tests);
  expect(named.filter((file) => !existsSync(join(ROOT, file)))).toEqual([]);
});
