/** What `rex coordinator setup` makes of its TLS options, at a first setup and at later ones. */
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterEach, beforeEach, expect, onTestFinished, test, vi } from "vitest";
import { mergeServiceOptions, type CoordinatorSetup } from "../../../../selfhost/setup/serve-options.ts";
import { COORDINATOR_STATE, COORDINATOR_UNIT, coordinatorUnit, RENEWAL_PATH } from "../../../../selfhost/setup/unit.ts";
import { setupCoordinatorMain } from "../../../../selfhost/main.ts";
import { resolveSettings } from "../../../../cli/settings.ts";
import { AUTHORITY, ELSEWHERE, GOOD } from "../certificates.ts";
import { fileHost, type FileHost } from "./fixtures.ts";

const usual = { port: 8787, host: "127.0.0.1" };
const OUTER = { host: "10.0.0.10" };
let host: FileHost;

beforeEach(() => void (host = fileHost({}, { hasSystemd: false })));
afterEach(() => host.remove());

/** Without systemd only files are written. Returns what was said. */
async function setup(typed: CoordinatorSetup["typed"], isForced = false): Promise<string> {
  await setupCoordinatorMain({ typed, usual, isForced }, { apply: true, json: false }, host);
  return host.said.splice(0).join("");
}

const unit = () => readFileSync(join(host.units, COORDINATOR_UNIT), "utf8");
const consoleFile = () => join(host.configuration, "rex.toml");

test("the coordinator's setup with --tls uses the host's only address, and asks for --host if there are several", () => {
  const choose = (typed: CoordinatorSetup["typed"], own: string[]) => mergeServiceOptions({ typed, usual }, null, own);
  expect(choose({}, ["10.0.0.10"])).toEqual(usual);
  expect(choose({ tls: {} }, ["10.0.0.10"])).toMatchObject({ ...OUTER, tls: { servesHttp: false } });
  expect(() => choose({ tls: {} }, ["10.0.0.10", "10.0.1.10"])).toThrow("10.0.0.10, 10.0.1.10: give --host");
});

// Spec: TLS-9
test("a new coordinator for other hosts gets TLS, and one that has served plain http continues with a task for the operator", async () => {
  const choose = (typed: CoordinatorSetup["typed"]) => mergeServiceOptions({ typed, usual }, null, []);
  expect(choose(OUTER).tls).toMatchObject({ servesHttp: false });
  expect(choose({ ...OUTER, isPlain: true }).tls).toBeUndefined();
  host.put(`/etc/systemd/system/${COORDINATOR_UNIT}`, coordinatorUnit(host, { ...usual, ...OUTER }));
  expect(await setup({})).toContain("rex coordinator setup --tls --apply");
  expect(unit()).not.toContain("--tls");
  expect(await setup({ isPlain: true })).not.toContain("in clear");
  expect(unit()).toContain("--plain-http");
  await setup({ tls: {} });
  expect(await setup({ isPlain: true })).toContain("would be cut off");
});

test("after setup adds TLS to a coordinator, plain http stays on, and can be turned off only once no agent uses it", async () => {
  await setup({ ...OUTER, isPlain: true });
  expect([unit().includes("--tls"), existsSync(consoleFile())]).toEqual([false, false]);
  expect(await setup({ tls: { servesHttp: false } })).toContain("the agents still use plain http");
  expect(await setup({ tls: { names: ["rex.test"] } })).toContain("rex coordinator setup --http off --apply");
  await setup({});
  expect(unit()).toContain("--tls --tls-name rex.test --http on --port 8787 --host 10.0.0.10\n");
  expect(readFileSync(consoleFile(), "utf8")).toContain('url = "https://rex.test:8787"');

  const note = (seen: object) => host.put(`${COORDINATOR_STATE}/http-clients.json`, JSON.stringify(seen));
  note({ "10.0.0.11": Date.now() - 60_000, "10.0.0.12": Date.now() + 60_000 });
  expect(await setup({ tls: { servesHttp: false } })).toContain("--http off: 10.0.0.12 sent plain http");
  note({ "10.0.0.11": Date.now() - 60_000 });
  await setup({ tls: { servesHttp: false } });
  expect(unit()).toContain("--tls --tls-name rex.test --port");
  await setup({ tls: { names: ["new.test"] } });
  expect(unit()).toContain('--tls-name "new.test,rex.test" --port');
  await setup({ tls: { names: ["new.test"] } }, true);
  expect(unit()).toContain("--tls-name new.test --port");
});

test("the coordinator's setup validates the operator's certificate files, watches them for renewal, and drops them only if forced", async () => {
  const files = { cert: join(host.root, "cert.pem"), key: join(host.root, "key.pem") };
  host.put("cert.pem", ELSEWHERE.cert);
  host.put("key.pem", GOOD.key);
  expect(await setup({ ...OUTER, tls: { files } })).toContain("is not the key of");
  host.put("key.pem", ELSEWHERE.key);
  expect(await setup({ ...OUTER, tls: { files } })).toContain("leads to no public CA");
  host.put("cert.pem", ELSEWHERE.cert + AUTHORITY);
  expect(await setup({ ...OUTER, tls: { files, names: ["rex.test"] } })).toContain("not for rex.test");
  expect(await setup({ ...OUTER, tls: { files } })).toContain("answers at https://elsewhere.example:8787");
  expect(readFileSync(join(host.units, RENEWAL_PATH), "utf8")).toContain(`PathChanged=${files.key}\n`);
  expect(await setup({ tls: { files: null } })).toContain("may not trust the new CA");
  await setup({ tls: { files: null } }, true);
  expect([unit().includes("--tls-cert"), existsSync(join(host.units, RENEWAL_PATH))]).toEqual([false, false]);
});

test("the coordinator's setup leaves an operator's own rex.toml unchanged, and rex sends that file's token only to that file's URL", async () => {
  await setup({ ...OUTER, tls: {} });
  const own = 'url = "https://rex.test/a"\ntoken = "secret"\n';
  writeFileSync(consoleFile(), own);
  expect(await setup({})).toContain("is your own");
  expect(readFileSync(consoleFile(), "utf8")).toBe(own);
  vi.stubEnv("HOME", host.root);
  onTestFinished(() => void vi.unstubAllEnvs());
  const tokenFor = (url?: string) => resolveSettings({}, { REX_URL: url }, consoleFile()).token;
  expect(
    [undefined, "https://rex.test/a/", "https://rex.test/b", "http://rex.test/a"].map((url) => tokenFor(url)),
  ).toEqual(["secret", "secret", null, null]);
});
