/**
 * Restricts the Unix socket to root and the server's account, because the lease firewall cannot block it.
 * Spec: KERNEL-5
 */
import { chmodSync, existsSync, statSync } from "node:fs";
import { join } from "node:path";
import { systemctl, getServerUnit } from "../changes.ts";
import { getDirectoryId, type Host } from "../host.ts";
import type { FoundServer, LocalServer } from "../server.ts";
import { unitText } from "../unit-files.ts";
import { deleteFile, readIfExistsForSetup, writeFile, type Change, hostPath } from "../../../os/file-changes.ts";

const MARK = "# Interrex:";
const HEADER = `${MARK} the lease firewall cannot close a Unix socket, so others connect by TCP.`;

/**
 * Whether the server's account owns the socket directory. A shared one, such as /tmp, must not be restricted, because
 * other programs use it.
 */
export function hasOwnDirectory(host: Host, { facts }: FoundServer): boolean {
  // Setup leaves the directory alone in a container, whose entry point restricts it at each start.
  if (host.container) return false;
  const directory = hostPath(host, facts.socketDirectory);
  return existsSync(directory) && statSync(directory).uid === facts.account.uid;
}

export function restrictSocket(host: Host, found: FoundServer): Change[] {
  const { socketDirectory, account } = found.facts;
  const directory = hostPath(host, socketDirectory);
  const files = [...tmpfilesChanges(host, found), ...dropInChanges(host, found.server)];
  if ((statSync(directory).mode & 0o077) === 0) return files;
  const what = `close ${socketDirectory} to all but root and ${account.name}, for the lease firewall: others connect by TCP`;
  return [...files, { what, details: [], apply: () => chmodSync(directory, 0o700) }];
}

/** This file overrides the package's tmpfiles.d file of the same name. */
function getTmpfilesPath(host: Host, { engine }: LocalServer): string {
  return hostPath(host, `/etc/tmpfiles.d/${engine}.conf`);
}

/**
 * Writes a tmpfiles.d file, so that the socket directory is still restricted after a reboot. The rpm packages need no
 * such file: their socket is in the data directory, which keeps its mode.
 */
function tmpfilesChanges(host: Host, { server, facts: { socketDirectory, account } }: FoundServer): Change[] {
  if (getDirectoryId(host, socketDirectory) === getDirectoryId(host, server.dataDirectory)) return [];
  const path = getTmpfilesPath(host, server);
  const content = `${HEADER}\nd ${socketDirectory} 0700 ${account.name} root -\n`;
  return writeFile({ path, content, mode: 0o644 }, `write ${path}`);
}

function getDropInPath(host: Host, unit: string): string {
  return join(host.units, `${unit}.d`, "interrex-socket.conf");
}

/** Overrides RuntimeDirectoryMode, because the units of MySQL's deb packages set the directory's mode at each start. */
function dropInChanges(host: Host, server: LocalServer): Change[] {
  const unit = getServerUnit(host, server);
  if (unit === null || !/^RuntimeDirectory=/m.test(unitText(host, unit))) return [];
  const path = getDropInPath(host, unit);
  const content = `${HEADER}\n[Service]\nRuntimeDirectoryMode=0700\n`;
  return withDaemonReload(host, writeFile({ path, content, mode: 0o644 }, `write ${path}`));
}

/** Undoes the restriction: the directory gets back the mode that packages give it. */
export function unrestrictSocket(host: Host, { server, facts }: FoundServer): Change[] {
  const [path, unit] = [getTmpfilesPath(host, server), getServerUnit(host, server)];
  const directory = hostPath(host, facts.socketDirectory);
  const apply = (): void => (existsSync(directory) ? chmodSync(directory, 0o755) : undefined);
  const open = { what: `open ${facts.socketDirectory} to all accounts again`, details: [], apply };
  return [
    ...(readIfExistsForSetup(path)?.startsWith(MARK) ? [open, ...deleteFile(path)] : []),
    ...(unit === null ? [] : withDaemonReload(host, deleteFile(getDropInPath(host, unit)))),
  ];
}

function withDaemonReload(host: Host, changes: Change[]): Change[] {
  return changes.map((change) => ({
    ...change,
    apply: async () => {
      await change.apply();
      await systemctl(host, "daemon-reload");
    },
  }));
}
