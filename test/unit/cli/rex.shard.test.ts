import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, afterEach, beforeEach, describe, expect, it } from "vitest";
import { MEDIUM_SETTINGS, TIMINGS } from "#shared/domain/timing.ts";
import { evaluateTolerance } from "#shared/domain/tolerance.ts";
import { forecastUsage } from "#shared/domain/usage.ts";
import type { OperationStatus } from "#shared/protocol/api.ts";
import { USER_AGENT } from "#shared/domain/version.ts";
import type { Readiness } from "#shared/protocol/readiness.ts";
import { refuse, removeCache, rex, startApi, TOKEN, type ApiServer, type RexOptions } from "./api.ts";
import { RECOVERED } from "./statuses.ts";

const SCREEN = readFileSync(new URL("screens/81-recovered.txt", import.meta.url), "utf8");

let api: ApiServer;
let home: string;

beforeEach(async () => {
  api = await startApi(structuredClone(RECOVERED));
  home = mkdtempSync(join(tmpdir(), "rex-"));
});

afterEach(async () => {
  await api.close();
  rmSync(home, { recursive: true, force: true });
});

afterAll(removeCache);

/** `rex` as an operator with a token and nothing else. */
function run(args: string[], options: RexOptions = {}) {
  return rex(args, { home, ...options, environment: { REX_URL: api.url, REX_TOKEN: TOKEN, ...options.environment } });
}

function operation(
  state: OperationStatus["state"],
  transcript: string[],
  given: Partial<OperationStatus> = {},
): OperationStatus {
  const ended = state === "running" ? null : Date.UTC(2026, 0, 1, 0, 0, 1, 250);
  return {
    op: 7,
    command: given.kind ?? "failover",
    kind: "failover",
    requestedBy: "operator",
    state,
    code: "",
    startedWallMs: Date.UTC(2026, 0, 1),
    endedWallMs: ended,
    transcript,
    ...given,
  };
}

function firstError(err: string): { code: string; detail: string; remedy: string } {
  return (JSON.parse(err) as { error: { code: string; detail: string; remedy: string } }).error;
}

