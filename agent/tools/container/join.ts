/**
 * A container's first start: it reads its join line (this host's line in the output of `rex create --join`), gets its
 * data, and lets setup do the rest. Each step can safely be interrupted.
 */
import { existsSync } from "node:fs";
import { join } from "node:path";
import type { HostView } from "#shared/protocol/hosts.ts";
import { Deadline } from "../../os/deadline.ts";
import { retry } from "../../os/wait.ts";
import type { ConfigTable } from "../setup/config-text.ts";
import type { Host } from "../setup/host.ts";
import { createJoinContext } from "../setup/join.ts";
import { setupMain } from "../setup/main.ts";
import type { SetupOptions } from "../setup/server.ts";
import type { Image } from "./image.ts";
import type { ContainerServer } from "./server.ts";
import type { Volume } from "./volume.ts";
import { SetupError, readIfExistsForSetup } from "../../os/file-changes.ts";

const DEFAULT_JOIN_FILE = "/run/interrex-join/line";
const JOIN_TIMEOUT_MS = 600_000;
const RETRY_INTERVAL_MS = 500;
const COPY_BACKOFF_MS = { first: 1_000, most: 60_000 };
const MONITORING_PORT = 8008;
const ROUTER_PORTS = { connectorPort: 6432, readOnlyPort: 6433 };

export interface Container {
  host: Host;
  volume: Volume;
  /** Null in a router's image. */
  server: ContainerServer | null;
  /** The address by which the other hosts reach this container. */
  address: string;
  /** Whether the container has `nft`, and the capability to use it. */
  hasFirewall: boolean;
}

/**
 * Returns the keys of `[server]` that are set again at each start, because a new container may have another address,
 * command and capabilities.
 */
export function buildServerKeys({ address, hasFirewall }: Container, image: Image): ConfigTable {
  return { ...image.keys, host: address, kernel_door: hasFirewall ? "auto" : "off" };
}

/** Joins the dataservice as a member or router. Throws a SetupError if that fails. */
export async function joinDataservice(container: Container, cliOptions: SetupOptions): Promise<void> {
  const { host, volume, server, address } = container;
  const { line, view } = await waitForJoinLine(host, cliOptions);
  const options = { monitoringPort: MONITORING_PORT, ...cliOptions, join: line };
  if (!view.isMember)
    return runSetup(host, { ...(cliOptions.connectorPort === undefined && ROUTER_PORTS), ...options });
  if (server === null)
    throw new SetupError([`${view.host} is a member, and this image has no server: build member.Containerfile`]);
  if (view.watched)
    refuse(
      "the dataservice is only watched, and a container starts and stops its server",
      "Create one without --watch.",
    );
  const { image } = server;
  const memberOptions: SetupOptions = {
    allow: ["all"],
    ...options,
    address,
    engine: image.engine,
    dataDirectory: volume.data,
    ownSettings: [...image.ownSettings, ...(cliOptions.ownSettings ?? [])],
    serverKeys: buildServerKeys(container, image),
  };
  const source = chooseDataSource(volume, image, view);
  if (source === "copy") return copyFromPrimary(host, volume, server, memberOptions);
  if (source === "initialise") {
    // This throws if root's password is not in the environment, so it is called before anything is created.
    if (image.engine !== "postgres") await image.allowAgentLogin();
    host.write(`${view.host} is the first primary, and has no data: the base image makes a database\n`);
    volume.begin();
    await server.initialise();
    volume.finish();
  } else if (source !== "own") {
    host.write(`taking over the database in ${source.former}: it moves to ${volume.data}\n`);
    volume.takeOver(source.former);
  }
  image.beforeStart();
  await image.allowAgentLogin();
  await server.start();
  const restartServer = () => server.stop().then(() => server.start());
  await runSetup({ ...host, container: { restartServer } }, memberOptions);
}

/** Setup has failed, and has already printed the reason. */
class SetupFailed extends SetupError {}

async function runSetup(host: Host, options: SetupOptions): Promise<void> {
  if ((await setupMain(options, { apply: true, json: false }, host)) !== 0)
    throw new SetupFailed(["this container has not joined: its next start continues"]);
}

/**
 * Has setup copy the primary's data. It retries, because the primary may be down or busy with another member's copy.
 */
