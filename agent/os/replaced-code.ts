/** A process keeps the program and the libraries that it has loaded, also after a security update has replaced their files. */
import { readOrEmpty } from "#shared/io/read-file.ts";

/** The kernel also shows memory without a file as deleted. */
const REPLACED = /^\S+ r-xp (?:\S+ +){3}\/(?!memfd:|dev\/|anon_hugepage|SYSV).* \(deleted\)$/m;

/** False if the process has ended, or this account may not examine it. */
export function runsReplacedCode(pid: number): boolean {
  return REPLACED.test(readOrEmpty(`/proc/${pid}/maps`, "latin1"));
}
