/** The names and addresses by which clients may reach this host, for its certificates. */
import { hostname, networkInterfaces } from "node:os";
import { readOrEmpty } from "../io/read-file.ts";

/** This reads only /etc/hosts and does not query DNS, because startup must not wait for a name server. */
export function listLocalHostNames(): string[] {
  const lines = readOrEmpty("/etc/hosts").replaceAll(/#.*/g, "").split("\n");
  const aliases = lines.map((line) => line.trim().split(/\s+/).slice(1)).filter((names) => names.includes(hostname()));
  return [hostname(), ...aliases.flat(), "localhost"];
}

export function listLocalAddresses(): string[] {
  return Object.values(networkInterfaces()).flatMap((each) => each?.map(({ address }) => address) ?? []);
}
