/**
 * Finds invisible characters and stray spaces in password files, which make logins fail. A password may contain any
 * character, so these are only warnings. The messages never quote a line.
 */
import { type Misprint, findMisprint } from "#shared/domain/misprints.ts";
import { readEditedFile } from "#shared/io/read-file.ts";
import type { AgentConfig } from "../../config/config.ts";
import { passwordFileFault } from "../../member/connector/password-file.ts";
import { type Requirement, type CheckFinding, warning } from "../../engine/requirements.ts";

export const PASSWORD_FILES: Requirement<Pick<AgentConfig, "server" | "connector">>[] = [
  {
    code: "password-misprints",
    line: "password file",
    must: "no password file has stray spaces or invisible characters",
    evaluate: ({ server, connector }) => [
      ...checkPasswordFile(server?.password_file, server?.engine === "postgres" ? checkLibpqLine : checkOptionLine),
      ...checkPasswordFile(connector?.password_file, checkLibpqLine),
    ],
  },
  {
    code: "application-passwords",
    line: "applications' passwords",
    must: "a connector that keeps sessions can use its `password_file`",
    evaluate({ connector }) {
      const path = connector?.keep_sessions === true ? connector.password_file : undefined;
      const [found, ...remedy] = (path && passwordFileFault(path)?.split(": ")) || [];
      return found ? warning(`connector.password_file ${path} is ignored: ${found}`, remedy.join(": ")) : [];
    },
  },
];

function checkPasswordFile(
  path: string | undefined,
  checkLine: (line: string) => Misprint | undefined,
): CheckFinding[] {
  for (const [index, line] of readLines(path).entries()) {
    const misprint = checkLine(line);
    if (misprint) return [warning(`${path}: line ${index + 1} ${misprint.found}`, misprint.remedy)];
  }
  return [];
}

/** Returns no lines for a file that cannot be read. The code that needs the file reports that error. */
function readLines(path: string | undefined): string[] {
  try {
    return path === undefined ? [] : readEditedFile(path).split(/\r*\n/);
  } catch {
    return [];
  }
}

/** Checks a line in `.pgpass` format. libpq does not trim whitespace, so a space becomes part of its field. */
function checkLibpqLine(line: string): Misprint | undefined {
  if (/^#[^\r]*$/.test(line) || line.trim() === "") return undefined;
  const fields = line.replace(/\r+$/, "").split(/(?<!\\):/);
  const padded = fields.findIndex((field) => /^[ \t]|[ \t]$/.test(field));
  const field = ["host", "port", "database", "user", "password"][padded];
  if (field === undefined) return findMisprint(line);
  return { found: `has a space before or after the ${field}`, remedy: `remove it, unless it is part of the ${field}` };
}

/**
 * Checks a line of a MySQL option file. The agent accepts any line ending in these files and trims option names, so
 * neither is reported.
 */
function checkOptionLine(text: string): Misprint | undefined {
  const lines = text.split("\r").filter((line) => !/^\s*[#;]/.test(line));
  return lines.map((line) => findMisprint(line.replace(/ #.*/, "").replace(/^\s*[\w-]+\s*=/, ""))).find(Boolean);
}
