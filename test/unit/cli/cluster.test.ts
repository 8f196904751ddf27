/** `cluster heartbeat`, `use`, `cd` and `services`, against a coordinator whose answers the test writes. */
import { afterEach, expect, test, vi } from "vitest";
import * as way from "#shared/net/http-target.ts";
import type { DatasourceStatus, Status } from "#shared/protocol/api.ts";
import { problem } from "#shared/protocol/errors.ts";
import { runScript } from "../../../cli/run.ts";
import { parseScript } from "../../../cli/script.ts";
import { createSessionState, type Screen } from "../../../cli/session.ts";
import { formatPrompt } from "../../../cli/shell.ts";
import { position } from "../core/builders.ts";
import { datasource, status } from "./statuses.ts";

afterEach(() => vi.restoreAllMocks());

async function run(script: string, answer: (path: string) => Response, token = "administrator") {
  const asked: string[] = [];
  vi.spyOn(way, "fetchFrom").mockImplementation(async (to, path) => {
    const { pathname } = way.resolveApiUrl(to, path);
    asked.push(pathname);
    return answer(pathname);
  });
  let said = "";
  const print = (text: string) => (said += text);
  const screen = { write: print, note: print, width: () => 200, ask: null } as unknown as Screen;
  const environment = { REX_URL: "http://127.0.0.1:1", REX_TOKEN: token, REX_SERVICE: "alpha" };
  const console = { screen, state: createSessionState(), environment, flags: {} };
  const exit = await runScript(console, parseScript(script), new AbortController().signal);
  return { exit, said, asked, prompt: formatPrompt(console.state, "alpha") };
}

/** The coordinator's clock is at 1000. The primary's log ends at `end`, as read after `observedAfterWallMs`. */
function seen(end: number, observedAfterWallMs: number, replica: Partial<DatasourceStatus>, epoch = 1): Status {
  const db1 = { role: "primary", writable: true, position: position(`0/${end.toString(16)}`) } as const;
  const datasources = [datasource("db1", { ...db1, observedAfterWallMs }), datasource("db2", replica)];
  return status({ wallMs: 1_000, primary: "db1", epoch, datasources });
}

/** The last one is repeated. */
function inTurn(...statuses: Status[]): () => Response {
  return () => Response.json(statuses.length > 1 ? statuses.shift() : statuses[0]);
}

// Spec: REPLICATOR-3
test("`cluster heartbeat` waits for a fresh position of the primary, and then for the replica to apply it", async () => {
  const stale = seen(100, 1_000, { progress: 100 });
  const answers = inTurn(stale, stale, seen(200, 1_001, { progress: 100 }), seen(300, 1_002, { progress: 200 }));
  expect(await run("cluster heartbeat", answers)).toMatchObject({
    exit: 0,
    said: "'db2@alpha' HAS APPLIED 200\nHEARTBEAT OF 'db1@alpha' AT 200 REACHED 1 OF 1 SLAVES\n",
  });
});

const ENDED = { role: "replica", state: "synchronizing", upstream: "db1" } as const;

test.each<[string, Status, RegExp]>([
  ["a replica stays behind", seen(200, 1_001, { progress: 199 }), /position 200 was not applied by db2 within 0.1 s/],
  ["a replica has no stream", seen(200, 1_001, { progress: 200, replicator: ENDED }), /not applied by db2/],
  ["the primary is not heard", seen(200, 900, { progress: 200 }), /'db1' has not reported its position/],
  ["the primary is replaced", seen(200, 1_001, { progress: 200 }, 2), /has ended meanwhile/],
])("`cluster flush` fails, and stops the script that runs it, if %s", async (_, later, why) => {
  const { exit, said } = await run("cluster flush --wait 0.1; ls", inTurn(seen(100, 900, { progress: 100 }), later));
  expect(exit).toBe(1);
  expect(said).toMatch(why);
  expect(said).not.toContain("COORDINATOR");
});

function twoServices(path: string): Response {
  const dataservices = ["alpha", "beta"].map((name) => ({ name, createdWallMs: 0 }));
  if (path === "/v1/dataservices") return Response.json({ dataservices, deleted: [] });
  const found = dataservices.find(({ name }) => path === `/v1/dataservices/${name}`);
  if (found) return Response.json({ ...seen(100, 0, {}), dataservice: found.name });
  return Response.json(problem("unknown-dataservice", "there is no such dataservice"), { status: 404 });
}

test.each(["use beta", "cd beta", "cd /beta", "cd ../beta/"])(
  "`%s` selects that dataservice for later commands, and shows it in the prompt",
  async (line) => {
    const { said, prompt } = await run(`${line}; show topology; show topology --service alpha`, twoServices);
    expect(said.match(/DATASERVICE '\w+'/g)).toEqual(["DATASERVICE 'beta'", "DATASERVICE 'alpha'"]);
    expect(prompt).toBe("[LOGICAL] /beta > ");
  },
);

test("`use` of an unknown dataservice changes nothing", async () => {
  expect(await run("use gamma", twoServices)).toMatchObject({ exit: 1, prompt: "[LOGICAL] /alpha > " });
});

test("after `cd ..`, `ls` lists the dataservices, and other commands ask for one", async () => {
  const { exit, said, prompt } = await run("cd ..; ls; switch", twoServices);
  expect(said).toMatch(/^alpha\(master=db1, policy=AUTOMATIC, online=2\/2\)\nbeta\(.*\n.*no dataservice is named/);
  expect({ exit, prompt }).toEqual({ exit: 1, prompt: "[LOGICAL] / > " });
});

test("if the coordinator has no dataservice, the error says how to create or restore one", async () => {
  const { said } = await run("cd ..; switch", () => Response.json({ dataservices: [], deleted: [] }));
  expect(said).toMatch(/has no dataservice.*rex create.*rex coordinator restore/s);
});

test("`services` with an operator's token requests only that token's dataservice", async () => {
  const { asked } = await run("services", twoServices, "rex_operator_beta_k1_sesame");
  expect(asked).toEqual(["/v1/dataservices/beta"]);
});
