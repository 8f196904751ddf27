/** `npm run deploy` with the real wrangler, against a mock of Cloudflare's API. */
import { execFile } from "node:child_process";
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { parseEnv } from "node:util";
import { afterEach, beforeEach, describe, expect, test } from "vitest";
import { findSecretProblem } from "#shared/domain/secret-text.ts";
import { resolveSettings } from "../../../cli/settings.ts";
import { CloudflareApi } from "../../support/harness/cloudflare-api.ts";
import { ROOT } from "../../support/runner/suites.ts";

const URL = "https://interrex.example.workers.dev";
const EXISTING = { ADMIN_TOKEN: "the-existing-admin-token", SECRET: "the-existing-secret" };

describe("npm run deploy", { timeout: 300_000 }, () => {
  let api: CloudflareApi;
  let environment: Record<string, string>;
  let home: string;

  beforeEach(async () => {
    api = new CloudflareApi();
    environment = await api.start();
    home = mkdtempSync(join(tmpdir(), "interrex-deploy-test-"));
  });

  afterEach(() => {
    api.stop();
    rmSync(home, { recursive: true, force: true });
  });

  /** Also expects that the output has no secret, and that nothing but the mock was contacted. */
  async function deploy(
    variables: Record<string, string> = {},
    ...args: string[]
  ): Promise<{ ok: boolean; output: string }> {
    const env = {
      ...environment,
      HOME: home,
      PATH: `${dirname(process.execPath)}:${process.env["PATH"]}`,
      ...variables,
    };
    const result = await new Promise<{ ok: boolean; output: string }>((resolve) => {
      execFile("npm", ["run", "deploy", "--", ...args], { cwd: ROOT, env, timeout: 120_000 }, (error, stdout, stderr) =>
        resolve({ ok: error === null, output: stdout + stderr }),
      );
    });
    for (const secrets of [readStored() ?? {}, ...[...api.workers.values()].map((worker) => worker.secrets)])
      for (const value of Object.values(secrets)) expect(result.output).not.toContain(value);
    expect(api.unexpected).toEqual([]);
    return result;
  }

  function readStored(): object | null {
    const file = join(home, "interrex.env");
    return existsSync(file) ? { ...parseEnv(readFileSync(file, "utf8")) } : null;
  }

  const succeeded = (text: string): object => ({ ok: true, output: expect.stringContaining(text) });
  const failed = (code: string): object => ({ ok: false, output: expect.stringContaining(`(${code})`) });
  const getSecrets = (): Record<string, string> | undefined => api.workers.get("interrex")?.secrets;
  const addWorker = (secrets: Record<string, string>, name = "interrex"): unknown =>
    api.workers.set(name, { secrets: { ...secrets }, uploads: 1, tag: "v2" });

  test("on a free account creates the secrets and configures the console, and a second run leaves the secrets unchanged", async () => {
    expect(await deploy({ WRANGLER_LOG: "debug", WRANGLER_LOG_SANITIZE: "false" })).toEqual(
      succeeded("--timing economy"),
    );
    const first = { ...getSecrets() };
    const random = expect.stringMatching(/^[0-9a-f]{64}$/);
    expect(first).toEqual({ ADMIN_TOKEN: random, SECRET: random });
    expect(first["ADMIN_TOKEN"]).not.toBe(first["SECRET"]);
    expect(readStored()).toEqual(first);
    expect(statSync(join(home, "interrex.env")).mode & 0o777).toBe(0o600);
    const { url, token } = resolveSettings({ config: join(home, ".config/rex.toml") }, {});
    expect([url?.origin, token]).toEqual([URL, first["ADMIN_TOKEN"]]);

    expect(await deploy()).toEqual(succeeded("Its secrets are unchanged"));
    expect(api.workers.get("interrex")).toMatchObject({ secrets: first, uploads: 2 });
  });

  test("keeps the Worker's secrets when it is run from another computer, even one that has other secrets", async () => {
    addWorker(EXISTING);
    expect(await deploy()).toEqual(succeeded(`export REX_URL=${URL}`));
    expect(readStored()).toBeNull();
    writeFileSync(join(home, "interrex.env"), "ADMIN_TOKEN=another-admin-token\nSECRET=yet-another-secret\n");
    expect(await deploy()).toEqual(succeeded("interrex.env is not the Worker's"));
    expect(api.workers.get("interrex")).toMatchObject({ secrets: EXISTING, uploads: 3 });
  });

  test("adds only the missing secret, and does not overwrite a rex.toml that points to another coordinator", async () => {
    addWorker({ SECRET: EXISTING.SECRET });
    const [config, text] = [join(home, ".config/rex.toml"), 'url = "https://10.77.0.10:8787"\n'];
    mkdirSync(dirname(config));
    writeFileSync(config, text);
    expect(await deploy()).toEqual(succeeded(`export REX_URL=${URL} REX_TOKEN="$(grep`));
    expect(readStored()).toEqual({ ADMIN_TOKEN: expect.any(String) });
    expect(getSecrets()).toEqual({ ...readStored(), SECRET: EXISTING.SECRET });
    expect(readFileSync(config, "utf8")).toBe(text);
  });

  test.each(["before", "after"] as const)(
    "finishes a run that failed %s Cloudflare stored the secrets",
    async (when) => {
      api.fails = (request) => request.endsWith("secrets-bulk") && when;
      expect(await deploy()).toEqual(failed("secrets-not-stored"));
      const stored = readStored();
      api.fails = () => false;
      expect(await deploy()).toEqual(succeeded("The console finds it"));
      expect([getSecrets(), readStored()]).toEqual([stored, stored]);
    },
  );

  test.each([
    ["deploy-failed", 1],
    ["secrets-unknown", 2],
  ])("refuses with %s if the secrets cannot be listed", async (code, uploads) => {
    addWorker(EXISTING);
    api.fails = (request) =>
      request.endsWith("/secrets") && api.workers.get("interrex")?.uploads === uploads && "before";
    expect(await deploy()).toEqual(failed(code));
    expect([getSecrets(), readStored()]).toEqual([EXISTING, null]);
  });

  test("when run by Cloudflare's deploy button, deploys under the Worker name that Cloudflare passes in, and changes or creates no secret", async () => {
    const build = { WORKERS_CI: "1", WRANGLER_CI_OVERRIDE_NAME: "renamed", WRANGLER_CI_MATCH_TAG: "renamed" };
    addWorker({ ADMIN_TOKEN: EXISTING.ADMIN_TOKEN }, "renamed");
    const result = await deploy(build);
    expect(result).toEqual(succeeded("until you add the secret SECRET"));
    expect(result.output).not.toContain("the secret ADMIN_TOKEN");
    expect([...api.workers]).toEqual([
      ["renamed", { secrets: { ADMIN_TOKEN: EXISTING.ADMIN_TOKEN }, uploads: 2, tag: "v2" }],
    ]);
    // The button asks for these, and would offer a value of this file as the default.
    expect({ ...parseEnv(readFileSync(join(ROOT, ".dev.vars.example"), "utf8")) }).toEqual({
      ADMIN_TOKEN: "",
      SECRET: "",
    });
  });

  test("waits until a new address answers as the coordinator, also if the secrets arrive late", async () => {
    const early = { status: 503, body: JSON.stringify({ code: "x", detail: findSecretProblem({}) }) };
    api.pages = [
      "closed",
      { status: 404, body: "error code: 1042" },
      { status: 523, body: "" },
      { status: 200, body: "Hello" },
      early,
    ];
    const result = await deploy();
    expect(result).toEqual({ ok: true, output: expect.stringMatching(/Waiting \(0 s of 600 s\).*It answers/s) });
    expect(result.output).not.toContain("replaced");
    expect(api.pages).toEqual([]);
  });

  test("fails if the new Worker does not answer in time or a bot challenge blocks it, but still configures the console", async () => {
    api.pages = Array.from({ length: 20 }, () => ({ status: 404, body: "error code: 1042" }));
    expect(await deploy({}, "--wait", "2s")).toEqual(failed("no-answer"));
    expect(resolveSettings({ config: join(home, ".config/rex.toml") }, {}).token).toBe(getSecrets()?.["ADMIN_TOKEN"]);
    api.pages = [{ status: 403, headers: { "cf-mitigated": "challenge" }, body: "" }];
    expect(await deploy()).toEqual({ ok: false, output: expect.stringContaining("turn off Bot Fight Mode") });
  });

  test("refuses a too short secret in a handwritten interrex.env, and uploads a valid one exactly as the console reads it", async () => {
    const file = join(home, "interrex.env");
    const head = "\uFEFFexport ADMIN_TOKEN = a-handwritten#token # mine\r\n";
    writeFileSync(file, `${head}SECRET=2short\r\n`);
    expect(await deploy()).toEqual(failed("invalid-secret"));
    expect(getSecrets()).toEqual({});
    writeFileSync(file, head);
    expect(await deploy()).toEqual(succeeded("It answers"));
    expect(getSecrets()?.["ADMIN_TOKEN"]).toBe("a-handwritten#token");
    expect(resolveSettings({ config: join(home, ".config/rex.toml") }, {}).token).toBe("a-handwritten#token");
  });

  test("replaces a Worker's ADMIN_TOKEN that is too short, and keeps its valid SECRET", async () => {
    addWorker({ ...EXISTING, ADMIN_TOKEN: "2short" });
    expect(await deploy()).toEqual(succeeded("cannot use its ADMIN_TOKEN"));
    expect(readStored()).toEqual({ ADMIN_TOKEN: expect.stringMatching(/^[0-9a-f]{64}$/) });
    expect(getSecrets()).toEqual({ ...readStored(), SECRET: EXISTING.SECRET });
  });

  test("changes nothing in a dry run, and refuses options that could replace a secret", async () => {
    expect(await deploy({}, "--dry-run")).toEqual(succeeded("This was a dry run"));
    expect(await deploy({}, "--secrets-file", "other.env")).toEqual(failed("usage"));
    expect([api.workers.size, readStored()]).toEqual([0, null]);
  });
});
