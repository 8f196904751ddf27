import { cpSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { ROOT } from "../../support/harness/hosts/page.ts";
import { allowSsh } from "../../support/harness/hosts/ssh.ts";
import { onHosts } from "./story.ts";

onHosts("the example for Ansible", "postgres", (get) => {
  test("the Ansible playbook installs five hosts over ssh, and changes nothing the second time", async () => {
    const company = get();
    const { mon1 } = company.at;
    cpSync(join(ROOT, "packaging/ansible"), join(company.hosts.share, "ansible"), { recursive: true });
    await mon1.type("apt-get install ansible-core; mkdir packaging; cp -r /share/ansible packaging");
    await allowSsh(mon1, company.hosts.all);
    await Promise.all(company.hosts.all.map((host) => host.type("apt-get install python3")));
    // One command installs five hosts, which share this machine's cores.
    const play = () => company.follow("install/ansible.md", "", { timeoutMs: 600_000 });
    expect(await play()).not.toMatch(/rex_(join|agent)_|failed=[1-9]/);
    await company.settled();
    for (const host of [company.at.db1, company.at.db2, company.at.db3])
      await company.shows(host, "rex agent setup", /Everything is as it should be|nothing else to do/);
    expect((await play()).match(/changed=0 .*failed=0/g)).toHaveLength(5);
  }, 1_200_000);
});
