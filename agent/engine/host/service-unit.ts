/** Which service of systemd a process belongs to. */
import { readFileSync } from "node:fs";

/** The service in whose control group a process runs; null without one, as for a login session. */
export function unitOf(pid: number): string | null {
  try {
    return /\/([^/\n]+\.service)(?:\/|$)/m.exec(readFileSync(`/proc/${pid}/cgroup`, "utf8"))?.[1] ?? null;
  } catch {
    return null;
  }
}