describe("ls", () => {
  it("prints the expected status screen of the token's dataservice when the output is a pipe", async () => {
    expect(await run(["ls"])).toEqual({ status: 0, out: SCREEN, err: "" });
    expect(api.requests).toEqual(["GET /v1/dataservices/alpha"]);
    expect([...api.userAgents]).toEqual([USER_AGENT.console]);
  });

  it("writes the status with --json, before or after the command", async () => {
    const after = await run(["ls", "--json"]);
    expect(JSON.parse(after.out)).toEqual(RECOVERED);
    expect(await run(["--json", "ls"])).toEqual(after);
    expect(after.out.split("\n")).toHaveLength(2);
  });

  it("with a member's name shows that member's problems and the dataservice-wide ones, but not those of other members", async () => {
    const wrong = { code: "(unknown)" as const, remedy: "" };
    api.status.problems = [
      { ...wrong, member: null, detail: "Of all." },
      { ...wrong, member: "db1", detail: "Of db1." },
      { ...wrong, member: "db2", detail: "Of db2." },
    ];
    const { out, err } = await run(["ls", "db2"]);
    expect(SCREEN).toContain(out);
    expect(out.split("\n").slice(0, 2)[1]).toMatch(/^\|db2\(/);
    expect(err).toBe("\nPROBLEMS:\n* Of all.\n* Of db2.\n");
    expect(JSON.parse((await run(["ls", "db2", "--json"])).out)).toMatchObject({
      datasources: [{ member: "db2" }],
      problems: [{ detail: "Of all." }, { detail: "Of db2." }],
    });
    expect((await run(["ls", "db9"])).err).toContain("its members are db1, db2, db3");
    expect((await run(["ls", "db1", "db2"])).err).toContain("usage: ls [MEMBER]");
  });

  it("notes on stderr that the dataservice is not bootstrapped yet", async () => {
    api.status.founded = false;
    const detail = "waiting for reports of db2";
    api.status.founding = { waitsFor: ["db2"], obstacle: null, members: [], detail };
    api.status.problems = [{ member: null, code: "not-founded", detail, remedy: "" }];
    const { out, err } = await run(["ls"]);
    expect(out).toBe(SCREEN);
    expect(err).toContain(detail);
  });

  it("accepts unknown fields in the status, and rejects a malformed status", async () => {
    api.override = () => ({ status: 200, body: { ...RECOVERED, novelty: 1 } });
    expect((await run(["ls"])).out).toBe(SCREEN);
    api.override = () => ({ status: 200, body: { ...RECOVERED, epoch: "three" } });
    const { status, err } = await run(["ls", "--json"]);
    expect(status).toBe(1);
    expect(firstError(err)).toMatchObject({ code: "unexpected-answer" });
    expect(err).toContain("epoch");
  });
});

describe("command words", () => {
  it("are case-insensitive, and so are member names", async () => {
    for (const name of ["LS", "Ls"]) expect((await run([name, "DB2"])).out).toBe((await run(["ls", "db2"])).out);
    expect((await run(["LS", "-l"])).out).toBe(SCREEN);
    serveNobody();
    expect((await run(["Datasource", "DB2", "CONNECTIONS"])).out).toBe("0\n");
    expect((await run(["help", "SWITCH"])).out).toContain("usage: switch [to MEMBER");
    await run(["SWITCH", "TO", "DB2"]);
    expect(api.requests).toContain('POST /v1/dataservices/alpha/commands {"command":"switch","to":"db2"}');
  });

  function serveNobody(): void {
    for (const datasource of api.status.datasources) datasource.connections = { created: 0, active: 0 };
  }
});

describe("when a request fails, the console", () => {
  it("prints a refusal with its code and remedy and exits with 1", async () => {
    const { status, out, err } = await run(["ls"], { environment: { REX_TOKEN: "rex_operator_alpha_k1_wrong" } });
    expect([status, out]).toEqual([1, ""]);
    expect(err).toMatch(/^ERROR: the token is not known \(unauthorized\)\n {2}give a valid token/);
    expect(err).not.toContain("wrong");
  });

  it("distinguishes an unreachable coordinator, a timeout and an unexpected response", async () => {
    const closed = await startApi(RECOVERED);
    await closed.close();
    expect((await run(["--url", closed.url, "ls"])).err).toContain("cannot be reached (ECONNREFUSED)");
    api.override = () => null;
    const slow = await run(["ls", "--timeout", "0.2", "--json"]);
    expect(firstError(slow.err)).toMatchObject({ code: "timed-out", retryable: true });
    api.override = () => ({ status: 502, body: "<html>" });
    expect(firstError((await run(["ls", "--json"])).err)).toMatchObject({ code: "unexpected-answer", retryable: true });
  });

  it("explains Cloudflare's error for an exceeded request limit", async () => {
    api.override = () => ({ status: 429, body: "error code: 1027" });
    const { err } = await run(["ls", "--json"]);
    expect(firstError(err)).toMatchObject({ code: "coordinator-unavailable", retryable: true });
    expect(err).toMatch(/free plan.*Workers Paid/s);
  });

  it("warns that an unanswered command may have been carried out", async () => {
    api.override = () => null;
    const { err } = await run(["failover", "--yes", "--timeout", "0.2"]);
    expect(err).toContain("the command may still have been carried out");
  });
});

describe("the console's connection settings", () => {
  it("are taken from flags first, then the environment, then the configuration file", async () => {
    mkdirSync(join(home, ".config"));
    writeFileSync(join(home, "token"), `${TOKEN}\n`);
    writeFileSync(
      join(home, ".config", "rex.toml"),
      `url = "${api.url}"\nservice = "beta"\ntoken_file = "${join(home, "token")}"\n`,
    );
    const bare = (args: string[], environment: Record<string, string> = {}) => rex(args, { home, environment });
    expect((await bare(["ls"])).err).toContain("there is no GET /v1/dataservices/beta");
    expect((await bare(["ls"], { REX_SERVICE: "gamma" })).err).toContain("/v1/dataservices/gamma");
    expect((await bare(["ls", "--service", "alpha"], { REX_SERVICE: "gamma" })).out).toBe(SCREEN);
    expect((await bare(["ls", "--token", "x"])).err).toContain("unauthorized");
  });

  it("are rejected without quoting a line of the file, which may hold the token", async () => {
    const config = join(home, "rex.toml");
    writeFileSync(config, 'urls = "x"\n');
    expect((await run(["ls", "--config", config])).err).toContain("unknown key 'urls'");
    writeFileSync(config, 'token = "hush\n');
    const { err } = await run(["ls", "--config", config]);
    expect(err).toContain("(line 1)");
    expect(err).not.toContain("hush");
    expect((await run(["ls", "--config", join(home, "none.toml")])).err).toContain("ENOENT");
  });

  it("never print a token in an error, even if it is malformed or typed in the wrong place", async () => {
    const file = join(home, "both-lines");
    writeFileSync(file, `Token k2 created. It is shown this once:\n${TOKEN}\n`);
    for (const flags of [[], ["--json"]]) {
      const { status, err } = await run(["ls", "--token-file", file, ...flags]);
      expect([status, api.requests]).toEqual([1, []]);
      expect(err).toContain("give the token alone");
      expect(err).not.toContain("sesame");
      const misplaced = await run(["ls", TOKEN, ...flags]);
      expect(misplaced.err).toContain("rex_operator_...");
      expect(misplaced.err).not.toContain("sesame");
    }
  });

  it("are needed only by commands that ask the coordinator", async () => {
    expect((await rex(["ls"], { home })).err).toContain("no coordinator is named");
    expect((await rex(["ls", "--url", "http://127.0.0.1:1"], { home })).err).toContain("--service, REX_SERVICE");
    expect((await rex(["ls", "--service", "alpha"], { home })).err).toContain("--url, REX_URL");
    expect((await rex(["help"], { home })).out).toMatch(/^ *failover .*promote/m);
    expect((await rex(["help", "events"], { home })).out).toContain("--follow");
    expect((await rex(["events", "--help"], { home })).out).toContain("--follow");
    expect((await rex(["--version"], { home })).out).toMatch(/^[0-9]+\.[0-9]+\.[0-9]+\n$/);
  });
});

describe("failover", () => {
  it("sends the command, and prints each new line of the operation's progress once", async () => {
    api.operation = [
      operation("running", ["SELECTED SLAVE: db3@alpha"]),
      operation("running", ["SELECTED SLAVE: db3@alpha"]),
      operation("succeeded", ["SELECTED SLAVE: db3@alpha", "FAILOVER TO 'db3' WAS COMPLETED"]),
    ];
    expect(await run(["failover", "to", "db3", "--yes"])).toEqual({
      status: 0,
      out: "SELECTED SLAVE: db3@alpha\nFAILOVER TO 'db3' WAS COMPLETED\n",
      err: "",
    });
    expect(api.requests[0]).toBe('POST /v1/dataservices/alpha/commands {"command":"failover","to":"db3"}');
    expect(api.requests.slice(1)).toEqual(Array(2).fill("GET /v1/dataservices/alpha/operations/7?waitMs=250"));
  });

  it("without a terminal or --yes refuses, and sends no request", async () => {
    const { status, err } = await run(["failover"], { input: "y\n" });
    expect(status).toBe(1);
    expect(err).toContain("add --yes");
    expect(api.requests).toEqual([]);
  });

  it("exits with 1 and prints the error code if the failover fails", async () => {
    api.operation = [
      operation("running", []),
      operation("failed", ["NO\u001b[31m ELIGIBLE SLAVE"], { code: "no-candidate" }),
    ];
    const { status, out, err } = await run(["failover", "--yes"]);
    expect([status, out]).toEqual([1, "NO\\u001b[31m ELIGIBLE SLAVE\n"]);
    expect(err).toContain("operation 7 (failover) failed: no-candidate");
  });

  it("with --json prints only the operation's final result, and no progress", async () => {
    const ended = operation("failed", ["A"], { code: "no-candidate" });
    api.operation = [operation("running", []), ended];
    const { status, out, err } = await run(["failover", "--yes", "--json"]);
    expect(status).toBe(1);
    expect(JSON.parse(out)).toEqual(ended);
    expect(firstError(err).code).toBe("operation-failed");
  });

  it("keeps following the operation through a short coordinator outage", async () => {
    api.operation = [operation("running", []), operation("succeeded", ["DONE"])];
    let absences = 2;
    api.override = (request) =>
      request.startsWith("GET") && absences-- > 0 ? refuse("coordinator-unavailable", "restarting") : undefined;
    expect(await run(["failover", "--yes"])).toMatchObject({ status: 0, out: "DONE\n" });
  });

  it("stops printing progress when the time given by --wait is over, and says how to look at the operation later", async () => {
    api.operation = [operation("running", [])];
    api.override = (request) =>
      request.startsWith("GET") ? { status: 200, body: operation("running", []) } : undefined;
    const { status, err } = await run(["failover", "--yes", "--wait", "0.3"]);
    expect(status).toBe(1);
    expect(err).toContain(
      "has not ended within 0.3 s; it continues (operation-still-running)\n  see it with `rex operations 7`",
    );
  });

  it("backs off while the coordinator returns errors", async () => {
    api.operation = [operation("running", [])];
    api.override = (request) => (request.startsWith("GET") ? refuse("coordinator-unavailable", "down") : undefined);
    expect((await run(["failover", "--yes", "--wait", "8"])).err).toContain("operation-still-running");
    const waits = api.requests.flatMap((request) => /waitMs=(\d+)/.exec(request)?.[1] ?? []).map(Number);
    expect(waits.length).toBeLessThan(50);
    expect(Math.max(...waits)).toBeGreaterThan(400);
  });

  it("leaves the operation running when the console is interrupted", async () => {
    api.operation = [operation("running", ["STARTED"])];
    api.override = (request) =>
      request.startsWith("GET") ? { status: 200, body: operation("running", ["STARTED"]) } : undefined;
    const { status, err } = await run(["failover", "--yes"], { interruptAt: "STARTED" });
    expect(status).toBe(1);
    expect(err).toContain("operation 7 (failover) continues without this console");
  });
});

describe("datasource", () => {
  it.each([
    ["fail", "DataSource 'db2@alpha' set to FAILED"],
    ["shun", "DataSource 'db2' set to SHUNNED"],
    ["welcome", "DataSource 'db2@alpha' is now OFFLINE"],
    ["online", "DataSource 'db2@alpha' is now ONLINE"],
    ["offline", "DataSource 'db2@alpha' is now OFFLINE"],
    ["recover", "RECOVERY OF 'db2@alpha' WAS SUCCESSFUL"],
  ] as const)(
    "`datasource db2 %s` sends that command to the coordinator, and prints the operation's progress lines",
    async (action, line) => {
      api.operation = [operation("succeeded", [line], { kind: `datasource-${action}` })];
      expect(await run(["datasource", "db2", action, "--yes"])).toEqual({ status: 0, out: `${line}\n`, err: "" });
      expect(api.requests).toEqual([
        `POST /v1/dataservices/alpha/commands {"command":"datasource-${action}","member":"db2"}`,
      ]);
    },
  );

  it("asks for confirmation of `fail` and `welcome`, but not of `shun`", async () => {
    for (const action of ["fail", "welcome"])
      expect((await run(["datasource", "db2", action])).err).toContain(`'datasource db2 ${action}' is an expert-level`);
    expect(api.requests).toEqual([]);
    api.operation = [operation("succeeded", [], { kind: "datasource-shun" })];
    expect(await run(["datasource", "db2", "shun"])).toMatchObject({ status: 0 });
  });

  it("prints the coordinator's refusal", async () => {
    api.override = () => refuse("unknown-member", "member is 'db9'; the members are db1, db2, db3");
    const { status, err } = await run(["datasource", "db9", "fail", "--yes"]);
    expect(status).toBe(1);
    expect(err).toContain("ERROR: member is 'db9'; the members are db1, db2, db3 (unknown-member)");
  });
});

describe("switch and recover", () => {
  it("print the operation's progress, which they fetch from the coordinator by long polling", async () => {
    const lines = ["SET POLICY: AUTOMATIC => MAINTENANCE", "SWITCH TO 'db3@alpha' WAS SUCCESSFUL"];
    const running = operation("running", lines.slice(0, 1), { kind: "switch" });
    api.operation = [running, running, operation("succeeded", lines, { kind: "switch" })];
    expect(await run(["switch", "to", "db3"])).toEqual({ status: 0, out: `${lines.join("\n")}\n`, err: "" });
    expect(api.requests).toEqual([
      'POST /v1/dataservices/alpha/commands {"command":"switch","to":"db3"}',
      "GET /v1/dataservices/alpha/operations/7?waitMs=250",
      "GET /v1/dataservices/alpha/operations/7?waitMs=250",
    ]);
  });

  it("print the error code and a remedy when they fail", async () => {
    api.operation = [
      operation("failed", ["DATA SERVICE 'alpha' DOES NOT HAVE AN ACTIVE PRIMARY"], {
        kind: "recover",
        code: "no-active-primary",
      }),
    ];
    const { status, out, err } = await run(["recover"]);
    expect([status, out]).toEqual([1, "DATA SERVICE 'alpha' DOES NOT HAVE AN ACTIVE PRIMARY\n"]);
    expect(err).toContain("operation 7 (recover) failed: no-active-primary");
    expect(err).toContain("`rex ls` says why, and what to run");
  });
});

describe("the command `set`", () => {
  const POLICY = operation("succeeded", [], { kind: "set-policy" });

  it("accepts a policy in upper or lower case, and prints the new policy", async () => {
    api.operation = [POLICY, POLICY];
    const done = { status: 0, out: "policy mode is now MAINTENANCE\n", err: "" };
    expect(await run(["set", "policy", "maintenance"])).toEqual(done);
    expect(await run(["set", "policy", "MAINTENANCE"])).toEqual(done);
    const request = 'POST /v1/dataservices/alpha/commands {"command":"set-policy","policy":"maintenance"}';
    expect(api.requests).toEqual([request, request]);
    api.operation = [POLICY];
    expect(JSON.parse((await run(["set", "policy", "manual", "--json"])).out)).toEqual(POLICY);
  });

  it("with `durability` sends the number of acknowledgements, and prints the result", async () => {
    const DURABILITY = operation("succeeded", ["'alpha' IS ASYNCHRONOUS"], { kind: "set-durability" });
    api.operation = [DURABILITY, DURABILITY, DURABILITY];
    expect(await run(["set", "durability", "async"])).toEqual({
      status: 0,
      out: "'alpha' IS ASYNCHRONOUS\n",
      err: "",
    });
    await run(["set", "durability", "sync"]);
    await run(["set", "durability", "SYNC", "2", "degrade"]);
    expect(api.requests.flatMap((request) => request.split("commands ")[1] ?? [])).toEqual([
      '{"command":"set-durability","durability":"async"}',
      '{"command":"set-durability","durability":"sync","sync":{"k":1,"onLoss":"block"}}',
      '{"command":"set-durability","durability":"sync","sync":{"k":2,"onLoss":"degrade"}}',
    ]);
    const sent = api.requests.length;
    for (const words of [["async", "1"], ["sync", "0"], ["sync", "lazy"], ["both"], []]) {
      expect((await run(["set", "durability", ...words])).err).toContain("is not understood");
    }
    expect(api.requests).toHaveLength(sent);
  });

  it("with `force true` adds force to the later commands that accept it, until `set force false`", async () => {
    const done = (kind: OperationStatus["kind"]) => operation("succeeded", [], { kind });
    api.operation = [done("datasource-welcome"), done("datasource-recover"), done("datasource-shun")];
    const script = [
      "expert; set force true; datasource db3 welcome; datasource db3 recover",
      "set force false; datasource db3 shun",
    ];
    expect(await run(["-e", script.join(";")])).toEqual({ status: 0, out: "FORCE: true\nFORCE: false\n", err: "" });
    expect(api.requests.map((request) => request.split("commands ")[1])).toEqual([
      '{"command":"datasource-welcome","member":"db3","force":true}',
      '{"command":"datasource-recover","member":"db3","force":true}',
      '{"command":"datasource-shun","member":"db3"}',
    ]);
  });

  it("with `force true` makes a later `switch` need confirmation, so that a script stops there", async () => {
    const { status, out, err } = await run(["-e", "set force true; switch"]);
    expect([status, out]).toEqual([1, "FORCE: true\n"]);
    expect(err).toContain("'switch' is an expert-level command");
    expect(api.requests).toEqual([]);
  });

  it("is not needed to force one command: the flag --force does that, and requires confirmation", async () => {
    expect((await run(["datasource", "db1", "shun", "--force"])).err).toContain("add --yes");
    expect(api.requests).toEqual([]);
    api.operation = [operation("succeeded", [], { kind: "failover" })];
    expect((await run(["failover", "--force", "--yes"])).status).toBe(0);
    expect(api.requests).toEqual(['POST /v1/dataservices/alpha/commands {"command":"failover","force":true}']);
  });
});

describe("members and ping", () => {
  beforeEach(() => {
    const [first, second] = api.status.datasources;
    if (!first || !second) throw new Error("the picture has three members");
    first.endpoint = { host: "10.0.0.11", port: 5432 };
    second.manager = { state: "stopped" };
    second.endpoint = null;
  });

  it("`members` and `ls` print the versions with -l, or when they differ", async () => {
    const screens = async (...words: string[]) => [await run(["ls", ...words]), await run(["members", ...words])];
    const before = await screens();
    const withNote = (note: string) => before.map((each) => ({ ...each, err: each.err + note }));
    api.status.coordinator.version = "9.3.0";
    for (const { manager } of api.status.datasources) manager.version = "9.3.0";
    expect(await screens()).toEqual(before);
    expect(await screens("-l")).toEqual(withNote("Versions: coordinator 9.3.0; agents 9.3.0 on db1, db2, db3.\n"));
    api.status.datasources[1]!.manager.version = "0.2.0";
    expect(await screens()).toEqual(withNote("Versions: coordinator 9.3.0; agents 9.3.0 on db1, db3; 0.2.0 on db2.\n"));
  });

  it("`ls` names an older coordinator as a possible reason why an agent does not report", async () => {
    api.status.coordinator.version = "0.6.0";
    expect((await run(["ls"])).err).toMatch(/runs 0\.6\.0.*If db2 has been upgraded.*rex coordinator setup --apply/);
    api.status.datasources[1]!.manager = { state: "online" };
    expect((await run(["ls"])).err).not.toContain("upgraded");
  });

  it("`members` and `ping` list each host and whether it is reachable", async () => {
    expect((await run(["members"])).out).toBe(
      "alpha/db1(ONLINE)/10.0.0.11:5432\nalpha/db2(STOPPED)\nalpha/db3(ONLINE)/127.0.0.1:5432\n",
    );
    expect((await run(["ping"])).out).toBe(
      "HOST db1/10.0.0.11: ALIVE\nHOST db2: NOT REACHABLE\nHOST db3/127.0.0.1: ALIVE\n",
    );
    expect(JSON.parse((await run(["ping", "--json"])).out)).toMatchObject({
      hosts: [{ host: "db1", address: "10.0.0.11", isAlive: true }, { host: "db2", isAlive: false }, {}],
    });
    expect(JSON.parse((await run(["members", "--json"])).out)).toMatchObject({ members: [{ member: "db1" }, {}, {}] });
  });
});

describe("for `events` and `operations`, the console", () => {
  beforeEach(() => {
    api.events = [
      { id: 1, wallMs: Date.UTC(2026, 0, 1, 13, 0, 0, 5), kind: "founded", data: { primary: "db1", how: "adopt" } },
      {
        id: 2,
        wallMs: Date.UTC(2026, 0, 1, 13, 0, 1),
        kind: "datasource-changed",
        data: { to: "shunned", reason: { kind: "failed-over-to", to: "db3" }, member: "db1" },
      },
      {
        id: 3,
        wallMs: Date.UTC(2026, 0, 1, 13, 0, 2),
        kind: "command-result",
        data: { detail: "no space\u001b[2J", members: ["db1", "db2"], op: 7 },
      },
    ];
  });

  it("prints one line per event, across all pages", async () => {
    expect((await run(["events"])).out.split("\n")).toEqual([
      "1 2026-01-01 13:00:00.005 UTC founded how=adopt primary=db1",
      "2 2026-01-01 13:00:01.000 UTC datasource-changed member=db1 reason=failed-over-to(to=db3) to=shunned",
      '3 2026-01-01 13:00:02.000 UTC command-result detail="no space\\u001b[2J" members=[db1,db2] op=7',
      "",
    ]);
    expect((await run(["events", "--after", "2"])).out).toMatch(/^3 /);
  });

  it("prints one JSON line per event, and follows until interrupted", async () => {
    let asked = 0;
    api.override = (request) => {
      if (request.includes("after=3") && ++asked === 1) api.events.push({ id: 4, wallMs: 0, kind: "late", data: {} });
      return undefined;
    };
    const { status, out } = await run(["events", "--follow", "--json"], { interruptAt: '"late"' });
    expect(status).toBe(0);
    expect(
      out
        .trim()
        .split("\n")
        .map((line) => (JSON.parse(line) as { id: number }).id),
    ).toEqual([1, 2, 3, 4]);
  });

  it("lists the operations and shows one with its transcript", async () => {
    api.operation = [operation("failed", ["A", "B"], { code: "no-candidate" })];
    const line = "7 failover operator failed(no-candidate) 2026-01-01 00:00:00.000 UTC (1.250 s)\n";
    expect((await run(["operations"])).out).toBe(line);
    expect((await run(["operations", "7"])).out).toBe(`${line}  A\n  B\n`);
    expect(JSON.parse((await run(["operations", "--json"])).out)).toEqual({ operations: api.operation });
    expect((await run(["operations", "8"])).status).toBe(1);
    api.operation = [operation("failed", [], { code: "no-candidate", by: "operator:0123:Anna Berg" })];
    expect((await run(["operations"])).out).toBe(line.replace("\n", " by Anna Berg\n"));
  });

  it("lists the older operations too, which come in pages", async () => {
    const page = (op: number, next: number | null) => ({
      status: 200,
      body: { operations: [operation("succeeded", [], { op })], next },
    });
    api.override = (request) => (request.includes("cursor=7") ? page(6, null) : page(7, 7));
    const numbers = (out: string) => out.split("\n").map((line) => line.split(" ")[0]);
    expect(numbers((await run(["operations"])).out)).toEqual(["7", ""]);
    expect(numbers((await run(["operations", "--all"])).out)).toEqual(["7", "6", ""]);
  });
});

describe("watch", () => {
  it("prints each changed screen once to a pipe, survives a coordinator outage, and runs until interrupted", async () => {
    let asked = 0;
    api.override = () => {
      asked += 1;
      if (asked === 3) return refuse("coordinator-unavailable", "restarting");
      if (asked === 5) api.status = { ...api.status, policy: "maintenance" };
      return undefined;
    };
    const { status, out, err } = await run(["watch", "--interval", "0.02"], { interruptAt: "MAINTENANCE" });
    expect(status).toBe(0);
    expect(out).toBe(SCREEN + SCREEN.replace("AUTOMATIC", "MAINTENANCE"));
    expect(err).toContain("coordinator-unavailable");
  });

  it("exits on an error that is not retryable", async () => {
    api.override = () => refuse("forbidden", "this token is another dataservice's");
    expect(await run(["watch"])).toMatchObject({ status: 1, out: "" });
  });
});

describe("create", () => {
  it("creates the dataservice and shows the tokens", async () => {
    const args = ["create", "beta", "--members", "db1,db2", "--primary", "db1", "--routers", "app1"];
    const { status, out } = await run(args);
    expect(status).toBe(0);
    expect(out).toContain("  db1  rex_agent_beta_db1_s3cret\n  db2  rex_agent_beta_db2_s3cret\n");
    expect(api.requests).toEqual([
      'POST /v1/dataservices {"name":"beta","members":[{"name":"db1"},{"name":"db2"}],"primary":"db1","routers":["app1"],"durability":"default"}',
    ]);
    expect(JSON.parse((await run([...args, "--json"])).out)).toMatchObject({ name: "beta" });
    await run([...args, "--auto-rejoin"]);
    expect(api.requests.at(-1)).toMatch(/"autoRejoin":true\}$/);
  });
});

