/**
 * A container's first start: it reads its join line, gets its data, and lets setup do the rest. Each step can safely be
 * interrupted.
 */
import { existsSync } from "node:fs";
import { join } from "node:path";
import type { HostView } from "#shared/protocol/hosts.ts";
import { Deadline } from "../../os/deadline.ts";
import { retry } from "../../os/wait.ts";
import type { Table } from "../setup/config-text.ts";
import type { Host } from "../setup/host.ts";
import { joiningBy } from "../setup/join.ts";
import { setupMain } from "../setup/main.ts";
import type { SetupOptions } from "../setup/server.ts";
import type { Image } from "./image.ts";
import type { ContainerServer } from "./server.ts";
import type { Volume } from "./volume.ts";
import { SetupError, readIfExistsForSetup } from "../../os/file-changes.ts";

const USUAL_JOIN_FILE = "/run/interrex-join/line";
const PATIENCE_MS = 600_000;
const ASK_EVERY_MS = 500;
const COPY_AGAIN_MS = { first: 1_000, most: 60_000 };
const MONITORING_PORT = 8008;
const ROUTERS_PORTS = { connectorPort: 6432, readOnlyPort: 6433 };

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
export function serverKeysOf({ address, hasFirewall }: Container, image: Image): Table {
  return { ...image.keys, host: address, kernel_door: hasFirewall ? "auto" : "off" };
}

/** Joins the dataservice as a member or router. Throws a SetupError if that fails. */
export async function joinDataservice(container: Container, typed: SetupOptions): Promise<void> {
  const { host, volume, server, address } = container;
  const { line, view } = await awaitLine(host, typed);
  const words = { monitoringPort: MONITORING_PORT, ...typed, join: line };
  if (!view.isMember) return setUp(host, { ...(typed.connectorPort === undefined && ROUTERS_PORTS), ...words });
  if (server === null)
    throw new SetupError([`${view.host} is a member, and this image has no server: build member.Containerfile`]);
  if (view.watched)
    refuse(
      "the dataservice is only watched, and a container starts and stops its server",
      "Create one without --watch.",
    );
  const { image } = server;
  const members: SetupOptions = {
    allow: ["all"],
    ...words,
    address,
    engine: image.engine,
    dataDirectory: volume.data,
    ownSettings: [...image.ownSettings, ...(typed.ownSettings ?? [])],
    serverKeys: serverKeysOf(container, image),
  };
  const source = sourceOfData(volume, image, view);
  if (source === "copy") return copy(host, volume, server, members);
  if (source === "initialise") {
    // This fails without root's password, so it comes before anything is created.
    if (image.engine !== "postgres") await image.admitAgent();
    host.write(`${view.host} is the first primary, and has no data: the base image makes a database\n`);
    volume.begin();
    await server.initialise();
    volume.finish();
  } else if (source !== "own") {
    host.write(`taking over the database in ${source.former}: it moves to ${volume.data}\n`);
    volume.takeOver(source.former);
  }
  image.beforeStart();
  await image.admitAgent();
  await server.start();
  const restartServer = () => server.stop().then(() => server.start());
  await setUp({ ...host, container: { restartServer } }, members);
}

/** Setup has failed, and has already printed the reason. */
class SetupFailed extends SetupError {}

async function setUp(host: Host, words: SetupOptions): Promise<void> {
  if ((await setupMain(words, { apply: true, json: false }, host)) !== 0)
    throw new SetupFailed(["this container has not joined: its next start continues"]);
}

/**
 * Has setup copy the primary's data. It retries, because the primary may be down or busy with another member's copy.
 */
async function copy(host: Host, volume: Volume, server: ContainerServer, words: SetupOptions): Promise<void> {
  await server.image.admitAgent();
  const everyMs = (before: number): number => Math.min(COPY_AGAIN_MS.first * 2 ** before, COPY_AGAIN_MS.most);
  const attempt = async (): Promise<void> => {
    await server.stop();
    volume.begin();
    server.image.beforeStart();
    await setUp(host, words);
  };
  await retry({ everyMs, deadline: new Deadline(PATIENCE_MS) }, attempt, (error) => error instanceof SetupFailed);
  // Setup started the copy without the container's command. Stop it, so that the next start uses the command.
  if (server.image.engine === "postgres") await server.stop();
}

/** Waits for the join line and for the coordinator. Both may become available only after this container has started. */
function awaitLine(host: Host, typed: SetupOptions): Promise<{ line: string; view: HostView }> {
  const file = typed.join || process.env["REX_JOIN_FILE"] || USUAL_JOIN_FILE;
  if (file.includes("rex_join_")) throw new SetupError(["REX_JOIN_FILE is to name a file, and holds the line itself"]);
  const attempt = async () => {
    const line = readIfExistsForSetup(file) ?? "";
    if (!line.includes("rex_join_"))
      throw new SetupError([`${file} has no join line: mount this host's line of \`rex create --join\` there`]);
    const view = await (await joiningBy(host, typed, line)).look();
    mustBeNew(view, file);
    return { line, view };
  };
  let said = "";
  return retry({ everyMs: ASK_EVERY_MS, deadline: new Deadline(PATIENCE_MS) }, attempt, (error) => {
    if (!(error instanceof SetupError)) return false;
    if (error.message !== said) host.complain(`waiting up to ${PATIENCE_MS / 60_000} min: ${error.message}\n`);
    said = error.message;
    return true;
  });
}

/**
 * Throws if this member has reported before. The coordinator would refuse a new agent under a known name, and the old
 * volume may hold the only copy of a commit.
 */
export function mustBeNew({ host: name, members, primary, isMember }: HostView, file: string): void {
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
export function sourceOfData(
  volume: Volume,
  image: Pick<Image, "marks" | "usualData" | "mustBeFit">,
  { host: name, primary, members }: HostView,
): "own" | "copy" | "initialise" | { former: string } {
  const { marks, usualData } = image;
  if (existsSync(join(usualData, marks.data)) && !`${usualData}/`.startsWith(`${volume.path}/`))
    refuse(`${usualData} holds a database`, `To have it taken over, mount its volume at ${volume.path} instead.`);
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
  image.mustBeFit(former);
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
