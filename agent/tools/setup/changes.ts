/** The changes that this host still needs, and how each of them is made. */
import { randomUUID } from "node:crypto";
import { fchmodSync, fchownSync, fsyncSync, mkdirSync, readFileSync, rmSync, statSync } from "node:fs";
import { dirname } from "node:path";
import { replaceWhole, syncDirectory } from "../../os/files.ts";
import { restoreLabel } from "../../os/selinux.ts";
import type { Host } from "./host.ts";
import type { LocalServer } from "./server.ts";

export interface Change {
  /** What it does, in the imperative: `write /etc/interrex/agent.toml`. */
  what: string;
  /** More about it, one line each. */
  details: string[];
  apply: () => Promise<void> | void;
}

/** What only a person can do: the reason, and the lines to write or to type. */
export interface Task {
  why: string;
  lines: string[];
  /** Everything works without it, but better with it. */
  isAdvice?: boolean;
  /** The requirement that it is about, so that a later step which meets it can drop the task. */
  requirement?: string;
}

/** The tasks as people read them: each reason, and under it what to write or to type. */
export function taskLines(tasks: readonly Task[]): string[] {
  return tasks.flatMap(({ why, lines }) => [`  ${why}${lines.length > 0 ? ":" : ""}`, ...lines.map(indented)]);
}

export function indented(line: string): string {
  return `      ${line}`;
}

/** Nothing can be done before a person has decided something; the lines say what. */
export class SetupError extends Error {
  readonly lines: string[];
  constructor(lines: string[]) {
    super(lines.join("\n"));
    this.lines = lines;
  }
}

export function unfitError(server: string, tasks: readonly Task[]): SetupError {
  return new SetupError([`${server} cannot be taken over as it is. Nothing was changed.`, ...taskLines(tasks)]);
}

export function timeoutError(server: string): SetupError {
  return new SetupError([
    `the server ${server} did not answer in time: see whether it is overloaded, or hangs, and run this command again`,
  ]);
}

export function textOf(path: string): string | null {
  try {
    return readFileSync(path, "utf8");
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    if (code === "ENOENT" || code === "ENOTDIR") return null;
    throw new SetupError([`${path} cannot be read (${code}): run this as root`]);
  }
}

interface FileContent {
  path: string;
  content: string | Buffer;
  mode: number;
  /** By default this process's account. */
  owner?: { uid: number; gid: number };
}

/** No change if the file is already as it should be. */
export function writeFile(file: FileContent, what: string, details: string[] = []): Change[] {
  if (textOf(file.path) === file.content && hasAccess(file)) return [];
  return [{ what, details, apply: () => putFile(file) }];
}

function hasAccess({ path, mode, owner }: FileContent): boolean {
  const found = statSync(path);
  return (found.mode & 0o777) === mode && (!owner || (found.uid === owner.uid && found.gid === owner.gid));
}

/** Writes a file whole or not at all, even in a crash. */
export function putFile({ path, content, mode, owner }: FileContent): void {
  mkdirSync(dirname(path), { recursive: true, mode: 0o755 });
  const finish = (file: number): void => {
    if (owner) fchownSync(file, owner.uid, owner.gid);
    fchmodSync(file, mode);
    fsyncSync(file);
  };
  // Whoever owns the directory must not be able to put a link there beforehand.
  replaceWhole(path, { temporary: `${path}.${randomUUID()}`, content, finish });
  restoreLabel(path);
  syncDirectory(dirname(path));
}

export function deleteFile(path: string): Change[] {
  if (textOf(path) === null) return [];
  return [{ what: `delete ${path}`, details: [], apply: () => rmSync(path, { force: true }) }];
}

/** Runs `systemctl`; throws a SetupError with its error message. */
export async function systemctl(host: Host, ...words: string[]): Promise<string> {
  const { status, stdout, stderr } = await host.run("systemctl", words);
  if (status !== 0) throw new SetupError([`systemctl ${words.join(" ")}: ${stderr.trim() || `status ${status}`}`]);
  return stdout.trim();
}

/** The unit by which systemd starts and stops the server, if there is one. */
export function unitOf(host: Host, { starter }: LocalServer): string | null {
  return host.hasSystemd && starter.kind !== "nobody" ? starter.unit : null;
}

/** For settings that only a start reads. A server with sessions is left to its operator. */
export function restartOrAsk(host: Host, server: LocalServer, isIdle: boolean): { changes: Change[]; tasks: Task[] } {
  const restart = host.container?.restartServer;
  if (restart) return { changes: [{ what: "restart the server", details: [], apply: restart }], tasks: [] };
  const unit = unitOf(host, server);
  if (isIdle && unit !== null) {
    const apply = async (): Promise<void> => void (await systemctl(host, "restart", unit));
    return { changes: [{ what: `restart ${unit}: no client is connected`, details: [], apply }], tasks: [] };
  }
  const why =
    "The server needs a restart before other hosts can replicate from it. Do that when it suits its clients, then run this command again";
  return { changes: [], tasks: [{ why, lines: unit === null ? [] : [`systemctl restart ${unit}`] }] };
}

/** The answer of `systemctl is-enabled` or `is-active`, whose exit status is an error for every answer but yes. */
export async function unitIs(host: Host, question: "is-enabled" | "is-active", unit: string): Promise<string> {
  return (await host.run("systemctl", [question, unit])).stdout.trim();
}
