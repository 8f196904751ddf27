/**
 * Restricts the Unix socket to root and the server's account, because the lease firewall cannot block it.
 * Spec: KERNEL-5
 */
import { chmodSync, existsSync, statSync } from "node:fs";
import { join } from "node:path";
import { systemctl, unitOf } from "../changes.ts";
import { identityOf, type Host } from "../host.ts";
import type { FoundServer, LocalServer } from "../server.ts";
import { unitText } from "../unit-files.ts";
import { deleteFile, readIfExistsForSetup, writeFile, type Change, on } from "../../../os/file-changes.ts";

const MARK = "# Interrex:";
const HEAD = `${MARK} the lease firewall cannot close a Unix socket, so others connect by TCP.`;

/**
 * Whether the server's account owns the socket directory. A shared one, such as /tmp, must not be restricted, because
 * other programs use it.
 */
export function hasOwnDirectory(host: Host, { facts }: FoundServer): boolean {
  // A container's entry point restricts the directory at each start.
  if (host.container) return false;
  const directory = on(host, facts.socketDirectory);
  return existsSync(directory) && statSync(directory).uid === facts.account.uid;
}

export function closeSocket(host: Host, found: FoundServer): Change[] {
  const { socketDirectory, account } = found.facts;
  const directory = on(host, socketDirectory);
  const files = [...atBoot(host, found), ...atStart(host, found.server)];
  if ((statSync(directory).mode & 0o077) === 0) return files;
  const what = `close ${socketDirectory} to all but root and ${account.name}, for the lease firewall: others connect by TCP`;
  return [...files, { what, details: [], apply: () => chmodSync(directory, 0o700) }];
}

/** This file overrides the package's tmpfiles.d file of the same name. */
function tmpfilesOf(host: Host, { engine }: LocalServer): string {
  return on(host, `/etc/tmpfiles.d/${engine}.conf`);
}

/**
 * Keeps the mode across reboots. The rpm packages need no such file: their socket is in the data directory, which keeps
 * its mode.
 */
function atBoot(host: Host, { server, facts: { socketDirectory, account } }: FoundServer): Change[] {
  if (identityOf(host, socketDirectory) === identityOf(host, server.dataDirectory)) return [];
  const path = tmpfilesOf(host, server);
  const content = `${HEAD}\nd ${socketDirectory} 0700 ${account.name} root -\n`;
  return writeFile({ path, content, mode: 0o644 }, `write ${path}`);
}

function dropInOf(host: Host, unit: string): string {
  return join(host.units, `${unit}.d`, "interrex-socket.conf");
}

/** Overrides RuntimeDirectoryMode, because the units of MySQL's deb packages set the directory's mode at each start. */
function atStart(host: Host, server: LocalServer): Change[] {
  const unit = unitOf(host, server);
  if (unit === null || !/^RuntimeDirectory=/m.test(unitText(host, unit))) return [];
  const path = dropInOf(host, unit);
  const content = `${HEAD}\n[Service]\nRuntimeDirectoryMode=0700\n`;
  return reloading(host, writeFile({ path, content, mode: 0o644 }, `write ${path}`));
}

/** Undoes the restriction: the directory gets back the mode that packages give it. */
export function openSocket(host: Host, { server, facts }: FoundServer): Change[] {
  const [path, unit] = [tmpfilesOf(host, server), unitOf(host, server)];
  const directory = on(host, facts.socketDirectory);
  const apply = (): void => (existsSync(directory) ? chmodSync(directory, 0o755) : undefined);
  const open = { what: `open ${facts.socketDirectory} to all accounts again`, details: [], apply };
  return [
    ...(readIfExistsForSetup(path)?.startsWith(MARK) ? [open, ...deleteFile(path)] : []),
    ...(unit === null ? [] : reloading(host, deleteFile(dropInOf(host, unit)))),
  ];
}

function reloading(host: Host, changes: Change[]): Change[] {
  return changes.map((change) => ({
    ...change,
    apply: async () => {
      await change.apply();
      await systemctl(host, "daemon-reload");
    },
  }));
}
