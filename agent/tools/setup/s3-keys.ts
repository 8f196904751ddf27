/** Stores the address and the keys of an S3 bucket for the backup tool. They come from the variables that AWS's tools read. */
import { chmodSync, existsSync, rmSync, statSync } from "node:fs";
import { once } from "node:events";
import { Agent, get } from "node:https";
import type { IncomingMessage } from "node:http";
import { dirname } from "node:path";
import { getCACertificates } from "node:tls";
import { type Change, hostPath, putFile, SetupError, writeFile } from "../../os/file-changes.ts";
import { buildNotInstalledError, type Host, rcloneFile, runAs } from "./host.ts";
import type { FoundServer } from "./server.ts";

const PGBACKREST_FILE = "/etc/pgbackrest/conf.d/interrex-s3.conf";
const TRIAL_OBJECT = ".trial";
const REQUEST_TIMEOUT_MS = 15_000;
/** The first version with `rcat --size`. */
const OLDEST_RCLONE_MINOR = 56;

/** The commands that write and delete an object with the keys in a file, and the object's address. */
interface Trial {
  write: (file: string) => string[];
  remove: (file: string) => string[];
  url: URL;
}

interface S3Access {
  key: string;
  secret: string;
  region: string;
  endpoint: URL;
  isAmazon: boolean;
}

/** Returns null if no keys are given, and the file `stored` has those of an earlier setup. */
function readAccess(stored: string): S3Access | null {
  const refuse = (why: string): never => {
    throw new SetupError([`--backups in S3: ${why}. Nothing was changed.`]);
  };
  const read = (name: string): string | undefined => {
    const value = process.env[name]?.trim() || undefined;
    return value !== undefined && /[^!-~]/.test(value)
      ? refuse(`${name} holds a space or an unusual character`)
      : value;
  };
  const [key, secret] = [read("AWS_ACCESS_KEY_ID"), read("AWS_SECRET_ACCESS_KEY")];
  if ((key ?? secret) === undefined && existsSync(stored)) return null;
  if (key === undefined || secret === undefined)
    return refuse(
      "set AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_REGION, and outside Amazon also AWS_ENDPOINT_URL",
    );
  if (read("AWS_SESSION_TOKEN"))
    refuse("AWS_SESSION_TOKEN is set, so these keys expire: give lasting ones, and unset it");
  const region = read("AWS_REGION") ?? read("AWS_DEFAULT_REGION") ?? "us-east-1";
  const given = read("AWS_ENDPOINT_URL") ?? `s3.${region}.amazonaws.com`;
  const url = given.includes("://") ? given : `https://${given}`;
  if (!/^https:\/\/[^/@]+\/?$/.test(url) || !URL.canParse(url))
    refuse("AWS_ENDPOINT_URL must be https://HOST or https://HOST:PORT, without the bucket");
  const endpoint = new URL(url);
  return { key, secret, region, endpoint, isAmazon: endpoint.hostname.endsWith(".amazonaws.com") };
}

export function planPgbackrestKeys(
  host: Host,
  found: FoundServer,
  { bucket, stanza, directory }: Record<"bucket" | "stanza" | "directory", string>,
): Change[] {
  const path = hostPath(host, PGBACKREST_FILE);
  const access = readAccess(path);
  if (access === null) return [];
  const lines = [
    `[${stanza}]`,
    `repo1-s3-endpoint=${access.endpoint.hostname}`,
    `repo1-storage-port=${access.endpoint.port || 443}`,
    `repo1-s3-uri-style=${access.isAmazon ? "host" : "path"}`,
    `repo1-s3-region=${access.region}`,
    `repo1-s3-key=${access.key}`,
    `repo1-s3-key-secret=${access.secret}`,
  ];
  const repository = ["--repo1-type=s3", `--repo1-s3-bucket=${bucket}`, `--repo1-path=${directory}`, "--io-timeout=10"];
  const command = (verb: string) => (file: string) => [
    "pgbackrest",
    `--config=${file}`,
    `--stanza=${stanza}`,
    ...repository,
    verb,
    TRIAL_OBJECT,
  ];
  const trial = {
    write: command("repo-put"),
    remove: command("repo-rm"),
    url: locateTrial(access, bucket + directory),
  };
  return planKeys(host, found, { path, lines, trial });
}

