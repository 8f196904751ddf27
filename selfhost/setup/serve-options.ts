/**
 * Merges the options of `rex coordinator setup` with those of the installed coordinator. Options that are not given
 * keep their values, because agents depend on them.
 */
import { isIP } from "node:net";
import { join } from "node:path";
import { hostAndPort } from "#shared/domain/names.ts";
import type { CoordinatorSeed } from "#shared/net/seed.ts";
import { HTTP_CLIENTS_FILE, readTlsIdentity, type CertificateFiles, type TlsOptions } from "#shared/net/server-tls.ts";
import { COORDINATOR_STATE, type ServiceOptions } from "./unit.ts";
import type { Host } from "../../agent/tools/setup/host.ts";
import { SetupError, readIfExistsForSetup, hostPath } from "../../agent/os/file-changes.ts";
import { isLoopbackAddress } from "../../agent/os/networks.ts";

export interface CoordinatorSetup {
  typed: Partial<Omit<ServiceOptions, "tls">> & { tls?: Partial<TlsOptions> };
  /** The defaults for a first setup. */
  usual: { port: number; host: string };
  /** Allows changes that may cut agents off. */
  isForced?: boolean;
  seed?: CoordinatorSeed | undefined;
}

/** `before` holds the options of the installed coordinator. `ownAddresses` are the addresses of this host. */
export function mergeServiceOptions(
  { typed, usual, isForced, seed }: CoordinatorSetup,
  before: ServiceOptions | null,
  ownAddresses: string[],
): ServiceOptions {
  const { tls: typedTls, ...rest } = typed;
  if (typed.isPlain && before?.tls)
    throw new SetupError(["--plain-http: the agents use https, and would be cut off. To serve both, give --http on"]);
  const merged: ServiceOptions = { ...(before ?? usual), ...rest };
  // A backup without a CA is of a coordinator whose agents use plain http. Spec: TLS-9
  const isOpened = servesOthersInClear(merged) && !seed && (before === null || isLoopbackAddress(before.host));
  const requestedTls = typedTls ?? (isOpened ? {} : undefined);
  if (!requestedTls) return merged;
  // If TLS is added to an existing coordinator, plain http stays on, because its agents still use it.
  const present = before?.tls ?? { names: [], files: null, servesHttp: before !== null };
  const host = typed.host ?? before?.host ?? onlyAddress(ownAddresses);
  // The earlier names are kept unless --force is given, because agents may still use them.
  const kept = isForced === true && requestedTls.names ? [] : present.names;
  const names = [...new Set([...(requestedTls.names ?? []), ...kept])];
  return { ...merged, isPlain: undefined, host, tls: { ...present, ...requestedTls, names } };
}

/** Whether other hosts get only plain http, although the operator has not chosen that. */
export function servesOthersInClear({ host, tls, isPlain }: ServiceOptions): boolean {
  return !tls && !isPlain && !isLoopbackAddress(host);
}

function onlyAddress(ownAddresses: string[]): string {
  const [only, second] = ownAddresses;
  if (only !== undefined && second === undefined) return only;
  const has = only === undefined ? "no address that other hosts can reach" : `the addresses ${ownAddresses.join(", ")}`;
  throw new SetupError([`this host has ${has}: give --host ADDRESS, the one at which the agents reach it`]);
}

/** Returns the address that the console uses, and therefore puts into join lines. */
export function publicUrl({ host, port, tls }: ServiceOptions, ownAddresses: string[]): string {
  if (!tls) return `http://${hostAndPort(host, port)}`;
  const [named] = tls.names;
  const address = isWildcard(host) && named === undefined && !tls.files ? onlyAddress(ownAddresses) : host;
  return `https://${hostAndPort(tls.files ? findCertificateName(tls.files, named, address) : (named ?? address), port)}`;
}

function isWildcard(address: string): boolean {
  return address === "0.0.0.0" || address === "::";
}

/** Returns a name that the operator's certificate is valid for. Throws a SetupError if there is none. */
function findCertificateName(files: CertificateFiles, named: string | undefined, address: string): string {
  const [leaf] = readCertificateChain(files);
  const listed = leaf?.subjectAltName ?? "";
  const domains = [...listed.matchAll(/(?:DNS|IP Address):([\w.:-]+)/g)].map(([, name = ""]) => name);
  const candidates = named === undefined ? [address, ...domains.filter((name) => !isLoopbackAddress(name))] : [named];
  const fitting = candidates.find((name) => (isIP(name) === 0 ? leaf?.checkHost(name) : leaf?.checkIP(name)));
  if (fitting !== undefined) return fitting;
  throw new SetupError([
    `--tls-cert ${files.cert} is for ${listed || "no name"}, not for ${named ?? address}: give --tls-name NAME, by which agents reach this host`,
  ]);
}

export function readCertificateChain(files: CertificateFiles): ReturnType<typeof readTlsIdentity>["chain"] {
  try {
    return readTlsIdentity(files).chain;
  } catch (error) {
    throw new SetupError([(error as Error).message]);
  }
}

/** Agents poll every second, so a client that has been silent for this long no longer uses plain http. */
const QUIET_MS = 15_000;

/** Refuses TLS changes that could cut agents off. An agent that is cut off loses its lease, and its primary stops. */
export function mustNotCutOff(host: Host, before: ServiceOptions | null, { tls }: ServiceOptions): void {
  if (!before || !tls) return;
  if (before.tls && (before.tls.files === null) !== (tls.files === null)) {
    throw new SetupError([
      "--tls-cert: the agents may not trust the new CA: append its certificate to each host's ca_file and restart the agent, then add --force",
    ]);
  }
  if (tls.servesHttp || before.tls?.servesHttp === false) return;
  const anyway = "To cut them off, add --force";
  if (!before.tls) {
    throw new SetupError([`--http off: the agents still use plain http: leave it out, and move them first. ${anyway}`]);
  }
  const seen = JSON.parse(
    readIfExistsForSetup(hostPath(host, join(COORDINATOR_STATE, HTTP_CLIENTS_FILE))) || "{}",
  ) as Record<string, number>;
  const recent = Object.keys(seen).filter((address) => Date.now() - (seen[address] ?? 0) < QUIET_MS);
  if (recent.length === 0) return;
  throw new SetupError([
    `--http off: ${recent.join(", ")} sent plain http within the last ${QUIET_MS / 1_000} s: move them to https first. ${anyway}`,
  ]);
}
