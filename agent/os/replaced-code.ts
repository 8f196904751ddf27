/**
 * Detects a process that still runs a program or library whose file has been replaced, for example by a security
 * update.
 */
import { readOrEmpty } from "#shared/io/read-file.ts";

/** The kernel also marks anonymous and shared memory as deleted, so those mappings are excluded. */
const REPLACED = /^\S+ r-xp (?:\S+ +){3}\/(?!memfd:|dev\/|anon_hugepage|SYSV).* \(deleted\)$/m;

/** Returns false if the process has exited, or this account may not inspect it. */
export function runsReplacedCode(pid: number): boolean {
  return REPLACED.test(readOrEmpty(`/proc/${pid}/maps`, "latin1"));
}
