/** Tests plant this text in rows, keys and statements, and then look for it outside the database hosts. Spec: DATA-1 */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { DATASERVICE, type RealCluster } from "./cluster.ts";

export const MARKER = "marker@row.example";

/** Returns each place that has the marker, with the text around it. The storage includes the webhooks' messages. */
export async function findMarker({ coordinator }: RealCluster): Promise<string[]> {
  const files = readdirSync(coordinator.directory, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map(({ parentPath, name }) => [name, readFileSync(join(parentPath, name), "latin1")]);
  const headers = { authorization: `Bearer ${coordinator.adminToken}` };
  const pages = ["", "/readiness", "/events", "/incidents"]
    .map((path) => `/v1/dataservices/${DATASERVICE}${path}`)
    .concat("/metrics")
    .map(async (path) => {
      const response = await fetch(coordinator.url + path, { headers });
      if (!response.ok) throw new Error(`${response.url}: HTTP ${response.status}`);
      return [response.url, await response.text()];
    });
  return [...files, ...(await Promise.all(pages))].flatMap(([name, text = ""]) => {
    const at = text.indexOf(MARKER);
    return at < 0 ? [] : `${name}: ${text.slice(Math.max(0, at - 200), at + 50)}`;
  });
}