describe("settings", () => {
  it("shows the current value and the meaning of each setting", async () => {
    const { out } = await run(["settings"]);
    expect(out).toMatch(/^`set NAME VALUE` changes these:\n {2}auto_rejoin +false {2}whether failed members/);
    expect(out).toMatch(/\n {2}ttl_ms +12000 {2}how long a lease runs/);
    expect(JSON.parse((await run(["settings", "--json"])).out)).toEqual(api.settings);
  });

  it("warns of conflicting settings, even if the dataservice was created with them", async () => {
    api.settings = { ...api.settings, silentMs: 1_500 };
    expect((await run(["settings"])).err).toBe(
      "WARNING: silent_ms is 1500: use at least 3000: two polls and their timeouts must fit, or members fail between two polls\n",
    );
    expect((await run(["settings", "--json"])).err).toBe("");
  });

  it.each([["auto_rejoin"], ["autoRejoin"], ["AUTO-REJOIN"]])(
    "`set` accepts %s as a spelling of the setting auto_rejoin",
    async (name) => {
      expect(await run(["set", name, "True"])).toEqual({ status: 0, out: "auto_rejoin is now true\n", err: "" });
      expect(api.requests).toEqual(['PATCH /v1/dataservices/alpha/settings {"autoRejoin":true}']);
    },
  );

  it("recommends `set timing default` for a dataservice with the former default timing, and that command raises the timeouts", async () => {
    api.settings = MEDIUM_SETTINGS;
    const tolerance = evaluateTolerance(MEDIUM_SETTINGS, "async", []);
    api.override = (request) => (request.includes("/tolerance") ? { status: 200, body: tolerance } : undefined);
    expect((await run(["settings"])).out).toContain("`set timing default`");
    expect(JSON.parse((await run(["settings", "--json"])).out)).toEqual({ ...api.settings, tolerance });
    expect((await run(["set", "timing", "default"])).out).toContain("promote_ms is now 20000\n");
  });

  it("`set timing` applies a named timing, which `settings` then shows", async () => {
    const { out, err } = await run(["set", "timing", "FAST"]);
    expect(out).toContain("ttl_ms is now 1800\n");
    expect(err).toMatch(/tolerates 0\.65 s[^]*can lose 1\.8 s of commits/);
    expect((await run(["settings"])).out).toContain("The timing is fast");
  });

  it("changes a numeric setting, and rejects invalid input without a request", async () => {
    expect((await run(["set", "stall_ms", "20000"])).out).toBe("stall_ms is now 20000\n");
    expect(JSON.parse((await run(["set", "budget", "9", "--json"])).out)).toMatchObject({ budget: 9, stallMs: 20_000 });
    api.requests = [];
    expect((await run(["set", "budget", "many"])).err).toContain("budget is 'many'");
    expect((await run(["set", "auto_rejoin", "maybe"])).err).toContain("give true or false");
    expect((await run(["set", "no_such_setting", "1"])).err).toContain("there is no setting 'no_such_setting'");
    expect((await run(["set", "ttl", "5000"])).err).toMatch(/without a unit.*did you mean 'ttl_ms'\?/s);
    expect((await run(["set", "timming", "fast"])).err).toContain("did you mean 'timing'?");
    expect((await run(["set", "budget", "1", "stall_ms"])).err).toContain("usage: set");
    expect(api.requests).toEqual([]);
  });

  it("changes several settings in one request, and reports conflicts with snake_case names", async () => {
    expect((await run(["set", "ttl_ms", "20000", "poll_ms", "6000"])).out).toBe(
      "ttl_ms is now 20000\npoll_ms is now 6000\n",
    );
    expect(api.requests).toEqual(['PATCH /v1/dataservices/alpha/settings {"ttlMs":20000,"pollMs":6000}']);
    api.override = () => refuse("invalid-settings", "pollMs: this conflicts with ttlMs, which is 5000");
    expect((await run(["set", "poll_ms", "6000"])).err).toContain("poll_ms: this conflicts with ttl_ms, which is 5000");
  });
});

