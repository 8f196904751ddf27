/** What clients may call this host, for its certificates. */
import { readFileSync } from "node:fs";
import { hostname, networkInterfaces } from "node:os";

/** No name server is asked, because a start must not wait for one. */
export function ownNames(): string[] {
  const lines = hostsFile().replaceAll(/#.*/g, "").split("\n");
  const aliases = lines.map((line) => line.trim().split(/\s+/).slice(1)).filter((names) => names.includes(hostname()));
  return [hostname(), ...aliases.flat(), "localhost"];
}

export function ownAddresses(): string[] {
  return Object.values(networkInterfaces()).flatMap((each) => each?.map(({ address }) => address) ?? []);
}

function hostsFile(): string {
  try {
    return readFileSync("/etc/hosts", "utf8");
  } catch {
    return "";
  }
}