export async function planRcloneKeys(host: Host, found: FoundServer, location: string): Promise<Change[]> {
  for (const program of ["rclone", "zstd"])
    if ((await host.run(program, ["--version"])).status !== 0)
      throw buildNotInstalledError(host, program, "rclone zstd");
  const [version, minor] = /(?<=^rclone v)1\.(\d+)/.exec((await host.run("rclone", ["--version"])).stdout) ?? [];
  if (Number(minor) < OLDEST_RCLONE_MINOR)
    throw new SetupError([
      `--backups in S3 needs rclone 1.${OLDEST_RCLONE_MINOR} or newer, and this is ${version}: install the package from https://rclone.org/downloads/`,
    ]);
  const path = rcloneFile(host);
  const access = readAccess(path);
  if (access === null) return [];
  const lines = [
    "[s3]",
    "type = s3",
    `provider = ${access.isAmazon ? "AWS" : "Other"}`,
    `endpoint = ${access.endpoint.origin}`,
    `region = ${access.region}`,
    `access_key_id = ${access.key}`,
    `secret_access_key = ${access.secret}`,
    "no_check_bucket = true",
    "no_head = true",
  ];
  // The agent will not have this variable of AWS's tools either, and rclone 1.60 fails if it is set.
  const rclone = [
    "env",
    "-u",
    "AWS_CA_BUNDLE",
    "rclone",
    "--retries=1",
    "--low-level-retries=2",
    "--contimeout=10s",
    "-q",
  ];
  const command = (verb: string) => (file: string) => [
    ...rclone,
    `--config=${file}`,
    verb,
    `${location}/${TRIAL_OBJECT}`,
  ];
  const trial = {
    write: command("touch"),
    remove: command("deletefile"),
    url: locateTrial(access, location.replace("s3:", "")),
  };
  return planKeys(host, found, { path, lines, trial });
}

/** `directory` begins with the bucket. */
function locateTrial({ endpoint }: S3Access, directory: string): URL {
  return new URL(`${directory}/${TRIAL_OBJECT}`.split("/").map(encodeURIComponent).join("/"), endpoint);
}

/** Backups are not encrypted, so this throws unless the bucket refuses the object to a request without keys. */
async function assertPrivate(url: URL): Promise<void> {
  const ca = [...getCACertificates("default"), ...getCACertificates("system")];
  const options = { agent: new Agent({ ca, proxyEnv: process.env }), signal: AbortSignal.timeout(REQUEST_TIMEOUT_MS) };
  const status = await once(get(url, options), "response").then(
    ([response]: IncomingMessage[]) => response?.destroy().statusCode ?? 0,
    (error: Error) => error.message,
  );
  if (typeof status === "number" && status >= 400 && status <= 404) return;
  throw new SetupError(
    status === 200
      ? [`--backups: anybody can read ${url.href}, and could read your backups.`, "Make the bucket private."]
      : [
          `--backups: it is unknown whether the bucket is private: a request without keys for ${url.href} got ${status}`,
        ],
  );
}

/** The keys are stored only if the trial succeeds with them, so wrong keys never replace good ones. */
function planKeys(
  host: Host,
  { facts: { account } }: FoundServer,
  { path, lines, trial }: { path: string; lines: string[]; trial: Trial },
): Change[] {
  const file = { path, content: `${lines.join("\n")}\n`, mode: 0o600, owner: account };
  const candidate = `${path}.new`;
  const attempt = async (argv: string[]): Promise<void> => {
    const { status, stdout, stderr } = await runAs(host, account.name, argv);
    if (status === 0) return;
    const [reason] = `${stderr}${stdout}`.trim().split("\n");
    throw new SetupError([
      `--backups: the bucket cannot be used: ${reason}`,
      "Create it, or correct the AWS_ variables. The keys must be able to write and delete.",
    ]);
  };
  const apply = async (): Promise<void> => {
    // Root's umask may close new directories to the server's account. One that an administrator has closed stays so.
    const own = [dirname(dirname(path)), dirname(path)].filter(
      (each) => each === host.configuration || !existsSync(each),
    );
    putFile({ ...file, path: candidate });
    for (const directory of own) chmodSync(directory, statSync(directory).mode | 0o055);
    try {
      await attempt(trial.write(candidate));
      await assertPrivate(trial.url).finally(() => attempt(trial.remove(candidate)));
    } finally {
      rmSync(candidate);
    }
    putFile(file);
  };
  return writeFile(file, "").length === 0 ? [] : [{ what: `write the bucket's keys into ${path}`, details: [], apply }];
}
