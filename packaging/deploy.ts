/**
 * `npm run deploy`: deploys or upgrades the coordinator on Cloudflare, and gives it the secrets that it lacks.
 *
 * The code goes first, without secrets: Cloudflare keeps those that it has, and a Worker that has none refuses every
 * request. Afterwards the Worker exists, so a failure to list its secrets can never be mistaken for a first deployment.
 * A secret is replaced only if the Worker itself says that it cannot use it.
 */
import { spawnSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { existsSync, fsyncSync, mkdtempSync, rmSync } from "node:fs";
import { homedir, tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { z } from "zod";
import { canBeToken, SECRET_MIN_LENGTH } from "#shared/domain/secret-text.ts";
import { parseDuration } from "#shared/domain/values.ts";
import { readIfExists } from "#shared/io/read-file.ts";
import { makeDirectory, syncDirectory, writeAtomically } from "#shared/io/write-file.ts";
import { parseEnvFile } from "../cli/env-file.ts";
import { SYSTEM_CONFIG } from "../cli/settings.ts";
import { type Answer, waitForCoordinator, type WaitOptions } from "./deployed.ts";
import { ROOT } from "./npm.ts";

const SECRET_NAMES = ["ADMIN_TOKEN", "SECRET"];
/** wrangler's launcher reports success if a signal ends the program, so the program is run directly. */
const WRANGLER = join(ROOT, "node_modules/wrangler/wrangler-dist/cli.js");
/** This leaves time to log in with a browser. */
const WRANGLER_TIMEOUT_MS = 900_000;
const DEFAULT_WAIT_MS = 600_000;
const AGAIN = "run `npm run deploy` again";
const HELP = `Usage: npm run deploy [-- --dry-run | --wait SECONDS]

Deploys the coordinator to your Cloudflare account, or upgrades it. Secrets that it lacks are made, and saved in
~/NAME.env. A secret that works is never replaced. wrangler.toml has the Worker's name and routes.

  --dry-run        build the Worker, but deploy nothing and make no secret
  --wait SECONDS   how long to wait for its address to answer: ${DEFAULT_WAIT_MS / 1_000} by default, 0 for not at all`;

const zDeployed = z.object({
  type: z.literal("deploy"),
  worker_name: z.string(),
  version_id: z.string(),
  targets: z.array(z.string()).default([]),
});
const zSecrets = z.array(z.object({ name: z.string() }));

class DeployError extends Error {
  constructor(code: string, detail: string, remedy: string) {
    super(`ERROR: ${detail} (${code})\n  ${remedy}`);
  }
}

async function main(args: string[]): Promise<void> {
  if (args.includes("--help")) return say(HELP);
  const { isDryRun, waitMs } = parseOptions(args);
  const deployed = deployCode(isDryRun ? ["--dry-run"] : []);
  if (isDryRun) return say("This was a dry run: nothing was deployed, and no secret was made.");
  if (!deployed)
    throw new DeployError("deploy-failed", "wrangler has deployed nothing", `${AGAIN}, and answer its questions`);
  const { worker_name: name, targets } = deployed;
  const present = listSecrets(name);
  const missing = SECRET_NAMES.filter((secret) => !present.includes(secret));
  const url = chooseUrl(targets);
  say(`\nThe coordinator is deployed${url ? ` at ${url}` : ""}.`);
  const wait = (options: Partial<WaitOptions>): Promise<Answer> =>
    url && waitMs > 0 ? waitForCoordinator(url, { waitMs, say, uploaded: [], ...options }) : Promise.resolve(null);

  // The files of a build are thrown away and others read its log, so a secret that it made would be lost or exposed.
  if (process.env["CI"] || process.env["WORKERS_CI"]) {
    for (const secret of missing)
      say(`WARNING: it refuses all requests until you add the secret ${secret} in the Worker's settings.`);
    const answer = missing.length === 0 ? await wait({}) : null;
    if (answer) say(`WARNING: ${answer.detail}`);
    return printNextSteps(describeVariables(url));
  }
  const file = join(homedir(), `${name}.env`);
  const readToken = (): string | undefined => parseEnvFile(readIfExists(file) ?? "")["ADMIN_TOKEN"] || undefined;
  const uploaded: string[] = [];
  let [answer, isConfigured]: [Answer, boolean] = [null, false];
  // The Worker names one unusable secret at a time, and none that this run has uploaded.
  for (let secrets = missing; ; secrets = [answer.unusableSecret]) {
    if (secrets.length > 0) addSecrets(name, secrets, file);
    uploaded.push(...secrets);
    isConfigured ||= Boolean(url && readToken() && configureConsole(url, file));
    answer = await wait({ uploaded, token: readToken() });
    if (!answer?.unusableSecret) break;
    say(`The Worker cannot use its ${answer.unusableSecret}, so that is replaced.`);
  }
  if (uploaded.length === 0) say("Its secrets are unchanged.");
  if (answer?.isTokenRefused) {
    say(
      `WARNING: the ADMIN_TOKEN in ${file} is not the Worker's. Correct the file, or give the Worker that token with`,
    );
    say("`npx wrangler secret put ADMIN_TOKEN`.");
  } else if (answer) throw new DeployError("no-answer", `it is deployed, but ${answer.detail}`, answer.remedy);
  printNextSteps(isConfigured ? [] : describeVariables(url, readToken() ? file : null));
}

function parseOptions(args: string[]): { isDryRun: boolean; waitMs: number } {
  const [option, text = "", ...rest] = args.filter((arg) => arg !== "--dry-run").flatMap((arg) => arg.split("="));
  const given = option === "--wait" && rest.length === 0 ? parseDuration(text, 1_000) : null;
  const waitMs = option === undefined ? DEFAULT_WAIT_MS : given;
  if (typeof waitMs === "number" && waitMs >= 0) return { isDryRun: args.includes("--dry-run"), waitMs };
  const remedy = "set the Worker's name and routes in wrangler.toml";
  throw new DeployError("usage", "the only options are --dry-run and --wait SECONDS", remedy);
}

/** Returns what wrangler has deployed, or undefined after a dry run or a question that was answered with no. */
function deployCode(args: string[]): z.infer<typeof zDeployed> | undefined {
  const directory = mkdtempSync(join(tmpdir(), "interrex-deploy-"));
  const report = join(directory, "report.json");
  try {
    // Without --keep-vars, wrangler would delete a SECRET that was entered in the dashboard as a plain variable.
    if (runWrangler(["deploy", "--keep-vars", ...args], { env: { WRANGLER_OUTPUT_FILE_PATH: report } }) === null)
      throw new DeployError(
        "deploy-failed",
        "wrangler has failed, and no secret was changed",
        `fix its error, and ${AGAIN}`,
      );
    const lines = (readIfExists(report) ?? "").split("\n");
    return lines.map((line) => zDeployed.safeParse(parseJson(line)).data).find(Boolean);
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
}

/** The name comes from the deployment, because Cloudflare's builds override the one in wrangler.toml only there. */
function listSecrets(name: string): string[] {
  const output = runWrangler(["secret", "list", "--name", name, "--format", "json"], { input: "" });
  const { data } = zSecrets.safeParse(parseJson(output?.slice(output.search(/^\[/m)) ?? ""));
  if (data) return data.map((secret) => secret.name);
  throw new DeployError(
    "secrets-unknown",
    "the code is deployed, but its secrets cannot be listed, so none was made",
    AGAIN,
  );
}

/** The secrets are on disk before they are sent, so an interrupted run loses none, and the next run sends the same. */
function addSecrets(name: string, missing: string[], file: string): void {
  const before = readIfExists(file) ?? "";
  const given = parseEnvFile(before);
  for (const secret of missing) if (given[secret]) checkSecret(secret, given[secret], file);
  const lines = missing
    .filter((secret) => !given[secret])
    .map((secret) => `${secret}=${randomBytes(32).toString("hex")}`);
  if (lines.length > 0) writePrivateFile(file, `${[before.trimEnd(), ...lines].join("\n").trimStart()}\n`);
  const stored = parseEnvFile(readIfExists(file) ?? "");
  const input = JSON.stringify(Object.fromEntries(missing.map((secret) => [secret, stored[secret]])));
  if (runWrangler(["secret", "bulk", "--name", name], { input }) === null)
    throw new DeployError("secrets-not-stored", `Cloudflare has not confirmed the secrets of ${file}`, AGAIN);
  say(`It got ${missing.join(" and ")} from ${file}. Keep that file like a password.`);
}

function checkSecret(name: string, value: string, file: string): void {
  const isShort = value.length < SECRET_MIN_LENGTH;
  if (!isShort && (name !== "ADMIN_TOKEN" || canBeToken(value))) return;
  const flaw = isShort ? `is shorter than ${SECRET_MIN_LENGTH} characters` : "has a character that no token has";
  const remedy = `delete its line, and ${AGAIN}, which then makes one`;
  throw new DeployError("invalid-secret", `${name} in ${file} ${flaw}, so it was not uploaded`, remedy);
}

/** Prefers a custom domain, because the address ends up in every agent's configuration. */
function chooseUrl(targets: string[]): string | undefined {
  const domain = targets.find((target) => target.includes(" (custom domain"))?.split(" ")[0];
  return domain ? `https://${domain}` : targets.find((target) => /^https:\/\/\S+$/.test(target));
}

/** Returns whether `rex` now finds this coordinator. A configuration for another one is neither changed nor hidden. */
function configureConsole(url: string, tokenFile: string): boolean {
  const path = join(homedir(), ".config", "rex.toml");
  const present = readIfExists(path) ?? (existsSync(SYSTEM_CONFIG) ? "" : null);
  if (present !== null) return present.includes(JSON.stringify(url));
  writePrivateFile(path, `url = ${JSON.stringify(url)}\ntoken_file = ${JSON.stringify(tokenFile)}\n`);
  say(`The console finds it through ${path}.`);
  return true;
}

function describeVariables(url = "URL", file: string | null = null): string[] {
  const token = file ? `"$(grep ADMIN_TOKEN '${file}')"` : "...   # the ADMIN_TOKEN of the first deployment";
  return [`export REX_URL=${url} REX_TOKEN=${token}`];
}

/** wrangler does not tell which plan the account has, so the advice must fit the free one. */
function printNextSteps(preparations: string[]): void {
  const create = "cli/rex.mjs create alpha --members db1,db2 --primary db1 --production --timing economy --join";
  say("\nTo create a dataservice, type this in the checkout, with the names of your hosts:");
  for (const line of [...preparations, create]) say(`  ${line}`);
  say("The free plan needs `--timing economy`. docs/install/pair.md has the remaining steps.");
}

/**
 * Returns null if wrangler fails. With `input` it returns wrangler's output. Without, wrangler has the terminal, on
 * which it can ask for a login, an account and a subdomain.
 */
function runWrangler(args: string[], { input, env }: { input?: string; env?: NodeJS.ProcessEnv }): string | null {
  const { status, stdout } = spawnSync(process.execPath, ["--no-warnings", WRANGLER, ...args], {
    cwd: ROOT,
    // Other log settings would hide the list of secrets, or print their values.
    env: { ...process.env, WRANGLER_LOG: "log", WRANGLER_LOG_SANITIZE: "true", ...env },
    ...(input === undefined ? { stdio: "inherit" } : { input, stdio: ["pipe", "pipe", "inherit"] }),
    encoding: "utf8",
    timeout: WRANGLER_TIMEOUT_MS,
  });
  return status === 0 ? (stdout ?? "") : null;
}

function writePrivateFile(path: string, content: string): void {
  try {
    makeDirectory(dirname(path));
    writeAtomically(path, { temporary: `${path}.${process.pid}`, content, flag: "wx", finish: fsyncSync });
    syncDirectory(dirname(path));
  } catch (error) {
    throw new DeployError(
      "cannot-write",
      `${path} cannot be written: ${(error as Error).message}`,
      `fix that, and ${AGAIN}`,
    );
  }
}

function parseJson(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return null;
  }
}

function say(line: string): void {
  process.stdout.write(`${line}\n`);
}

try {
  await main(process.argv.slice(2));
} catch (error) {
  if (!(error instanceof DeployError)) throw error;
  process.stderr.write(`${error.message}\n`);
  process.exitCode = 1;
}
