// Stands in for `rex coordinator`, so that the harness starts the Worker that runtime.ts has wrapped. Plain JavaScript,
// like `cli/rex.mjs`.
import { spawn } from "node:child_process";
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { parseArgs } from "node:util";

const options = { data: { type: "string" }, port: { type: "string" } };
const { data, port } = parseArgs({ options, allowPositionals: true }).values;
const folder = process.env.INTERREX_METERED;

mkdirSync(data, { recursive: true });
const args = [`--socket-addr=http=127.0.0.1:${String(port)}`, `--directory-path=objects=${String(data)}`];
const workerd = spawn(join(folder, "workerd"), ["serve", join(folder, "config.capnp"), ...args], { stdio: "inherit" });
process.on("SIGTERM", () => workerd.kill("SIGKILL"));
workerd.on("exit", (code) => process.exit(code ?? 0));