describe("token", () => {
  it("create prints only the new token on stdout", async () => {
    expect(await run(["token", "create", "viewer", "--label", "grafana"])).toEqual({
      status: 0,
      out: "rex_viewer_alpha_k2_s3cret\n",
      err: "Token k2 created. It is shown this once:\n",
    });
    expect((await run(["token", "create", "agent", "--host", "db1"])).out).toBe("rex_agent_alpha_k2_s3cret\n");
    expect(api.requests).toEqual([
      'POST /v1/dataservices/alpha/tokens {"kind":"viewer","label":"grafana"}',
      'POST /v1/dataservices/alpha/tokens {"kind":"agent","host":"db1"}',
    ]);
  });

  it("ls lists the tokens, and revoke revokes one", async () => {
    api.tokens = [
      { id: "k1", kind: "agent", host: "db1", label: null, createdWallMs: Date.UTC(2026, 0, 1) },
      { id: "k2", kind: "operator", host: null, label: null, createdWallMs: Date.UTC(2026, 0, 2) },
    ];
    expect((await run(["token", "ls"])).out).toBe(
      "k1 agent db1 2026-01-01 00:00:00.000 UTC\nk2 operator - 2026-01-02 00:00:00.000 UTC\n",
    );
    expect(JSON.parse((await run(["token", "ls", "--json"])).out)).toEqual({ tokens: api.tokens });
    expect(await run(["token", "revoke", "k2"])).toEqual({ status: 0, out: "Token k2 revoked\n", err: "" });
    expect(api.requests.at(-1)).toBe("DELETE /v1/dataservices/alpha/tokens/k2");
    expect((await run(["token", "revoke", "k3"])).status).toBe(1);
    api.tokens = [{ id: "k2", kind: "agent", host: "db1", label: null, createdWallMs: 0 }];
    const last = await run(["token", "revoke", "k2"]);
    expect(last).toMatchObject({ status: 0, err: expect.stringContaining("the last token of db1") });
  });
});

