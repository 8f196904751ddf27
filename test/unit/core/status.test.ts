/** The picture of a dataservice for people and scripts. */
import { expect, test } from "vitest";
import { buildStatus } from "#shared/core/cluster/views/status.ts";
import { createdCluster, poll } from "./builders.ts";

test("a member whose agent has not reported is shown with the engine of the others", () => {
  const cluster = createdCluster();
  poll(cluster, "db2", { server: { engine: "mariadb" } });
  const engines = buildStatus(cluster.state, "rome").datasources.map(({ dataserver }) => dataserver.engine);
  expect(new Set(engines)).toEqual(new Set(["mariadb"]));
});
