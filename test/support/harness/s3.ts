/** An S3 server with the bucket `backups`. It is SeaweedFS, on loopback or in a network namespace of the tests. */
import { type ChildProcess, execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdtempSync, openSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { NotInstalled } from "./binaries.ts";
import { fixedPorts } from "./ports.ts";
import { notYet, until } from "./until.ts";

const WEED = "/opt/interrex-seaweedfs/bin/weed";
const PARTS = ["master", "volume", "filer", "s3"];

/** The keys and the name are the placeholders of docs/install/pair.md. */
export const S3_KEYS = { accessKey: "KEY", secretKey: "SECRET" };
export const S3_NAME = "s3.example.com";

export class S3Server {
  #directory = "";
  #ports: number[] = [];
  #weed: { process: ChildProcess; ended: Promise<unknown> } | null = null;

  /** Returns the port, which in a namespace is 443. */
  async start({ namespace = "", address = "127.0.0.1", hasTls = true } = {}): Promise<number> {
    if (!existsSync(WEED)) throw new NotInstalled("SeaweedFS is not installed: `.ci/install --all`");
    const cwd = (this.#directory = mkdtempSync(join(tmpdir(), "interrex-s3-")));
    const ports = (this.#ports = await fixedPorts(2 * PARTS.length));
    if (namespace !== "") ports[3] = 443;
    const identities = [{ name: "test", credentials: [S3_KEYS], actions: ["Admin", "Read", "Write", "List"] }];
    writeFileSync(join(cwd, "config"), JSON.stringify({ identities }));
    const request = `req -x509 -newkey rsa:2048 -nodes -keyout key -out cert -days 2 -subj /CN=${S3_NAME} -addext subjectAltName=DNS:${S3_NAME}`;
    execFileSync("openssl", request.split(" "), { cwd, stdio: "pipe", timeout: 60_000 });
    const words = [
      `server -dir=. -ip=${address} -ip.bind=${address} -master.telemetry=false`,
      ...PARTS.map((part, n) => `-${part}.port=${ports[n]} -${part}.port.grpc=${ports[n + PARTS.length]}`),
      "-master.volumeSizeLimitMB=64 -volume.max=32 -volume.minFreeSpace=0 -filer.localSocket=filer.sock",
      "-s3 -s3.config=config -s3.localSocket=s3.sock -s3.port.iceberg=0",
      ...(hasTls ? ["-s3.key.file=key -s3.cert.file=cert"] : []),
    ].flatMap((line) => line.split(" "));
    const enter = namespace === "" ? [] : ["nsenter", `--net=/run/netns/${namespace}`];
    const logFile = join(cwd, "log");
    const log = openSync(logFile, "a");
    const env = { HOME: cwd, PATH: process.env["PATH"] };
    const weed = spawn("env", [...enter, WEED, ...words], { cwd, env, stdio: ["ignore", log, log] });
    this.#weed = { process: weed, ended: once(weed, "exit") };
    await until("the S3 server", { deadlineMs: 120_000, everyMs: 200 }, () => {
      const said = readFileSync(logFile, "utf8");
      return /Start Seaweed S3 API Server .* https? port/.test(said) || notYet(said.slice(-1_000));
    });
    // A bucket is a directory of the filer.
    const create = `fetch("http://${address}:${ports[2]}/buckets/backups/", { method: "POST" }).then(({ ok }) => process.exit(ok ? 0 : 1))`;
    execFileSync("env", [...enter, process.execPath, "-e", create], { env, timeout: 60_000 });
    return ports[3] ?? 0;
  }

  readCertificate(): string {
    return readFileSync(join(this.#directory, "cert"), "utf8");
  }

  async stop(): Promise<void> {
    if (this.#weed === null) return;
    this.#weed.process.kill("SIGKILL");
    await this.#weed.ended;
    this.#weed = null;
    for (const [n, part] of PARTS.entries())
      rmSync(`/tmp/seaweedfs-${part}-grpc-${this.#ports[n + PARTS.length]}.sock`, { force: true });
    rmSync(this.#directory, { recursive: true });
  }
}