describe("webhook", () => {
  it("create prints only the new secret on stdout", async () => {
    const args = ["webhook", "create", "https://example.com/hook", "--events", "failover-completed, failover-aborted"];
    expect(await run(args)).toEqual({
      status: 0,
      out: "whsec_s3cret\n",
      err: "Webhook w1 created. Its secret is shown this once:\n",
    });
    expect(api.requests).toEqual([
      'POST /v1/dataservices/alpha/webhooks {"url":"https://example.com/hook","events":["failover-completed","failover-aborted"]}',
    ]);
  });

  it("ls lists the webhooks, and delete deletes one", async () => {
    api.webhooks = [
      {
        id: "w1",
        url: "https://example.com/hook",
        events: null,
        createdWallMs: Date.UTC(2026, 0, 1),
        template: "standard",
        disabledWallMs: null,
      },
      {
        id: "w2",
        url: "https://example.com/b",
        events: ["founded", "late"],
        createdWallMs: Date.UTC(2026, 0, 1),
        template: "standard",
        disabledWallMs: null,
      },
    ];
    expect((await run(["webhook", "ls"])).out).toBe(
      [
        "w1 https://example.com/hook all 2026-01-01 00:00:00.000 UTC",
        "w2 https://example.com/b founded,late 2026-01-01 00:00:00.000 UTC",
        "",
      ].join("\n"),
    );
    expect(await run(["webhook", "delete", "w1"])).toEqual({ status: 0, out: "Webhook w1 deleted\n", err: "" });
    expect(api.requests.at(-1)).toBe("DELETE /v1/dataservices/alpha/webhooks/w1");
  });

  it("ls marks disabled webhooks and Slack webhooks", async () => {
    const createdWallMs = Date.UTC(2026, 0, 1);
    const slack = {
      id: "w1",
      url: "https://hooks.slack.com/x",
      events: null,
      createdWallMs,
      template: "slack",
    } as const;
    api.webhooks = [{ ...slack, disabledWallMs: createdWallMs }];
    expect((await run(["webhook", "ls"])).out).toBe(
      "w1 https://hooks.slack.com/x slack 2026-01-01 00:00:00.000 UTC DISABLED since 2026-01-01 00:00:00.000 UTC\n",
    );
    expect((await run(["webhook", "enable", "w1"])).out).toBe("Webhook w1 enabled\n");
  });

  it("lists deliveries, and retries those that failed for good", async () => {
    const delivery = {
      n: 17,
      eventId: 9,
      type: "founded",
      state: "dead",
      tries: 83,
      createdWallMs: Date.UTC(2026, 0, 1),
      nextTryWallMs: null,
      endedWallMs: Date.UTC(2026, 0, 4),
      lastError: "answered 500",
    } as const;
    const delivered = { ...delivery, n: 16, state: "delivered", tries: 1, lastError: null } as const;
    api.deliveries = { pending: [], delivered: [delivered], dead: [delivery] };
    expect((await run(["webhook", "deliveries", "w1"])).out).toBe(
      [
        "16 founded delivered 2026-01-01 00:00:00.000 UTC",
        "17 founded dead 2026-01-01 00:00:00.000 UTC (83 tries: answered 500)",
        "",
      ].join("\n"),
    );
    expect((await run(["webhook", "retry", "w1"])).out).toBe("2 deliveries are sent again\n");
    expect((await run(["webhook", "retry", "w1", "17"])).out).toBe("1 delivery is sent again\n");
    expect(JSON.parse((await run(["webhook", "retry", "w1", "--json"])).out)).toEqual({ retried: 2 });
  });

  it("creates a PagerDuty webhook, which needs no secret", async () => {
    const url = "https://events.pagerduty.com/v2/enqueue";
    expect(await run(["webhook", "create", url, "--routing-key", "0123456789abcdef"])).toEqual({
      status: 0,
      out: "",
      err: "Webhook w1 created. See `webhook deliveries w1`.\n",
    });
    expect(api.requests.at(-1)).toBe(
      `POST /v1/dataservices/alpha/webhooks {"url":"${url}","routingKey":"0123456789abcdef"}`,
    );
  });
});

