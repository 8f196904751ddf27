/**
 * Finds what people cannot see in a password file, and what makes a login fail. A password may hold any character, so these
 * are warnings. No line is quoted.
 */
import { readFileSync } from "node:fs";
import { type Misprint, misprintIn } from "#shared/domain/misprints.ts";
import type { AgentConfig } from "../config.ts";
import { passwordFileFault } from "../connector/keep/password-file.ts";
import { warning } from "../engine/check-result.ts";
import type { EngineCheck } from "../engine/engine.ts";

export function checkPasswordFiles({ server, connector }: Pick<AgentConfig, "server" | "connector">): EngineCheck[] {
  return [
    ...checkFile(server?.password_file, server?.engine === "postgres" ? inLibpqLine : inOptionLine),
    ...checkFile(connector?.password_file, inLibpqLine),
    ...checkUsable(connector?.keep_sessions === true ? connector.password_file : undefined),
  ];
}

function checkUsable(path: string | undefined): EngineCheck[] {
  const fault = path === undefined ? null : passwordFileFault(path);
  if (fault === null) return [];
  const [found, ...remedy] = fault.split(": ");
  return [
    warning("applications' passwords", `connector.password_file ${path} is ignored: ${found}`, remedy.join(": ")),
  ];
}

function checkFile(path: string | undefined, judge: (line: string) => Misprint | undefined): EngineCheck[] {
  for (const [index, line] of linesOf(path).entries()) {
    const misprint = judge(line);
    if (misprint) return [warning("password file", `${path}: line ${index + 1} ${misprint.found}`, misprint.remedy)];
  }
  return [];
}

/** A file that cannot be read is reported by whoever needs it. */
function linesOf(path: string | undefined): string[] {
  try {
    const text = path === undefined ? "" : readFileSync(path, "utf8");
    return text.replace(/^\uFEFF/, "").split(/\r*\n/);
  } catch {
    return [];
  }
}

/** libpq trims nothing. */
function inLibpqLine(line: string): Misprint | undefined {
  if (/^#[^\r]*$/.test(line) || line.trim() === "") return undefined;
  const fields = line.replace(/\r+$/, "").split(/(?<!\\):/);
  const padded = fields.findIndex((field) => /^[ \t]|[ \t]$/.test(field));
  const field = ["host", "port", "database", "user", "password"][padded];
  if (field === undefined) return misprintIn(line);
  return { found: `has a space before or after the ${field}`, remedy: `remove it, unless it is part of the ${field}` };
}

/** The agent takes every line end here, and trims the names of options. */
function inOptionLine(text: string): Misprint | undefined {
  const lines = text.split("\r").filter((line) => !/^\s*[#;]/.test(line));
  return lines.map((line) => misprintIn(line.replace(/ #.*/, "").replace(/^\s*[\w-]+\s*=/, ""))).find(Boolean);
}
