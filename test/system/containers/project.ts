/** compose.yaml in a directory that stands for a checkout, and the ways to look at what it has started. */
import { cpSync } from "node:fs";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { promisify, stripVTControlCharacters } from "node:util";
import { execFile } from "node:child_process";
import { type Status, zStatus } from "#shared/protocol/api.ts";
import { baseImage } from "../../support/harness/containers/bases.ts";
import { Podman } from "../../support/harness/containers/podman.ts";
import { addEvidenceSource } from "../../support/harness/evidence.ts";
import { readSectionBlocks, ROOT } from "../../support/harness/hosts/page.ts";
import { notYet, until } from "../../support/harness/until.ts";

export const BASES = { debian: "debian:13-slim", postgres: "postgres:17", mariadb: "mariadb:11.8" };
export const READ_IDS = {
  postgres: `sh -c 'PGPASSWORD=$PASSWORD psql -h 127.0.0.1 -U app app -Atc "SELECT id FROM t"'`,
  mariadb: `sh -c 'MYSQL_PWD=$PASSWORD mariadb -h 127.0.0.1 -u app app -Ne "SELECT id FROM t"'`,
};
export const CA = "cat /var/lib/interrex-coordinator/ca.pem";
export const POLL_LIMITS = { deadlineMs: 180_000, everyMs: 500 };

export const blocksBelow = (heading: string) => readSectionBlocks("install/containers.md", heading);
export const commandsBelow = (heading: string): string[] => blocksBelow(heading).flatMap(({ commands }) => commands);

/** A failed test prints the containers' logs. */
export async function openPodman(): Promise<Podman> {
  const podman = await Podman.open();
  const tell = `for name in $(podman ps --all --format '{{.Names}}'); do echo "-- $name"; podman logs --tail 30 $name 2>&1; done
    podman exec $(podman ps --quiet --filter name=coordinator) rex ls 2>&1`;
  addEvidenceSource("containers", async () => (await podman.attempt(tell)).output);
  return podman;
}

/** Gives the stand-ins the names of the official images, and makes the checkout with its packages. Returns its directory. */
export async function prepare(podman: Podman, sources = ROOT): Promise<string> {
  const checkout = join(podman.directory, "interrex");
  const importing = async (): Promise<void> => {
    for (const [name, image] of Object.entries(BASES)) {
      const { archive, changes } = baseImage(name as keyof typeof BASES);
      const options = changes.map((change) => `--change '${change}'`).join(" ");
      await podman.type(`podman import --quiet ${options} ${archive} docker.io/library/${image}`);
    }
  };
  await Promise.all([fillCheckout(checkout, sources, commandsBelow("Try it")[0] ?? ""), importing()]);
  return checkout;
}

/** Copies what the images need from `sources`, and types the line that builds the packages there. */
export async function fillCheckout(checkout: string, sources: string, packaging: string): Promise<void> {
  for (const path of ["compose.yaml", ".dockerignore", "packaging/containers"])
    cpSync(join(sources, path), join(checkout, path), { recursive: true });
  await promisify(execFile)("sh", ["-c", `${packaging} --out ${checkout}/dist/packages`], { cwd: sources });
}

/** A directory in which somebody types `podman-compose`. */
export class Project {
  readonly #podman: Podman;
  readonly #where: { cwd: string; env: Record<string, string> };