describe("scripts", () => {
  const FAIL = operation("succeeded", ["DataSource 'db2@alpha' set to FAILED"], { kind: "datasource-fail" });

  it("run from a file and from -e, with comments, expert mode and exit", async () => {
    api.operation = [FAIL];
    const input = "# by hand\nexpert ; datasource db2 fail # the second\n\nls\nexit\nls\n";
    expect(await run([], { input })).toEqual({
      status: 0,
      out: `DataSource 'db2@alpha' set to FAILED\n${SCREEN}`,
      err: "",
    });
    api.operation = [FAIL];
    expect((await run(["-e", "expert; datasource db2 fail; ls"])).out).toBe(
      `DataSource 'db2@alpha' set to FAILED\n${SCREEN}`,
    );
  });

  it("stop at the first failure with status 1", async () => {
    const { status, out, err } = await run(["-e", "ls; datasource db2 fail; ls"]);
    expect([status, out]).toEqual([1, SCREEN]);
    expect(err).toContain("needs-confirmation");
    expect(api.requests).toEqual(["GET /v1/dataservices/alpha"]);
  });

  it("stop at a command that is not available in scripts", async () => {
    expect(await run([], { input: "agent\nls\n" })).toMatchObject({ status: 1, out: "" });
  });
});

describe("why and validate", () => {
  const FINDING = {
    member: "db3",
    code: "agent-silent" as const,
    detail: "db3 is not reporting.",
    remedy: "Start its agent.",
  };
  const READINESS: Readiness = {
    dataservice: "alpha",
    ready: true,
    successor: "db2",
    code: "",
    detail: "If db1 fails now, db2 takes over.",
    remedy: "",
    members: [
      { member: "db1", verdict: "primary", code: "", detail: "db1 is the primary.", remedy: "" },
      { member: "db2", verdict: "successor", code: "", detail: "db2 is the first to take over.", remedy: "" },
      { ...FINDING, verdict: "excluded" },
    ],
    findings: [],
    warnings: [],
  };

  function answer(readiness: Readiness): void {
    api.override = (line) =>
      line === "GET /v1/dataservices/alpha/readiness" ? { status: 200, body: readiness } : undefined;
  }

  it("`why` explains what a failover would do, for all members or for one", async () => {
    answer(READINESS);
    const all = await run(["why"]);
    expect(all).toMatchObject({ status: 0, err: "" });
    expect(all.out).toBe(
      "If db1 fails now, db2 takes over.\n\n* db1 is the primary.\n* db2 is the first to take over.\n* db3 is not reporting.\n  Start its agent.\n",
    );
    expect((await run(["why", "db3"])).out).toContain("* db3 is not reporting.");
    expect((await run(["why", "db3"])).out).not.toContain("db2 is the first");
    const unknown = await run(["why", "db9", "--json"]);
    expect(firstError(unknown.err).remedy).toBe("its members are db1, db2, db3");
  });

  it("`validate` recommends a timing, and still exits with 0", async () => {
    answer({ ...READINESS, tolerance: evaluateTolerance(MEDIUM_SETTINGS, "sync", []) });
    expect(await run(["validate"])).toMatchObject({ status: 0, out: expect.stringContaining("`set timing default`") });
  });

  it("`validate` says that the paid plan is needed, and still exits with 0", async () => {
    const usage = forecastUsage(TIMINGS.default, { agents: 2, heartbeats: 0, hasStandby: false });
    answer({ ...READINESS, tolerance: { ...evaluateTolerance(TIMINGS.default, "async", []), usage } });
    expect(await run(["validate"])).toMatchObject({ status: 0, out: expect.stringContaining("`set timing economy`") });
    expect(JSON.parse((await run(["validate", "--json"])).out)).toMatchObject({ tolerance: { usage } });
  });

  it("`validate` exits with 0 only if nothing would block or harm a failover", async () => {
    answer(READINESS);
    expect(await run(["validate"])).toEqual({
      status: 0,
      out: "alpha is ready for a failover. If db1 fails now, db2 takes over.\n",
      err: "",
    });
    answer({ ...READINESS, ready: false, findings: [FINDING] });
    expect(await run(["validate"])).toEqual({
      status: 1,
      out: "* db3 is not reporting.\n  Start its agent.\n",
      err: "",
    });
    const { status, out } = await run(["validate", "--json"]);
    expect([status, JSON.parse(out)]).toMatchObject([1, { ready: false, findings: [FINDING] }]);
  });
});

