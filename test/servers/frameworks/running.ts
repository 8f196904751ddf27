/** A stack's process. It reaches the connector through a relay, which sees what its driver does not tell. */
import { type ChildProcessWithoutNullStreams, spawn } from "node:child_process";
import { once } from "node:events";
import { type AddressInfo, connect, createServer, type Server } from "node:net";
import { createInterface } from "node:readline";
import { notYet, until } from "../../support/harness/until.ts";
import type { Site } from "./sites.ts";
import { ORDERS_PER_ROUND, type Stack } from "./stacks.ts";

const WAIT = { deadlineMs: 120_000, everyMs: 20 };
/** How a record of TLS's handshake begins. */
const HANDSHAKE = Buffer.from([0x16, 0x03, 0x03]);

export interface Answer {
  /** Of the server that has answered. */
  port: number;
  isServerEncrypted: boolean;
  tenant: string | null;
  /** Those of the session, among them what the driver has set. */
  settings: string;
  orders: number;
  columns?: number;
}

export class Running {
  readonly answers: Answer[] = [];
  readonly errors: string[] = [];
  /** How many the program has opened. */
  connections = 0;
  usesTls = false;
  readonly #stack: Stack;
  readonly #site: Site;
  readonly #user: string;
  readonly #relay: Server;
  #child: ChildProcessWithoutNullStreams | null = null;
  #hasEnded = false;

  constructor(stack: Stack, site: Site, user: string) {
    this.#stack = stack;
    this.#site = site;
    this.#user = user;
    this.#relay = createServer({ noDelay: true }, (client) => {
      const connector = connect({ host: "127.0.0.1", port: site.cluster.connectorPort, noDelay: true });
      this.connections += 1;
      connector.on("data", (chunk: Buffer) => (this.usesTls ||= chunk.subarray(0, 3).equals(HANDSHAKE)));
      client.on("error", () => connector.destroy()).pipe(connector);
      connector.on("error", () => client.destroy()).pipe(client);
    });
  }

  async start(): Promise<void> {
    await once(this.#relay.listen(0, "127.0.0.1"), "listening");
    const { port } = this.#relay.address() as AddressInfo;
    const { cluster, password, dialect } = this.#site;
    const [command, ...words] = this.#stack.command({ port, user: this.#user });
    const env = {
      PATH: process.env["PATH"],
      LANG: "C.UTF-8",
      DB_PROTOCOL: dialect.protocol,
      DB_PORT: String(port),
      DB_USER: this.#user,
      ...Object.fromEntries(["DB_PASSWORD", "PGPASSWORD", "MYSQL_PWD"].map((name) => [name, password])),
      SET_TENANT: dialect.setTenant(this.#user),
      FACTS: `SELECT ${dialect.facts} AS facts`,
    };
    // What still runs in this directory is killed when the dataservice ends.
    const child = spawn(command, words, { cwd: cluster.directory, env });
    createInterface(child.stdout).on("line", (line) => this.#printed(line));
    createInterface(child.stderr).on("line", (line) => this.errors.push(line));
    for (const each of [child, child.stdin]) each.on("error", ({ message }: Error) => this.errors.push(message));
    child.on("close", () => (this.#hasEnded = true));
    this.#child = child;
    if (this.#stack.isConsole) child.stdin.write(`${env.SET_TENANT};\n`);
  }

  /** Resolves when it has answered or failed. */
  async work(): Promise<void> {
    const { dialect } = this.#site;
    const item = dialect.itemOf(this.#user);
    const inserts = `INSERT INTO orders (item) VALUES ('${item}');`.repeat(ORDERS_PER_ROUND);
    const sql = `BEGIN; ${inserts} COMMIT; SELECT ${dialect.facts}, count(*) FROM orders WHERE item = '${item}';`;
    const before = this.answers.length;
    if (!this.#hasEnded) this.#child?.stdin.write(`${this.#stack.isConsole ? sql : item}\n`);
    await until(
      `an answer of ${this.#stack.name}`,
      WAIT,
      () => this.answers.length > before || this.#hasEnded || notYet(this.errors.join("\n")),
    );
  }

  stop(): void {
    this.#child?.kill();
    this.#relay.close();
  }

  #printed(line: string): void {
    if (!line.startsWith("{")) return void this.errors.push(line);
    const [facts = "", orders, columns] = line.split("\t");
    const told = JSON.parse(facts) as Pick<Answer, "port" | "tenant" | "settings"> & { cipher: string | null };
    const { port, tenant, settings, cipher } = told;
    const counts = { orders: Number(orders), ...(columns !== undefined && { columns: Number(columns) }) };
    this.answers.push({ port, tenant, settings, isServerEncrypted: Boolean(cipher), ...counts });
  }
}