  constructor(podman: Podman, cwd: string, env: Record<string, string> = {}) {
    // A layer for each line of a Containerfile takes seconds, and no build is repeated.
    [this.#podman, this.#where] = [podman, { cwd, env: { BUILDAH_LAYERS: "false", ...env } }];
  }

  /** podman-compose succeeds whatever podman does, and prints the commands that it runs. Returns what the last of them has printed. */
  async type(line: string, { mayFail = false } = {}): Promise<string> {
    const { status, stdout, output } = await this.#podman.attempt(line, this.#where);
    if (status !== 0 || (!mayFail && /^exit code: [^0]/m.test(output)))
      throw new Error(`\`${line}\` failed:\n${output}`);
    return stripVTControlCharacters(stdout)
      .replaceAll("\r", "")
      .replaceAll(/^(\['podman'|using podman|podman |exit code: ).*$/gm, "")
      .trim();
  }
}

/** The dataservice as its page sees it, through the published port. */
export class Observer {
  readonly #podman: Podman;
  readonly #url: string;
  readonly #env: Record<string, string>;

  constructor(podman: Podman, { url, ca, token }: { url: string; ca: string; token: string }) {
    [this.#podman, this.#url, this.#env] = [podman, url, { CA: ca, TOKEN: token }];
  }

  /** Empty without an answer. */
  async get(path: string): Promise<string> {
    const curl = `curl --silent --fail --max-time 5 --cacert <(echo "$CA") --header @<(echo "Authorization: Bearer $TOKEN")`;
    return (await this.#podman.attempt(`${curl} ${this.#url}${path}`, { env: this.#env })).stdout;
  }

  /** Waits until every member has reported, later than this call, that it is the primary or replicates. */
  async settled(): Promise<Status> {
    const sinceMs = Date.now();
    return until("three members ONLINE", POLL_LIMITS, async () => {
      const text = await this.get("/v1/dataservices/alpha");
      if (text === "") return null;
      const status = zStatus.parse(JSON.parse(text));
      const { datasources, primary, operation, durability, coordinator } = status;
      const isWell = datasources.every(
        ({ member, state, replicator, writable, observedAfterWallMs }) =>
          state === "online" &&
          (observedAfterWallMs ?? 0) > sinceMs &&
          (member === primary ? writable : replicator.state === "online"),
      );
      const isCalm = primary !== null && operation === null && durability.settled && !coordinator.standing;
      return isWell && isCalm ? status : notYet(datasources.map(({ member, state }) => `${member} ${state}`).join());
    });
  }
}

/** An application outside the containers, which inserts rows through the published connector. */
export class Writer {
  readonly acknowledged: number[] = [];
  readonly #child: ReturnType<Podman["spawn"]>;
  #longestPauseMs = 0;

  constructor(podman: Podman, engine: string, password: string) {
    const words = [process.execPath, "test/system/hosts/writer.ts", engine, "6432", "127.0.0.1"];
    // A published port answers nothing while its container is replaced.
    this.#child = podman.spawn(words, { env: { PASSWORD: password, CONNECT_MS: "3000" } });
    let lastMs: number | null = null;
    if (!this.#child.stdout) throw new Error("the writer has no output");
    createInterface({ input: this.#child.stdout }).on("line", (line) => {
      const [id = 0, atMs = 0] = line.split(" ").map(Number);
      this.acknowledged.push(id);
      this.#longestPauseMs = Math.max(this.#longestPauseMs, atMs - (lastMs ?? atMs));
      lastMs = atMs;
    });
  }

  /** Waits for further rows. Returns the longest pause since the last call. */
  async writes(): Promise<number> {
    const wanted = this.acknowledged.length + 10;
    await until("writes", { ...POLL_LIMITS, everyMs: 100 }, () => this.acknowledged.length >= wanted);
    const pauseMs = this.#longestPauseMs;
    this.#longestPauseMs = 0;
    return pauseMs;
  }

  /** `read` prints the ids that a server has, one a line. */
  async untilAllIn(read: () => Promise<string>): Promise<void> {
    const wanted = [...this.acknowledged];
    await until("every acknowledged row", POLL_LIMITS, async () => {
      const present = new Set((await read()).split("\n").map(Number));
      const lacking = wanted.filter((id) => !present.has(id));
      return lacking.length === 0 || notYet(`${lacking.length} of ${wanted.length}, from ${lacking[0]} on`);
    });
  }

  stop(): void {
    this.#child.stdin?.end();
  }
}
