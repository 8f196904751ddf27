/** Hosts get other addresses: afterwards, beforehand, and in another network. Spec: HOSTS-4 */
import { expect } from "vitest";
import type { Machine } from "../../../support/harness/hosts/machine.ts";
import type { Company } from "../company.ts";
import { run, textOf } from "../examples.ts";

/** Without the help of a program that the hosts lack. */
const isOpen = (address: string, port: number): string => `timeout 5 bash -c 'exec 3<> /dev/tcp/${address}/${port}'`;

async function expectAt(company: Company, host: Machine, address: string): Promise<void> {
  await company.settled();
  const { datasources } = await company.status();
  expect(datasources.find(({ member }) => member === host.name)?.endpoint?.host).toBe(address);
  await company.at.mon1.type(isOpen(address, 9187));
}

export async function changeAddresses(company: Company): Promise<void> {
  // With synchronous commits a primary is replaced after two seconds without a network.
  await company.rex("set durability async");
  const { primary, replica } = await company.settled();
  for (const host of [primary, replica]) await host.type("rex agent setup --monitoring-port 9187 --apply");
  const refused = await replica.run("rex agent setup --address 10.77.0.99 --apply");
  expect(refused).toMatchObject({ status: 1, output: expect.stringContaining("does not have that address") });

  await company.losesNothing("a replica's address has changed", async () => {
    await replica.moveTo("10.77.0.22");
    expect(await replica.type("rex agent setup")).toContain("no longer has the address");
    await replica.type(textOf("host-address"));
    await expectAt(company, replica, "10.77.0.22");
  });

  await company.losesNothing("the primary gets another address", async () => {
    await primary.type(`ip address add 10.77.0.31/24 dev eth0; rex agent setup --address 10.77.0.31 --apply`);
    await primary.moveTo("10.77.0.31");
  });
  await expectAt(company, primary, "10.77.0.31");

  await company.losesNothing("a replica moves to another network", async () => {
    const { replica: moving } = await company.settled();
    const before = moving.address;
    for (const host of company.hosts.all.filter((each) => each !== moving))
      await host.type("ip route add 10.78.0.0/24 dev eth0");
    await moving.type(
      "ip address add 10.78.0.5/24 dev eth0; rex agent setup --monitoring-port 9187 --address 10.78.0.5 --apply",
    );
    // Setup has restarted the server.
    await company.settled();
    await moving.type(`ip address del ${before}/24 dev eth0; ip route add 10.77.0.0/24 dev eth0`);
    await company.rex(`datasource ${moving.name} restart`);
    await expectAt(company, moving, "10.78.0.5");
    await moving.type(
      `ip route del 10.77.0.0/24; ip address add ${before}/24 dev eth0; rex agent setup --address ${before} --apply`,
    );
    await moving.type("ip address del 10.78.0.5/24 dev eth0");
    await expectAt(company, moving, before);
  });
}

export async function moveCoordinator(company: Company): Promise<void> {
  const { mon1 } = company.at;
  const moves = await company.moves();
  await company.losesNothing("the coordinator's address changes", async () => {
    await mon1.type("ip address add 10.77.0.20/24 dev eth0");
    for (const name of ["coordinator-address", "follow-coordinator"]) await run(company, name);
    await mon1.moveTo("10.77.0.20");
    await company.rex("switch");
  });
  await company.settled();
  expect(await company.moves()).toEqual([...moves, "switch succeeded"]);
}
