/** Reads the mounts of a process, which are visible to every account. */
import { readFileSync } from "node:fs";
import { join, relative } from "node:path";

interface Mount {
  /** Identifies the file system, and is the same in all namespaces. */
  device: string;
  /** The directory within that file system that is mounted. */
  root: string;
  mountPoint: string;
}

export function readMounts(pid: number | "self"): Mount[] {
  const lines = readFileSync(`/proc/${pid}/mountinfo`, "utf8").split("\n").filter(Boolean);
  return lines.map((line) => {
    const [, , device = "", root = "", mountPoint = ""] = line.split(" ", 5).map(unescapeOctal);
    return { device, root: root.replace(/\/\/deleted$/, ""), mountPoint };
  });
}

/**
 * Whether the process might have access to the directory whose real path here is `path`. Returns false only if none of
 * its mounts contains that directory, under any name.
 */
export function mayReach(pid: number, path: string): boolean {
  const theirs = readMounts(pid);
  // Several of our mounts may contain the path, although only one of them is visible there. Counting all of them errs
  // on the safe side.
  const ours = readMounts("self").filter(({ mountPoint }) => contains(mountPoint, path));
  // After chroot, the mount that contains the new root is not listed.
  if (ours.length === 0 || !theirs.some(({ mountPoint }) => mountPoint === "/")) return true;
  return ours.some(({ device, root, mountPoint }) => {
    const inFileSystem = join(root, relative(mountPoint, path));
    return theirs.some((mount) => mount.device === device && contains(mount.root, inFileSystem));
  });
}

function contains(directory: string, path: string): boolean {
  return directory === "/" || `${path}/`.startsWith(`${directory}/`);
}

function unescapeOctal(field: string): string {
  return field.replaceAll(/\\(\d{3})/g, (_, octal: string) => String.fromCharCode(Number.parseInt(octal, 8)));
}
