/** The connector's ports under a real systemd. No coordinator answers, so each client is refused by the connector itself. */
import { expect, test } from "vitest";
import { onHosts } from "./story.ts";

const CONFIG = "/etc/interrex/agent.toml";
const socketAt = (port: number): string => `ss -Hlten 'sport = ${port}' | grep -o 'ino:[0-9]*'`;
/** Sends a startup packet, and prints the answer. */
const ask = (port: number): string =>
  String.raw`timeout 30 bash -c 'exec 3<>/dev/tcp/127.0.0.1/${port}; printf "\0\0\0\20\0\3\0\0user\0a\0\0" >&3; cat <&3'`;

onHosts("socket_activation", "postgres", (get) => {
  test("with systemd socket activation, the connector's port stays open in an agent restart, and closes when the agent is stopped", async () => {
    const company = get();
    const { app1 } = company.at;
    await app1.type("dpkg -i --force-depends ./interrex_*.deb; umask 077; echo rex_agent_none > token");
    await app1.run(
      "rex agent setup --dataservice alpha --host app1 --coordinator http://127.0.0.1:8787 --token-file token --connector-port 6432 --apply",
    );
    const change = (edit: string) => app1.run(`sed -i '${edit}' ${CONFIG}; rex agent setup --apply`);
    const { output } = await change(String.raw`/^\[connector/a socket_activation = true\nhold_timeout_ms = 100`);
    expect(output).toContain("interrex-agent.socket");
    const socket = await app1.type(socketAt(6432));
    expect(await app1.type(`systemctl restart interrex-agent; ${ask(6432)}`)).toContain("no primary");
    expect(await app1.type(`systemctl kill --kill-whom=main -s KILL interrex-agent; ${ask(6432)}`)).toContain(
      "no primary",
    );
    expect(await app1.type(socketAt(6432))).toBe(socket);
    // O_CLOEXEC: no server inherits it. The connector has answered before the next agent runs.
    await company.shows(app1, "cat /proc/$(systemctl show -P MainPID interrex-agent)/fdinfo/3", /^flags:\s+02\d{6}$/m);

    await app1.type("systemctl stop interrex-agent");
    await company.shows(app1, `! ${socketAt(6432)}`, /^$/);
    await app1.type("systemctl start interrex-agent");
    await change("s/6432/6434/");
    expect(await app1.type(ask(6434))).toContain("no primary");
    await app1.type("rex agent remove --apply");
    expect(
      await app1.type("ss -Hltn 'sport = 6432 or sport = 6434'; find /etc/systemd/system -name '*interrex*'"),
    ).toBe("");
  });
});
