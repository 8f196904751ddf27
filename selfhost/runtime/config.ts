/** The configuration with which workerd serves the same Worker that runs on Cloudflare. */
import { createHash } from "node:crypto";
import { realpathSync, statSync } from "node:fs";
import { hostname } from "node:os";
import type { LogFormat } from "#shared/domain/coordinator-log.ts";
import { hostAndPort } from "#shared/domain/names.ts";
import { readOrEmpty } from "#shared/io/read-file.ts";
import { readMacAddresses } from "#shared/net/hardware.ts";

export interface ServeOptions {
  host: string;
  port: number;
  /** The folder with the databases of the Durable Objects. */
  objects: string;
  /** A digest of this machine and folder, which distinguishes this coordinator from copies of it. */
  place: string;
  /** Lets webhooks use plain HTTP and private addresses. */
  allowInsecureWebhooks: boolean;
  logFormat?: LogFormat;
  /** The site's name. It is a validated name, and so needs no escaping in the configuration. */
  site?: string;
  /**
   * The loopback port of the server in keeper.ts, which changes the secrets in the data folder on behalf of the Worker.
   */
  keeperPort?: number;
}

/** Neither flag limits how much data the coordinator can hold. */
const V8_FLAGS = [
  // worker/http/garbage.ts needs this flag.
  "--expose-gc",
  // This caps V8's young generation, in MB. V8 would otherwise keep doubling it, over many minutes.
  "--max-semi-space-size=4",
];

/**
 * Returns the text of a workerd configuration, which must be stored next to the bundle `worker.js`. The `uniqueKey`
 * values must never change: they name the Durable Objects' folders, and are part of every object's id. Secrets come
 * from the environment, so that neither this file nor a command line shows them.
 *
 * Coordinator objects are never evicted from memory, because each restart of one logs an event and forgets when the
 * agents last polled.
 *
 * The configuration also limits which addresses the coordinator can reach. workerd checks the address that a name
 * resolves to; the Worker sees only the name. Spec: HOOK-3
 */
export function capnpConfig({
  host,
  port,
  objects,
  place,
  allowInsecureWebhooks,
  logFormat,
  site = "",
  keeperPort,
}: ServeOptions): string {
  const reachable = allowInsecureWebhooks ? '["public", "private"]' : '["public"]';
  const address = hostAndPort(host, port);
  const keeper = keeperPort && {
    service: `(name = "keeper", external = (address = "127.0.0.1:${keeperPort}", http = ())),`,
    bindings: '(name = "KEEPER", service = "keeper"), (name = "KEEPER_KEY", fromEnvironment = "COORDINATOR_KEEPER"),',
  };
  return `using Workerd = import "/workerd/workerd.capnp";

const config :Workerd.Config = (
  services = [
    (name = "main", worker = .main),
    (name = "internet", network = (allow = ${reachable}, tlsOptions = (trustBrowserCas = true))),
    (name = "objects", disk = (path = ${JSON.stringify(objects)}, writable = true)),
    ${keeper ? keeper.service : ""}
  ],
  sockets = [(name = "http", address = ${JSON.stringify(address)}, http = (), service = "main")],
  v8Flags = ${JSON.stringify(V8_FLAGS)},
);

const main :Workerd.Worker = (
  modules = [(name = "worker.js", esModule = embed "worker.js")],
  compatibilityDate = "2026-10-01",
  bindings = [
    (name = "COORDINATOR", durableObjectNamespace = "Coordinator"),
    (name = "REGISTRY", durableObjectNamespace = "Registry"),
    (name = "COORDINATOR_NAME", text = "coordinator"),
    (name = "PLACE", text = "${place}"),
    (name = "ALLOW_INSECURE_WEBHOOKS", text = "${allowInsecureWebhooks}"),
    (name = "SITE", text = "${site}"),
    (name = "LOG_FORMAT", text = "${logFormat ?? "off"}"),
    (name = "ADMIN_TOKEN", fromEnvironment = "REX_ADMIN_TOKEN"),
    (name = "OTHER_ADMIN_TOKEN", fromEnvironment = "COORDINATOR_OTHER_TOKEN"),
    ${keeper ? keeper.bindings : ""}
    (name = "AUTHORITY", fromEnvironment = "COORDINATOR_CA"),
    (name = "SECRET", fromEnvironment = "REX_SECRET"),
  ],
  durableObjectNamespaces = [
    (className = "Coordinator", uniqueKey = "interrex-coordinator-v1", enableSql = true, preventEviction = true),
    (className = "Registry", uniqueKey = "interrex-registry-v1", enableSql = true),
  ],
  durableObjectStorage = (localDisk = "objects"),
);
`;
}

/** An error that prevents the coordinator from starting. The message names the cause, its value and the remedy. */
export class CannotStart extends Error {
  constructor(message: string) {
    super(message);
    this.name = "CannotStart";
  }
}

/**
 * Returns a digest of this machine and the objects' folder, which tells this coordinator from a copy that runs
 * elsewhere. It includes the MAC addresses. A cloned machine has the same machine id and files as its original, but
 * needs different MAC addresses to run alongside it.
 *
 * A container sees neither the machine's id nor its network devices. So the image sets `REX_MACHINE_ID` to the kernel's
 * boot id and the volume's device, and a new container with the same volume has the same place. A reboot of that
 * machine, like a new network card, gives a new place although nothing was copied. Spec: ONE-1
 */
export function computePlace(objects: string): string {
  const folder = [realpathSync(objects), String(statSync(objects, { bigint: true }).ino)];
  const machine = process.env["REX_MACHINE_ID"] || readOrEmpty("/etc/machine-id").trim() || hostname();
  const parts = [machine, ...folder, ...readMacAddresses()];
  return createHash("sha256").update(parts.join("\n")).digest("hex").slice(0, 32);
}