async function copyFromPrimary(
  host: Host,
  volume: Volume,
  server: ContainerServer,
  options: SetupOptions,
): Promise<void> {
  await server.image.allowAgentLogin();
  const everyMs = (retries: number): number => Math.min(COPY_BACKOFF_MS.first * 2 ** retries, COPY_BACKOFF_MS.most);
  const attempt = async (): Promise<void> => {
    await server.stop();
    volume.begin();
    server.image.beforeStart();
    await runSetup(host, options);
  };
  await retry({ everyMs, deadline: new Deadline(JOIN_TIMEOUT_MS) }, attempt, (error) => error instanceof SetupFailed);
  // Setup started the new replica without the options in the container's command. Stop it, so that it is started again
  // with them.
  if (server.image.engine === "postgres") await server.stop();
}

/** Waits for the join line and for the coordinator. Both may become available only after this container has started. */
function waitForJoinLine(host: Host, cliOptions: SetupOptions): Promise<{ line: string; view: HostView }> {
  const file = cliOptions.join || process.env["REX_JOIN_FILE"] || DEFAULT_JOIN_FILE;
  if (file.includes("rex_join_")) throw new SetupError(["REX_JOIN_FILE is to name a file, and holds the line itself"]);
  const attempt = async () => {
    const line = readIfExistsForSetup(file) ?? "";
    if (!line.includes("rex_join_"))
      throw new SetupError([`${file} has no join line: mount this host's line of \`rex create --join\` there`]);
    const view = await (await createJoinContext(host, cliOptions, line)).fetchView();
    assertNewMember(view, file);
    return { line, view };
  };
  let lastMessage = "";
  return retry({ everyMs: RETRY_INTERVAL_MS, deadline: new Deadline(JOIN_TIMEOUT_MS) }, attempt, (error) => {
    if (!(error instanceof SetupError)) return false;
    if (error.message !== lastMessage)
      host.writeError(`waiting up to ${JOIN_TIMEOUT_MS / 60_000} min: ${error.message}\n`);
    lastMessage = error.message;
    return true;
  });
}

/**
 * Throws if an agent has already polled the coordinator under this member's name. The coordinator would refuse a new
 * agent under that name, and the member's old volume may hold the only copy of a commit. Also throws if this is a
 * member and the dataservice has no primary.
 */
export function assertNewMember({ host: name, members, primary, isMember }: HostView, file: string): void {
  if (members.some(({ member, server }) => member === name && server !== null))
    throw new SetupError([
      `${name} has reported before, so this container has lost its volume, or has another's join line. Nothing was changed.`,
      `Mount the volume of ${name}. If that is gone, run \`rex member replace ${name}\`, and put the new line into ${file}.`,
    ]);
  if (isMember && primary === undefined) throw new SetupError(["the dataservice has no primary: `rex ls` says why"]);
}

/**
 * Decides where a member that has not joined yet gets its data. Changes nothing. Throws a SetupError rather than
 * discard data or create a second database.
 */
export function chooseDataSource(
  volume: Volume,
  image: Pick<Image, "marks" | "defaultDataDirectory" | "assertCompatible">,
  { host: name, primary, members }: HostView,
): "own" | "copy" | "initialise" | { former: string } {
  const { marks, defaultDataDirectory } = image;
  if (existsSync(join(defaultDataDirectory, marks.data)) && !`${defaultDataDirectory}/`.startsWith(`${volume.path}/`))
    refuse(
      `${defaultDataDirectory} holds a database`,
      `To have it taken over, mount its volume at ${volume.path} instead.`,
    );
  const [former, ...more] = [...(volume.hasData ? [volume.data] : []), ...volume.formerData(marks.data)];
  if (more.length > 0)
    refuse(`${[former, ...more].join(" and ")} hold databases`, "Move all but one out of the volume.");
  if (name !== primary) {
    if (former === undefined) return "copy";
    refuse(
      `${former} holds a database, and ${name} is to be a copy of ${primary}`,
      "Give this container an empty volume. Only the first primary takes a database over.",
    );
  }
  if (former === undefined) {
    const other = members.find(({ server }) => server !== null)?.member;
    if (other === undefined) return "initialise";
    refuse(`${other} has a database, and the volume of ${name} has none`, `Mount the volume of ${name}.`);
  }
  image.assertCompatible(former);
  if (former === volume.data) return "own";
  if (existsSync(join(former, marks.running)))
    refuse(
      `the server of ${former} runs in another container, or was not stopped cleanly (${marks.running} is there)`,
      "Stop it in its own container, with time enough; after a crash start it there first.",
    );
  return { former };
}

function refuse(found: string, remedy: string): never {
  throw new SetupError([`${found}. Nothing was changed.`, remedy]);
}
