import { chmodSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { ConfigError, readConfig } from "../../../agent/config/config.ts";

const GOOD = `
dataservice = "alpha"
host = "db1"
coordinator = "http://127.0.0.1:8790"
token = "secret"
state_directory = "state"

[server]
data_directory = "data"
bin_directory = "/usr/lib/postgresql/15/bin"
socket_directory = "run"
port = 5432
log_file = "server.log"
`;

let directory: string;
beforeAll(() => {
  directory = mkdtempSync(join(tmpdir(), "interrex-config-"));
});
afterAll(() => rmSync(directory, { recursive: true, force: true }));

function written(text: string): string {
  const path = join(directory, "agent.toml");
  writeFileSync(path, text);
  return path;
}

function complaintsAbout(text: string): string[] {
  try {
    readConfig(written(text));
  } catch (error) {
    if (error instanceof ConfigError) return error.lines;
    throw error;
  }
  return [];
}

test("a valid agent.toml is read, and its relative paths are resolved against its directory", () => {
  const config = readConfig(written(GOOD));
  expect(config.state_directory).toBe(join(directory, "state"));
  expect(config.server?.data_directory).toBe(join(directory, "data"));
  expect(config.server?.probe_timeout_ms).toBe(500);
  expect(config.fence_ms).toBe(1_500);
});

test("by default a diverged server is not rebuilt, and keep_directory lies inside the agent's state directory", () => {
  const { server } = readConfig(written(GOOD));
  expect(server).toMatchObject({ rebuild: "refuse", keep_directory: join(directory, "state", "diverged") });
  const cloning = readConfig(written(`${GOOD}rebuild = "clone"\nclone_command = "fetch"\nkeep_directory = "kept"\n`));
  expect(cloning.server).toMatchObject({
    rebuild: "clone",
    clone_command: "fetch",
    keep_directory: join(directory, "kept"),
  });
});

describe("a token file", () => {
  const TOKEN = "rex_agent_alpha_0123456789ab_secret";
  const NAMED = GOOD.replace(/^token.*$/m, 'token_file = "agent-token"');

  function writeToken(text: string): void {
    writeFileSync(join(directory, "agent-token"), text, { mode: 0o600 });
  }

  test.each([
    ["the token alone", `${TOKEN}\n`],
    ["both lines that its creation prints", `Token 0123456789ab created. It is shown this once:\n\n${TOKEN}\n`],
    ["Windows line endings", `${TOKEN}\r\n`],
    ["a byte-order mark", `\uFEFF${TOKEN}\n`],
  ])("may hold %s", (_, text) => {
    writeToken(text);
    expect(readConfig(written(NAMED)).token).toBe(TOKEN);
  });

  test.each([
    [
      "tokens of several hosts",
      `db1  ${TOKEN}\ndb2  ${TOKEN}2\n`,
      /token_file = "agent-token" holds 2 tokens: give the token/,
    ],
    [
      "a sentence",
      "the secret is 1234\n",
      /token_file = "agent-token" is empty, or holds more than a token: give the token/,
    ],
  ])("with %s is refused, without showing its content", (_, text, complaint) => {
    writeToken(text);
    const told = complaintsAbout(NAMED).join();
    expect(told).toMatch(complaint);
    expect(told).not.toMatch(/rex_|1234/);
  });
});

test("an agent.toml that contains the token and is readable by others is accepted with a warning", () => {
  const path = written(GOOD);
  chmodSync(path, 0o644);
  expect(readConfig(path)).toMatchObject({
    token: "secret",
    warnings: [
      {
        found: `${path} holds the agent's token and is readable by others`,
        remedy: "chmod 600 it, or name a token_file in it",
      },
    ],
  });
  chmodSync(path, 0o600);
  expect(readConfig(path).warnings).toEqual([]);
});

describe("every error in agent.toml names the key, its value and the remedy", () => {
  const cases: [string, string, RegExp][] = [
    [
      "a typo in a key",
      GOOD.replace("state_directory", "state_direktory"),
      /state_direktory is no key .* did you mean state_directory\?/,
    ],
    [
      "a typo in a section",
      GOOD.replace("log_file", "logfile"),
      /server\.logfile is no key .* did you mean log_file\?/,
    ],
    [
      "an unknown key",
      `${GOOD}\ncolour = "red"\n`.replace("[server]", "zzzzzzzz = 1\n[server]"),
      /zzzzzzzz is no key .* known are dataservice/,
    ],
    ["a missing key", GOOD.replace(/^host.*$/m, ""), /host is missing: add it/],
    ["a bad name", GOOD.replace('"db1"', '"DB 1"'), /host = "DB 1": must be a lower-case letter/],
    ["a bad port", GOOD.replace("5432", "99999"), /server\.port = 99999: must be a port, 1 to 65535/],
    [
      "a bad address",
      GOOD.replace("http://127.0.0.1:8790", "ftp://x"),
      /coordinator = "ftp:\/\/x": must be an http or https address/,
    ],
    ["no token", GOOD.replace(/^token.*$/m, ""), /give one of token and token_file/],
    ["two tokens", GOOD.replace(/^token.*$/m, 'token = "a"\ntoken_file = "b"'), /give one of token and token_file/],
    [
      "an unreadable token file",
      GOOD.replace(/^token.*$/m, 'token_file = "nowhere"'),
      /token_file = "nowhere" cannot be read \(ENOENT\)/,
    ],
    ["neither server nor connector", GOOD.slice(0, GOOD.indexOf("[server]")), /neither \[server\] nor \[connector\]/],
    [
      "an unknown rebuild method",
      `${GOOD}rebuild = "guess"`,
      /server\.rebuild = "guess": .*"refuse"\|"rewind"\|"clone"/,
    ],
    [
      "a keep_directory inside the directory that a rebuild replaces",
      `${GOOD}keep_directory = "data/kept"`,
      /server\.keep_directory = ".*data\/kept" is in the data directory.*: choose one outside/,
    ],
    ["no TOML", "dataservice = = 1", /agent\.toml:1: /],
  ];
  test.each(cases)("%s", (_, text, expected) => {
    const lines = complaintsAbout(text);
    expect(lines.join("\n")).toMatch(expected);
  });

  test("a token file that others can read is refused", () => {
    writeFileSync(join(directory, "token"), "secret", { mode: 0o644 });
    expect(complaintsAbout(GOOD.replace(/^token.*$/m, 'token_file = "token"')).join()).toMatch(
      /readable by others: chmod 600/,
    );
  });

  test("a token is never shown", () => {
    expect(complaintsAbout(GOOD.replace('token = "secret"', "token = 123456")).join()).not.toContain("123456");
  });

  test("a missing file is reported with its path", () => {
    expect(() => readConfig(join(directory, "absent.toml"))).toThrow(/absent\.toml: cannot be read \(ENOENT\)/);
  });
});

describe("an agent.toml for MySQL", () => {
  const MYSQL = `${GOOD}engine = "mysql"\n`;

  test.each(["", "experimental = true\n", "experimental = false\n"])(
    "is valid without the key `experimental`, and with either value of it (added line: %j)",
    (line) => {
      expect(readConfig(written(MYSQL + line)).server).toMatchObject({ engine: "mysql", user: "root" });
    },
  );

  test("may set socket_name, which is refused for PostgreSQL", () => {
    const line = 'socket_name = "mysql.sock"\n';
    expect(readConfig(written(MYSQL + line)).server?.socket_name).toBe("mysql.sock");
    expect(complaintsAbout(GOOD + line).join()).toMatch(/PostgreSQL names its socket after its port/);
    expect(complaintsAbout(`${MYSQL}socket_name = "/tmp/mysql.sock"\n`).join()).toMatch(/must be a file's name/);
  });

  test("refuses keys and values that only other engines support", () => {
    expect(complaintsAbout(`${MYSQL}rebuild = "rewind"\n`).join()).toMatch(/MySQL has no such thing: use "clone"/);
    expect(complaintsAbout(`${MYSQL}clone_command = "copy"\n`).join()).toMatch(/MySQL uses its clone plugin/);
    expect(complaintsAbout(`${MYSQL}member_slots = "on"\n`).join()).toMatch(/not supported for MySQL: remove it/);
  });
});

describe("typing mistakes in agent.toml", () => {
  test.each([
    ["host = “10.0.0.1”", "host has curly quotes: type straight ones"],
    ['host =\u00a0"10.0.0.1"', "host has a no-break space"],
    ["host = 10.0.0.1", "host has a value without quotes"],
    ["probe_timeout_ms = 1,000", "probe_timeout_ms has separators between thousands"],
    ['host = "10.0.0.1:5432"', 'server.host = "10.0.0.1:5432": has a port: write host = "10.0.0.1" and port = 5432'],
    ['host = "[::1]:5432"', 'write host = "::1" and port = 5432'],
    ['host = "10.0.0.1/24"', "must be one IP address or host name"],
    ['host = "10.0.0.256"', "must be one IP address or host name"],
    ['password_file = "~/.pgpass"', 'server.password_file = "~/.pgpass": ~ is not expanded'],
    ['password_file = "$HOME/.pgpass"', "$HOME is not expanded"],
    ['password_file = "/etc/passwords "', "begins or ends with a space"],
  ])("%s is refused", (line, why) => {
    expect(complaintsAbout(GOOD + line)).toEqual([expect.stringContaining(why)]);
  });

  test.each([
    ["10.0.0.1 ", "10.0.0.1"],
    ["[fd00::1]", "fd00::1"],
    ["DB_1.example.com.", "DB_1.example.com."],
  ])("the host '%s' is read as %s", (typed, host) => {
    expect(readConfig(written(`${GOOD}host = "${typed}"`)).server?.host).toBe(host);
  });

  test("an existing directory whose name begins with ~, made by an earlier version, stays in use", () => {
    mkdirSync(join(directory, "~old"));
    const config = readConfig(written(GOOD.replace('"state"', '"~old/state"')));
    expect(config.state_directory).toBe(join(directory, "~old/state"));
  });

  test("hold_timeout_ms = 15.000 causes a warning that the value is read as 15", () => {
    const { warnings } = readConfig(written(`${GOOD}[connector]\nport = 1\nhold_timeout_ms = 15.000\n`));
    expect(warnings.at(-1)?.found).toContain("hold_timeout_ms = 15.000 is read as 15");
  });
});
