/** Stores the address and the keys of an S3 bucket for the backup tool. They come from the variables that AWS's tools read. */
import { chmodSync, existsSync, rmSync, statSync } from "node:fs";
import { dirname } from "node:path";
import { type Change, hostPath, putFile, SetupError, writeFile } from "../../os/file-changes.ts";
import { buildNotInstalledError, type Host, rcloneFile, runAs } from "./host.ts";
import type { FoundServer } from "./server.ts";

const PGBACKREST_FILE = "/etc/pgbackrest/conf.d/interrex-s3.conf";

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
  const trial = (file: string): string[][] => [
    ["pgbackrest", `--config=${file}`, `--stanza=${stanza}`, ...repository, "repo-ls"],
  ];
  return planKeys(host, found, { path, lines, trial });
}

export async function planRcloneKeys(host: Host, found: FoundServer, location: string): Promise<Change[]> {
  for (const program of ["rclone", "zstd"])
    if ((await host.run(program, ["--version"])).status !== 0)
      throw buildNotInstalledError(host, program, "rclone zstd");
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
  ];
  const rclone = ["rclone", "--retries=1", "--low-level-retries=2", "--contimeout=10s", "-q"];
  const trial = (file: string): string[][] =>
    ["touch", "deletefile"].map((verb) => rclone.concat(`--config=${file}`, verb, `${location}/.trial`));
  return planKeys(host, found, { path, lines, trial });
}

/** The keys are stored only if the commands of `trial` succeed with them, so wrong keys never replace good ones. */
function planKeys(
  host: Host,
  { facts: { account } }: FoundServer,
  { path, lines, trial }: { path: string; lines: string[]; trial: (file: string) => string[][] },
): Change[] {
  const file = { path, content: `${lines.join("\n")}\n`, mode: 0o600, owner: account };
  const candidate = `${path}.new`;
  const apply = async (): Promise<void> => {
    // Root's umask may close new directories to the server's account. One that an administrator has closed stays so.
    const own = [dirname(dirname(path)), dirname(path)].filter(
      (each) => each === host.configuration || !existsSync(each),
    );
    putFile({ ...file, path: candidate });
    for (const directory of own) chmodSync(directory, statSync(directory).mode | 0o055);
    try {
      for (const argv of trial(candidate)) {
        const { status, stdout, stderr } = await runAs(host, account.name, argv);
        if (status === 0) continue;
        const [reason] = `${stderr}${stdout}`.trim().split("\n");
        throw new SetupError([
          `--backups: the bucket cannot be used: ${reason}`,
          "Create it, or correct the AWS_ variables.",
        ]);
      }
    } finally {
      rmSync(candidate);
    }
    putFile(file);
  };
  return writeFile(file, "").length === 0 ? [] : [{ what: `write the bucket's keys into ${path}`, details: [], apply }];
}
