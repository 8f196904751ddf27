/**
 * `node scripts/run.mjs test/support/harness/containers/main.ts DIR PROGRAM...` runs a program in the namespaces of the
 * tests' podman. Images and volumes are kept in DIR.
 */
import { once } from "node:events";
import { resolve } from "node:path";
import { Podman } from "./podman.ts";

const [directory, ...args] = process.argv.slice(2);
if (directory === undefined || args.length === 0) throw new Error("give a directory and a program, such as bash");
const podman = await Podman.open(resolve(directory));
const child = podman.spawn(args, { cwd: process.cwd() }, "inherit");
for (const signal of ["SIGINT", "SIGTERM"] as const) process.on(signal, () => child.kill("SIGKILL"));
await once(child, "exit");
await podman.close();
process.exitCode = child.exitCode ?? 1;