describe("connections and routers", () => {
  const CONNECTOR = { name: "connector@app1", host: "app1", pid: 16_305, state: "online", created: 12 } as const;

  function serve(active: number): void {
    api.status.routers = [{ ...CONNECTOR, active, targets: [{ member: "db2", created: 12, active }] }];
    for (const datasource of api.status.datasources) {
      datasource.connections = { created: 12, active: datasource.member === "db2" ? active : 0 };
    }
  }

  it("`datasource connections` prints the number of a member's sessions, and with -l the number for each connector", async () => {
    serve(10);
    expect((await run(["datasource", "db2", "connections"])).out).toBe("10\n");
    expect((await run(["datasource", "db2", "connections", "-l"])).out).toBe("10\nconnector@app1[16305] (10)\n");
    expect((await run(["datasource", "db9", "connections"])).err).toContain("its members are");
  });

  it("`datasource drain` returns when the last session has ended", async () => {
    serve(1);
    api.operation = [operation("succeeded", ["DataSource 'db2@alpha' set to SHUNNED"], { kind: "datasource-shun" })];
    let asked = 0;
    api.override = (line) => {
      if (line === "GET /v1/dataservices/alpha" && (asked += 1) > 1) serve(0);
      return undefined;
    };
    const { status, out } = await run(["datasource", "db2", "drain", "30"]);
    expect([status, out]).toEqual([0, "DataSource 'db2@alpha' set to SHUNNED\nNO CONNECTIONS ARE LEFT ON 'db2'\n"]);
    expect(api.requests[0]).toContain('{"command":"datasource-shun","member":"db2","drainMs":30000}');
    expect(asked).toBe(2);
  });

  it.each([["app1"], ["connector@app1"], ["connector@app1[16305]"], ["*"]])(
    "`router %s offline` waits until the connector reports that it is offline",
    async (typed) => {
      serve(1);
      let asked = 0;
      api.override = (line) => {
        if (line.startsWith("PATCH")) return { status: 200, body: { order: "offline" } };
        // The connector has heard of the order when it reports so.
        if ((asked += 1) > 2) api.status.routers = [{ ...CONNECTOR, state: "offline", active: 0, targets: [] }];
        return undefined;
      };
      const { status, out } = await run(["router", typed, "offline"]);
      expect([status, out]).toEqual([0, "Router 'connector@app1' is now OFFLINE\n"]);
      expect(api.requests).toContain('PATCH /v1/dataservices/alpha/routers/app1 {"order":"offline"}');
      expect(api.requests.at(-1)).toBe("GET /v1/dataservices/alpha");
    },
  );

  it.each([["router app1"], ["datasource db2"]])(
    "`%s drain` warns if sessions remain, and fails for that only with --strict",
    async (target) => {
      serve(3);
      api.override = (line) => (line.startsWith("PATCH") ? { status: 200, body: { order: "drain" } } : undefined);
      const drain = (...flags: string[]) => {
        api.operation = [operation("succeeded", [], { kind: "datasource-shun" })];
        return run(["--wait", "1", ...target.split(" "), "drain", ...flags]);
      };
      const err = expect.stringMatching(/is not drained: 3 sessions remain/);
      expect(await drain()).toMatchObject({ status: 0, err });
      expect(await drain("--strict")).toMatchObject({ status: 1, err });
      serve(0);
      api.status.routers = [{ ...CONNECTOR, state: "offline", active: 0, targets: [] }];
      expect(await drain("--strict")).toMatchObject({ status: 0, err: "" });
    },
  );

  it("`router app1 drain` does not report an unresponsive connector as drained", async () => {
    serve(1);
    api.status.routers = [{ ...CONNECTOR, state: "offline", active: 0, targets: [] }];
    const answer = { status: 200, body: { order: "drain" }, headers: { "Interrex-Unconfirmed": "app1" } };
    api.override = (line) => (line.startsWith("PATCH") ? answer : undefined);
    expect(await run(["router", "app1", "drain"])).toMatchObject({
      out: "Router 'connector@app1' is now to be OFFLINE, and has not reported that yet\n",
      err: expect.stringContaining("WARNING: not confirmed by app1."),
    });
    expect(await run(["--json", "router", "app1", "drain"])).toMatchObject({
      out: '{"hosts":["app1"],"order":"drain","isDrained":false}\n',
      err: '{"unconfirmed":["app1"]}\n',
    });
    expect(await run(["router", "app1", "drain", "--strict"])).toMatchObject({ status: 1 });
  });
});
