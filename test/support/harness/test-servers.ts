/** Real database servers without agents, for any engine: bare, or each with its driver. */
import { appendFileSync } from "node:fs";
import type { Engine } from "../../../agent/engine/engine.ts";
import type { Database } from "./database.ts";
import { fixedPorts } from "./ports.ts";
import {
  demoAccount,
  demoDirectory,
  type RealMember,
  removeDirectory,
  removeSharedMemory,
  listSharedMemory,
} from "./postgres.ts";
import type { ServerSoftware } from "./server.ts";

const FENCE = { fastMs: 500, killMs: 1_000, deadlineMs: 20_000 };

export interface ServerOptions {
  /** The servers are named db1, db2 and so on. The default is one server. */
  count?: number;
  /** Lines for the end of each server's configuration file. */
  settings?: readonly string[];
  /** The directory of another version's programs, to run that version instead of the default. */
  binDirectory?: string;
  /** Every account must be able to traverse it. The default is a new temporary directory. */
  directory?: string;
}

export interface TestServers extends ServerSoftware {
  directory: string;
  members: [RealMember, ...RealMember[]];
}

/**
 * Creates stopped, read-only servers with the same data, on free ports. The caller starts and stops them with
 * `database.launch` and `database.stop`, and ends with `removeDirectory`.
 */
export async function createServers(database: Database, options: ServerOptions = {}): Promise<TestServers> {
  const { count = 1, settings = [], binDirectory = database.prepare().binDirectory } = options;
  const account = await demoAccount();
  const directory = options.directory ?? (await demoDirectory(`interrex-${database.engine}-`));
  const planned = (await fixedPorts(count)).map((port, index) => ({ name: `db${index + 1}`, port }));
  const [first, ...others] = await database.create({ binDirectory, directory, account, members: planned });
  if (!first) throw new Error("count must be at least 1");
  const members: TestServers["members"] = [first, ...others];
  if (settings.length > 0)
    for (const member of members) appendFileSync(database.configFileOf(member), `\n${settings.join("\n")}\n`);
  return { binDirectory, account, directory, members };
}

export interface EngineNode {
  member: RealMember;
  engine: Engine;
}

export interface TestEngines extends TestServers {
  /** A test may replace a node's engine. `close` then uses the new one. */
  nodes: [EngineNode, ...EngineNode[]];
  /** Stops the servers, closes their drivers, and removes all that they leave. */
  close: () => Promise<void>;
}

export interface EngineOptions extends ServerOptions {
  /** How long `close` lets a server shut down before it is killed. */
  fence?: typeof FENCE;
}

/** Like `createServers`, and gives each server the driver that its agent would use. */
export async function createEngines(database: Database, options: EngineOptions = {}): Promise<TestEngines> {
  const servers = await createServers(database, options);
  const nodes = servers.members.map((member) => ({ member, engine: database.engineOf(member, servers) }));
  const close = async (): Promise<void> => {
    for (const { engine, member } of nodes) {
      const memory = database.engine === "postgres" ? listSharedMemory(member.dataDirectory) : null;
      await engine.fence(options.fence ?? FENCE);
      await engine.close();
      if (memory) await removeSharedMemory(memory);
    }
    await removeDirectory(servers.directory);
  };
  return { ...servers, nodes: nodes as TestEngines["nodes"], close };
}
