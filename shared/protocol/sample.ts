/**
 * Builds one measurement for the charts of the status page. The coordinator takes samples regularly, and an open page
 * takes additional ones.
 */
import { parseLsn } from "../domain/position.ts";
import type { Sample, Status } from "./api.ts";

export function buildSample({ wallMs, primary, datasources }: Status): Sample {
  const position = datasources.find(({ member }) => member === primary)?.position;
  const replicas = datasources.filter(({ role }) => role === "replica");
  return {
    wallMs,
    primary,
    logBytes: position ? Number(parseLsn(position.lsn)) : null,
    latencyMs: Object.fromEntries(replicas.map(({ member, latencyMs }) => [member, latencyMs])),
  };
}
