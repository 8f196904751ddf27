/**
 * `npm run deploy`: deploys or upgrades the coordinator on Cloudflare, and gives it the secrets that it lacks.
 *
 * The code goes first, without secrets: Cloudflare keeps those that it has, and a Worker that has none refuses every
 * request. Afterwards the Worker exists, so a failure to list its secrets can never be mistaken for a first deployment.
 */
import { spawnSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { existsSync, fsyncSync, mkdtempSync, rmSync } from "node:fs";
import { homedir, tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { parseEnv } from "node:util";
import { z } from "zod";
import { readIfExists } from "#shared/io/read-file.ts";
import { makeDirectory, syncDirectory, writeAtomically } from "#shared/io/write-file.ts";
import { SYSTEM_CONFIG } from "../cli/settings.ts";
import { ROOT } from "./npm.ts";

const SECRET_NAMES = ["ADMIN_TOKEN", "SECRET"];
/** wrangler's launcher reports success if a signal ends the program, so the program is run directly. */
const WRANGLER = join(ROOT, "node_modules/wrangler/wrangler-dist/cli.js");
const MIN_NODE_MAJOR = 22;
/** This leaves time to log in with a browser. */
const WRANGLER_TIMEOUT_MS = 900_000;
const AGAIN = "run `npm run deploy` again";
const HELP = `Usage: npm run deploy [-- --dry-run]

Deploys the coordinator to your Cloudflare account, or upgrades it. Secrets that it lacks are made, and saved in
~/NAME.env. An existing secret is never replaced. wrangler.toml has the Worker's name and routes.

  --dry-run   build the Worker, but deploy nothing and make no secret`;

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

function main(args: string[]): void {
  if (args.includes("--help")) return say(HELP);
  if (args.some((arg) => arg !== "--dry-run"))
    throw new DeployError("usage", "the only option is --dry-run", "set the Worker's name and routes in wrangler.toml");
  if (Number.parseInt(process.versions.node, 10) < MIN_NODE_MAJOR)
    throw new DeployError(
      "old-node",
      `wrangler does not run on Node ${process.versions.node}`,
      "install Node 22 or newer",
    );
  const deployed = deployCode(args);
  if (args.length > 0) return say("This was a dry run: nothing was deployed, and no secret was made.");
  if (!deployed)
    throw new DeployError("deploy-failed", "wrangler has deployed nothing", `${AGAIN}, and answer its questions`);
  const { worker_name: name, targets } = deployed;
  const present = listSecrets(name);
  const missing = SECRET_NAMES.filter((secret) => !present.includes(secret));
  const url = chooseUrl(targets);
  say(`\nThe coordinator is deployed${url ? ` at ${url}` : ""}.`);
  if (missing.length === 0) say("Its secrets are unchanged.");

  // The files of a build are thrown away and others read its log, so a secret that it made would be lost or exposed.
  if (process.env["CI"] || process.env["WORKERS_CI"]) {
    for (const secret of missing)
      say(`WARNING: it refuses all requests until you add the secret ${secret} in the Worker's settings.`);
    return printNextSteps(describeVariables(url));
  }
  const file = join(homedir(), `${name}.env`);
  if (missing.length > 0) addSecrets(name, missing, file);
  const hasToken = Boolean(parseEnv(readIfExists(file) ?? "")["ADMIN_TOKEN"]);
  printNextSteps(url && hasToken && configureConsole(url, file) ? [] : describeVariables(url, hasToken ? file : null));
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
  const lines = missing
    .filter((secret) => !parseEnv(before)[secret])
    .map((secret) => `${secret}=${randomBytes(32).toString("hex")}`);
  if (lines.length > 0) writePrivateFile(file, `${[before.trimEnd(), ...lines].join("\n").trimStart()}\n`);
  const stored = parseEnv(readIfExists(file) ?? "");
  const input = JSON.stringify(Object.fromEntries(missing.map((secret) => [secret, stored[secret]])));
  if (runWrangler(["secret", "bulk", "--name", name], { input }) === null)
    throw new DeployError("secrets-not-stored", `Cloudflare has not confirmed the secrets of ${file}`, AGAIN);
  say(`It got ${missing.join(" and ")} from ${file}. Keep that file like a password.`);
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
  const token = file ? `$(sed -n 's/^ADMIN_TOKEN=//p' '${file}')` : "...   # the ADMIN_TOKEN of the first deployment";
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
  main(process.argv.slice(2));
} catch (error) {
  if (!(error instanceof DeployError)) throw error;
  process.stderr.write(`${error.message}\n`);
  process.exitCode = 1;
}
