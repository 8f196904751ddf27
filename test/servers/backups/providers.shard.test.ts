/** The real rclone and pgBackRest, against a mock on loopback that answers as S3 providers do. */
import { execFileSync } from "node:child_process";
import { createHash } from "node:crypto";
import { once } from "node:events";
import { existsSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { createServer as createPlainServer, type IncomingMessage, type ServerResponse } from "node:http";
import { createServer } from "node:https";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Readable } from "node:stream";
import { buffer } from "node:stream/consumers";
import { afterAll, beforeAll, beforeEach, describe, expect, test, vi } from "vitest";
import { openStore } from "../../../agent/backup/binlog/archive/bucket-store.ts";
import type { BinlogFormat } from "../../../agent/backup/binlog/archive/format.ts";
import { type Host, rcloneFile, runProgram, thisHost } from "../../../agent/tools/setup/host.ts";
import { planPgbackrestKeys, planRcloneKeys } from "../../../agent/tools/setup/s3-keys.ts";
import type { FoundServer } from "../../../agent/tools/setup/server.ts";

const home = mkdtempSync(join(tmpdir(), "interrex-providers-"));
const request =
  "req -x509 -newkey rsa:2048 -nodes -keyout key -out cert -subj /CN=localhost -addext subjectAltName=DNS:localhost";
execFileSync("openssl", request.split(" "), { cwd: home, stdio: "pipe" });
const [key, cert] = ["key", "cert"].map((name) => readFileSync(join(home, name)));

const objects = new Map<string, Buffer>();
/** The status for a request without keys: Amazon's is 403 and R2's 400. With null the bucket is public. */
let anonymous: number | null;

async function answer(incoming: IncomingMessage, response: ServerResponse) {
  const { pathname, searchParams } = new URL(incoming.url!, "https://localhost");
  const { method, headers } = incoming;
  const body = await buffer(incoming);
  const refuse = (status: number, code: string) =>
    response.writeHead(status).end(`<Error><Code>${code}</Code></Error>`);
  if (!headers.authorization && anonymous !== null) return refuse(anonymous, "AccessDenied");
  if (method === "PUT" && headers.authorization?.includes("=READER/")) return refuse(403, "AccessDenied");
  // R2 gives each upload a version id, and then does not know that parameter.
  if (searchParams.has("versionId")) return refuse(501, "NotImplemented");
  if (/^\/backups\/?$/.test(pathname))
    return response.end("<ListBucketResult><IsTruncated>false</IsTruncated></ListBucketResult>");
  if (method === "DELETE") return response.writeHead(objects.delete(pathname) ? 204 : 404).end();
  if (method === "PUT") objects.set(pathname, body);
  const object = objects.get(pathname);
  if (!object) return refuse(404, "NoSuchKey");
  const sent = method === "PUT" ? Buffer.alloc(0) : object;
  response.writeHead(200, {
    etag: `"${createHash("md5").update(object).digest("hex")}"`,
    "last-modified": new Date().toUTCString(),
    "content-length": sent.length,
    "x-amz-version-id": "7e57",
  });
  return response.end(sent);
}
const server = createServer({ key, cert }, (incoming, response) => void answer(incoming, response));

const FOUND = { facts: { account: { name: "", uid: process.getuid!(), gid: process.getgid!() } } } as FoundServer;
let host: Host;

beforeAll(async () => {
  await once(server.listen(0, "localhost"), "listening");
  vi.stubEnv("SSL_CERT_FILE", join(home, "cert"));
  vi.stubEnv("AWS_ENDPOINT_URL", `https://localhost:${(server.address() as AddressInfo).port}`);
  vi.stubEnv("AWS_SECRET_ACCESS_KEY", "SECRET");
});

beforeEach(() => {
  const root = mkdtempSync(join(home, "host-"));
  host = { ...thisHost("rex"), root, configuration: join(root, "etc/interrex"), container: {} };
  anonymous = 400;
  objects.clear();
  vi.stubEnv("AWS_ACCESS_KEY_ID", "WRITER");
  vi.stubEnv("AWS_CA_BUNDLE", join(home, "cert"));
});

afterAll(() => {
  server.close().closeAllConnections();
  rmSync(home, { recursive: true });
});

describe.each([
  {
    tool: "rclone",
    plan: () => planRcloneKeys(host, FOUND, "s3:backups/alpha"),
    file: () => rcloneFile(host),
  },
  {
    tool: "pgBackRest",
    plan: async () => planPgbackrestKeys(host, FOUND, { bucket: "backups", stanza: "alpha", directory: "/alpha" }),
    file: () => join(host.root, "etc/pgbackrest/conf.d/interrex-s3.conf"),
  },
])("with $tool, setup", ({ plan, file }) => {
  const setUp = async () => (await plan())[0]!.apply();

  test.each([400, 403])("accepts a bucket that answers strangers with %i, and leaves nothing in it", async (status) => {
    anonymous = status;
    await setUp();
    expect([readFileSync(file(), "utf8"), objects.size]).toEqual([expect.stringContaining("WRITER"), 0]);
  });

  test.each([
    [null, /anybody can read https:.*\/backups\/alpha\/\.trial/],
    [503, /unknown whether the bucket is private.* got 503/],
  ])("refuses a bucket that answers strangers with %s", async (status, message) => {
    anonymous = status;
    await expect(setUp()).rejects.toThrow(message);
    expect([existsSync(file()), objects.size]).toEqual([false, 0]);
  });

  test("keeps the stored keys if the new ones cannot write", async () => {
    await setUp();
    vi.stubEnv("AWS_ACCESS_KEY_ID", "READER");
    await expect(setUp()).rejects.toThrow(/cannot be used: .*(?:403|AccessDenied)/);
    expect(readFileSync(file(), "utf8")).toContain("WRITER");
  });
});

test("the archive uploads to R2, also with the keys that an earlier setup has stored", async () => {
  await (await planRcloneKeys(host, FOUND, "s3:backups/alpha"))[0]!.apply();
  // The agent's rclone trusts only the system's authorities.
  await using plain = createPlainServer((incoming, response) => void answer(incoming, response)).listen(0, "localhost");
  await once(plain, "listening");
  const endpoint = `s|^endpoint.*|endpoint = http://localhost:${(plain.address() as AddressInfo).port}|`;
  execFileSync("sed", ["-i", `/no_head/d; ${endpoint}`, rcloneFile(host)]);
  vi.stubEnv("RCLONE_CONFIG", rcloneFile(host));
  const reading = { format: {} as BinlogFormat, systemId: "1", unlogged: "", onProgress: () => {} };
  const digests = { id: "0000000a", afterDigest: "00000000", lastDigest: "00000001" };
  const next = { ...digests, timeline: 1, after: 0, last: 1, newestWallMs: 0, currentWallMs: 0 };
  const rows = Readable.from([Buffer.from("rows")]);
  await openStore("s3:backups/alpha", reading).write({ partial: "" }, rows, {
    ...next,
    isCompressed: false,
    isDamaged: false,
  });
  expect([...objects.values()].map(String)).toEqual(["rows"]);
});

test("setup refuses an rclone that cannot upload the archive", async () => {
  host.run = (program, args) =>
    program === "rclone" ? runProgram("echo", ["rclone v1.53.3-DEV"]) : runProgram(program, args);
  await expect(planRcloneKeys(host, FOUND, "s3:backups")).rejects.toThrow(
    "needs rclone 1.56 or newer, and this is 1.53",
  );
});
