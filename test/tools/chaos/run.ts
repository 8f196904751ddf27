/** One run on an installed dataservice: clients, episodes of faults, and the person who is called when it does not heal. */
import { spawn, type ChildProcessByStdio } from "node:child_process";
import { once } from "node:events";
import { appendFileSync, existsSync } from "node:fs";
import { join } from "node:path";
import { createInterface } from "node:readline";
import type { Readable, Writable } from "node:stream";
import { setTimeout as pause } from "node:timers/promises";
import { DEFAULT_SETTINGS } from "#shared/domain/settings.ts";
import { TIMINGS, toleranceMs } from "#shared/domain/timing.ts";
import type { Status } from "#shared/protocol/api.ts";
import type { Incidents } from "#shared/protocol/incidents.ts";
import { listHarms } from "../../support/harness/hosts/disturbances/harm.ts";
import { DISTURBANCES, UNITS } from "../../support/harness/hosts/disturbances/kinds.ts";
import { LongSessions } from "../../support/harness/hosts/disturbances/long-sessions.ts";
import type { Machine } from "../../support/harness/hosts/machine.ts";
import { until } from "../../support/harness/until.ts";
import { COORDINATOR_ROUND_TRIP_MS } from "../../support/harness/pair.ts";
import { seededRandom, type Random } from "../../sim/simulator/random.ts";
import { standingAt } from "./alarms.ts";
import { Auditor } from "./auditor.ts";
import { heldBackMs, violationsOf } from "./check.ts";
import type { ClientNews, ClientOptions } from "./clients.ts";
import { isQuickTiming, outageBoundMs, shapeOf, type Dataservice } from "./dataservice.ts";
import { lastLogins } from "./check-sessions.ts";
import { FAULTS } from "./faults.ts";
import { SETTINGS } from "./settings.ts";
import { Refused } from "./strike.ts";
import { clockOf, entriesOf, monotonicMs, type Entry, UNKNOWN_SERVER, type Write } from "./history.ts";
import type { ObserverOptions } from "./observer.ts";
import { CONNECTOR_PORT } from "./pair.ts";
import { calmPlanOf, MAX_BRIEF_MS, planOf, slownessMs, type Episode, type Role, type Step } from "./plan.ts";
import type { ReceiverOptions } from "./receiver.ts";
import type { RelayMode, RelayOptions } from "./relay.ts";

/** After the last repair: then a person is called. An operation that is under way gets as much again. */
const HEAL_TIMEOUT_MS = 120_000;
const REMEDY_TIMEOUT_MS = 30_000;
const LOOK_EVERY_MS = 4_000;
/** After `ls` has shown that all is well. */
const RESOLVE_TIMEOUT_MS = 60_000;
const RECOVER_EVERY_MS = 240_000;
const FINAL_RECOVERIES = 3;
const RECEIVER = { host: "10.77.0.1", port: 8080 };
const OWN_HEADER = "chaos-observer";
const ACCEPTS_LOSS = /--accept-loss|--force|\bwelcome\b/;

/** Notes what a disturbance has done, when all is well again. */
type Judge = () => Promise<void>;
type Child = ChildProcessByStdio<Writable, Readable, null>;

export interface RunOptions {
  seed: number;
  minutes: number;
  only?: string[];
  out: string;
  /** That from which the packages were made. */
  checkout: string;
}

export class Run {
  readonly history: Entry[] = [];
  readonly #service: Dataservice;
  readonly #options: RunOptions;
  readonly #originMs = monotonicMs();
  readonly #receiver: Child;
  readonly #auditor: Auditor;
  readonly #sessions = new LongSessions();
  /** Only the pair has these two. */
  #relay: Child | undefined;
  readonly #observer: Child | undefined;
  #clients: Child;
  #clientStarts = 0;
  readonly #stopped = new AbortController();
  /** The hosts with a fault that is not repaired yet. */
  readonly #struck = new Set<string>();
  #lastWrite: Write | null = null;
  #status: Status | null = null;

  constructor(service: Dataservice, options: RunOptions) {
    [this.#service, this.#options] = [service, options];
    const { engine, members, hosts, layout, isPair } = service;
    const { pollMs, silentMs } = TIMINGS[layout.timing ?? "default"];
    this.#note({
      kind: "start",
      engine,
      seed: options.seed,
      time: new Date().toISOString(),
      members: members.map(({ name }) => name),
      mayLose: service.mayLose,
      boundMs: outageBoundMs(layout),
      budget: { failovers: DEFAULT_SETTINGS.budget, windowMs: DEFAULT_SETTINGS.budgetWindowMs },
      settings: SETTINGS[engine].tuned,
      ...(isPair && { pair: { pollMs, silentMs } }),
    });
    this.#auditor = new Auditor(service, {
      random: seededRandom(options.seed).fork("recoveries"),
      now: () => this.#now,
      note: (entry) => this.#note(entry),
      say: (text) => this.#say(text),
    });
    const told: ReceiverOptions = { ...RECEIVER, originMs: this.#originMs };
    const bridge = hosts.network.addAddress(RECEIVER.host);
    this.#receiver = this.#start("receiver.ts", bridge, told);
    this.#clients = this.#startClients();
    if (!isPair) return;
    this.#restartRelay();
    this.#observer = this.#start("observer.ts", bridge, {
      url: `https://${service.at.mon1.address}:8787/v1/dataservices/alpha`,
      sources: options.checkout,
      originMs: this.#originMs,
      ownHeader: OWN_HEADER,
    } satisfies ObserverOptions);
  }

  /** Each boot of the coordinator's host makes a new network. */
  #restartRelay(): void {
    if (!this.#service.isPair) return;
    const { mon1 } = this.#service.at;
    this.#relay?.kill("SIGKILL");
    this.#relay = this.#start("relay.ts", mon1.namespace, {
      host: mon1.address,
      pemFile: mon1.pathOf("/var/lib/interrex-coordinator/server.pem"),
      roundTripMs: COORDINATOR_ROUND_TRIP_MS,
      originMs: this.#originMs,
      ownHeader: OWN_HEADER,
    } satisfies RelayOptions);
  }

  /** Every episode begins with a forecast. The observer needs a token at first, and again after `rotate`. */
  async #awaitForecast(): Promise<void> {
    if (!this.#observer) return;
    const sinceMs = this.#now - LOOK_EVERY_MS;
    const hasForecast = () => this.history.some((entry) => entry.kind === "forecast" && entry.atMs > sinceMs);
    if (hasForecast()) return;
    this.#observer.stdin.write(await this.#service.rex("token create viewer 2>/dev/null"));
    await until("the observer's forecast", { deadlineMs: 60_000, everyMs: 200 }, hasForecast);
  }

  #startClients(): Child {
    const { engine, members, at } = this.#service;
    const told: ClientOptions = {
      engine,
      originMs: this.#originMs,
      restarts: this.#clientStarts,
      members: members.map(({ name }) => name),
      isLight: this.#isLight,
      servers: this.#service.addresses,
      memberPort: this.#memberPort,
      isTlsEnded: this.#service.layout.keepSessions,
    };
    this.#clientStarts += 1;
    return this.#start("clients.ts", at.app1.namespace, told);
  }

  /** A program that prints entries of the history. The run fails if it exits unasked. */
  #start(file: string, namespace: string, told: object): Child {
    const program = [process.execPath, ...process.execArgv, join(import.meta.dirname, file), JSON.stringify(told)];
    const child = spawn("nsenter", [`--net=/run/netns/${namespace}`, ...program], {
      stdio: ["pipe", "pipe", "inherit"],
    });
    createInterface({ input: child.stdout }).on("line", (line) => this.#note(JSON.parse(line) as Entry));
    return child.on("exit", () => {
      if (!child.killed && !child.stdin.writableEnded) this.#stopped.abort(new Error(`${file} has exited`));
    });
  }

  async complete(): Promise<void> {
    await until("the receiver of webhooks", { deadlineMs: 60_000, everyMs: 100 }, () =>
      this.history.some(({ kind }) => kind === "listening"),
    );
    const url = `http://${RECEIVER.host}:${RECEIVER.port}/`;
    await this.#service.rex(`webhook create ${url} --events problem-raised,problem-resolved`);
    await this.#playAll();
    this.#sessions.close();
    this.#stopped.signal.throwIfAborted();
    const online = this.#status?.datasources.filter(({ state }) => state === "online") ?? [];
    await this.#noteIncidents();
    this.#note({ kind: "end", atMs: this.#now, online: online.map(({ member }) => member) });
    this.#say("reading every server's rows");
    this.#clients.stdin.end();
    await once(this.#clients, "close");
    if (!this.#isLight && !this.#service.mayLose)
      await this.#auditor.recoverInTheEnd(entriesOf(this.history, "write"), FINAL_RECOVERIES);
  }

  stop(): void {
    this.#stopped.abort();
    this.#sessions.close();
    for (const child of [this.#clients, this.#receiver, this.#relay, this.#observer]) child?.kill("SIGKILL");
  }

  /** Early versions have no reports, and a dataservice that has not healed may have no coordinator. */
  async #noteIncidents(): Promise<void> {
    if (!existsSync(join(this.#options.checkout, "worker/incidents")) || this.#status === null) return;
    const { incidents, unobserved, resolutionMs, availability } = JSON.parse(
      await this.#service.rex("--json incidents"),
    ) as Incidents;
    this.#note({ kind: "incidents", atMs: this.#now, incidents, unobserved, resolutionMs, availability });
    for (const words of ["incidents", ...incidents.map(({ id }) => `incidents ${id}`).toReversed()])
      appendFileSync(join(this.#options.out, "incidents.txt"), `${await this.#service.rex(words)}\n`);
  }

  async #playAll(): Promise<void> {
    const { seed, only, minutes } = this.#options;
    const shape = shapeOf(this.#service.layout);
    const plan = this.#isLight && !only ? calmPlanOf(seed, shape) : planOf(seed, shape, only);
    const random = seededRandom(seed);
    let judge: Judge | void = undefined;
    let recoverAtMs = RECOVER_EVERY_MS;
    for (let count = 0, known = violationsOf(this.history).length; ; count += 1) {
      let wrong = await this.#awaitHealing(judge ? HEAL_TIMEOUT_MS / 2 : HEAL_TIMEOUT_MS);
      if (judge) await judge();
      if (!this.#isLight) wrong ??= await this.#writeAtRest();
      if (wrong !== null) this.#note({ kind: "person", atMs: this.#now, why: wrong });
      else if (!this.#isLight) {
        await this.#awaitResolution();
        if (this.#now > recoverAtMs && !this.#service.mayLose) {
          await this.#auditor.recoverMeanwhile(entriesOf(this.history, "write"));
          recoverAtMs = this.#now + RECOVER_EVERY_MS;
        }
      }
      // At once, because a later power-off may cost a host the end of its journal.
      const found = violationsOf(this.history).length;
      if (found > known) await this.#saveEvidence();
      known = found;
      if (wrong !== null && !(await this.#typeRemedies(wrong))) return;
      if (!this.#isLight)
        for (const sample of await this.#service.samples(this.#now, this.#standbyUrl)) this.#note(sample);
      if (count > 0 && this.#now >= minutes * 60_000) return;
      await this.#awaitForecast();
      let episode = plan.next().value;
      // G8 does not hold with a quick timing. The plan never has two disturbances in a row.
      if (episode.disturbance && !only && isQuickTiming(this.#service.layout)) episode = plan.next().value;
      const own = random.fork(String(count));
      judge = await (episode.disturbance ? this.#disturb(episode.disturbance, own) : this.#play(episode, own));
    }
  }

  async #disturb({ kind, share, outageMs }: Required<Episode>["disturbance"], random: Random): Promise<Judge> {
    const { engine, hosts, members, at, layout } = this.#service;
    const primary = await this.#sessions.open(at.app1, members, {
      engine,
      hasConnector: true,
      memberPort: this.#memberPort,
    });
    const replica = random.pick(members.filter((host) => host !== primary));
    const timing = TIMINGS[layout.timing ?? "default"];
    const ms = Math.round(share * toleranceMs(timing, layout.durability));
    // At any moment between two renewals.
    await this.#pause(random.whole(0, timing.pollMs));
    const fromMs = this.#now;
    this.#note({ kind: "fault", atMs: fromMs, fault: kind, host: "the dataservice", graceMs: 0 });
    this.#say(`${kind} (${ms} ms; of a coordinator ${outageMs} ms; primary ${primary.name}, replica ${replica.name})`);
    const coordinators = [...new Set([this.#hostOf("coordinator", random), this.#hostOf("standby", random)])];
    const scene = { hosts, members, primary, replica, coordinators, units: UNITS, ms, outageMs };
    const cost = (await DISTURBANCES[kind]({ ...scene, isSync: layout.durability === "sync" })) ?? {};
    this.#say(`  end of ${kind}`);
    return async () => {
      const seen = await this.#sessions.report();
      this.#note({ kind: "disturbance", atMs: this.#now, fromMs, name: kind, ms, outageMs, cost, seen });
      for (const harm of listHarms(seen, cost)) this.#say(`  HARM: ${harm}`);
      // What happens between other episodes may cut them.
      if (!this.#isLight) this.#sessions.close();
    };
  }

  async #play({ name, steps }: Episode, random: Random): Promise<void> {
    this.#say(name);
    const endMs = Math.max(...steps.map(({ afterMs, lastsMs }) => afterMs + lastsMs));
    const isBeyondL1 = steps.some((step) => step.isBeyondL1);
    const play = async (step: Step, index: number): Promise<void> => {
      const [{ fault, role, afterMs, lastsMs }, own] = [step, random.fork(String(index))];
      await this.#pause(afterMs);
      const host = this.#hostOf(role, own);
      const where = role === "storage" ? role : host.name;
      if (!step.isOverBeforeNext) this.#struck.add(host.name);
      this.#note({
        kind: "fault",
        atMs: this.#now,
        fault,
        host: where,
        role: this.#roleOf(host, role),
        graceMs: step.isBeyondL1 ? endMs - afterMs + HEAL_TIMEOUT_MS : 0,
      });
      this.#say(`  ${fault} ${where}`);
      const scene = {
        service: this.#service,
        random: own,
        now: () => this.#now,
        note: (entry: Entry) => this.#note(entry),
        tellClients: (news?: ClientNews) =>
          void this.#clients.stdin.write(`${JSON.stringify({ servers: this.#service.addresses, ...news })}\n`),
        setRelayMode: (mode: RelayMode) => void this.#relay?.stdin.write(`${JSON.stringify(mode)}\n`),
      };
      const repair = await Promise.resolve(FAULTS[fault](host, scene)).catch((error: unknown) => {
        if (!(error instanceof Refused)) throw error;
        this.#note({ kind: "refused", atMs: this.#now, why: error.message, mustWork: step.mustWork === true });
        this.#say(`  ${error.message}`);
      });
      if (repair) {
        await (step.endsWithOutage ? this.#awaitWrite(lastsMs) : this.#pause(lastsMs));
        if (lastsMs > MAX_BRIEF_MS + slownessMs(shapeOf(this.#service.layout)) && !isBeyondL1) await this.#awaitWrite();
        this.#note({ kind: "repair", atMs: this.#now, fault, host: where });
        this.#say(`  end of ${fault} ${where}`);
        await repair();
        if (fault === "power-off-others") {
          // The network of their host is a new one.
          this.#clients.kill("SIGKILL");
          this.#clients = this.#startClients();
        }
        if (fault === "power-off-all") this.#restartRelay();
      }
      this.#struck.delete(host.name);
    };
    await Promise.all(steps.map(play));
  }

  /** A member may have been struck in place of another. */
  #roleOf(host: Machine, wanted: Role): Role {
    if (!this.#service.members.includes(host)) return wanted;
    return host.name === this.#lastWrite?.server ? "primary" : "replica";
  }

  /** No host has two faults at once: another of its kind takes the second. */
  #hostOf(role: Role, random: Random): Machine {
    const { members, coordinators, at } = this.#service;
    // The storage is no host, and its faults need none.
    if (role === "storage" || role === "router") return at.app1;
    const isMember = role === "primary" || role === "replica";
    if (!isMember && this.#service.isPair) return at.mon1;
    const leads = (host: Machine) =>
      isMember ? host.name === this.#lastWrite?.server : !this.#standbyUrl.includes(host.address);
    const free = random.shuffled(isMember ? members : coordinators).filter((host) => !this.#struck.has(host.name));
    return free.find((host) => leads(host) === (role === "primary" || role === "coordinator")) ?? random.pick(free);
  }

  /** A repair within the bound must not end an outage in Interrex's place. */
  async #awaitWrite(boundMs = outageBoundMs(this.#service.layout)): Promise<void> {
    const sinceMs = this.#now;
    const dueMs = sinceMs + boundMs + heldBackMs(this.history, this.#lastWrite?.atMs ?? sinceMs);
    while (!this.#hasWritten(sinceMs) && this.#now < dueMs) await this.#pause(100);
  }

  /** Null when all is well and clients write. Else what is still wrong when the time is over. */
  async #awaitHealing(timeoutMs = HEAL_TIMEOUT_MS): Promise<string | null> {
    for (const sinceMs = this.#now; ;) {
      await this.#pause(LOOK_EVERY_MS);
      const lookedMs = this.#now;
      const { status, wrong } = await this.#service.look();
      this.#status = status;
      if (!this.#hasWritten(lookedMs - 1_000)) wrong.push("no writes");
      if (wrong.length === 0) return null;
      if (this.#now > sinceMs + timeoutMs * (status?.operation ? 2 : 1)) return wrong.join(", ");
    }
  }

  /** A replica that has restarted is out for a moment when it first opens a MEMORY table. */
  async #writeAtRest(): Promise<string | null> {
    try {
      return (await this.#auditor.writeAtRest()) ? await this.#awaitHealing() : null;
    } catch (error) {
      this.#stopped.signal.throwIfAborted();
      return `a write between episodes has failed (${String(error)})`;
    }
  }

  async #awaitResolution(): Promise<void> {
    const sinceMs = this.#now;
    for (let atMs = sinceMs; ; atMs = this.#now) {
      const logins = lastLogins(this.history, atMs).filter(({ sentMs }) => sentMs >= sinceMs);
      const isResolved = logins.length === this.#service.members.length && standingAt(this.history, atMs).length === 0;
      if (isResolved || atMs >= sinceMs + RESOLVE_TIMEOUT_MS) return this.#note({ kind: "well", atMs });
      await this.#pause(500);
    }
  }

  /** First what `ls` advises, then more and more. Returns whether that has helped. */
  async #typeRemedies(wrong: string): Promise<boolean> {
    this.#say(`A PERSON IS NEEDED: ${wrong}`);
    const unwell = () =>
      this.#status?.datasources.filter(({ state }) => state !== "online").map(({ member }) => member) ?? [];
    const type = async (commands: string[]): Promise<void> => {
      for (const words of new Set(commands)) {
        if (!this.#service.mayLose && ACCEPTS_LOSS.test(words)) continue;
        const { output } = await this.#service.at.mon1.run(`rex ${words}`);
        this.#say(`  typed ${words}: ${output.trim().split("\n").at(-1)}`);
      }
    };
    const advised = () => type(this.#status?.problems?.flatMap(({ commands }) => commands?.slice(0, 1) ?? []) ?? []);
    const provision = () => type(unwell().map((member) => `datasource ${member} provision`));
    const reboot = async (): Promise<void> => {
      this.#say("  rebooting coordinators and members");
      for (const host of [...this.#service.coordinators, ...this.#service.members]) await host.reboot();
      this.#restartRelay();
    };
    for (const remedy of [advised, provision, reboot, advised]) {
      await remedy();
      if ((await this.#awaitHealing(REMEDY_TIMEOUT_MS)) === null) return true;
    }
    return false;
  }

  async #saveEvidence(): Promise<void> {
    const directory = join(this.#options.out, `at-${clockOf(this.#now).replace(":", "m")}`);
    this.#say(`A CHECK HAS FAILED: see ${directory}`);
    await this.#service.saveEvidence(directory);
  }

  #hasWritten(sinceMs: number): boolean {
    return this.#lastWrite !== null && this.#lastWrite.sentMs >= sinceMs;
  }

  #note(entry: Entry): void {
    this.history.push(entry);
    if (entry.kind === "write" && entry.via === "connector" && entry.server !== UNKNOWN_SERVER) this.#lastWrite = entry;
    if (entry.kind === "alarm") this.#say(`  ${entry.to}: ${entry.severity} ${entry.code} ${entry.member ?? ""}`);
    appendFileSync(join(this.#options.out, "history.jsonl"), `${JSON.stringify(entry)}\n`);
  }

  /** With the time of day, as the journals have it. */
  #say(text: string): void {
    process.stderr.write(`${new Date().toISOString().slice(11, 19)} ${clockOf(this.#now).padStart(6)}  ${text}\n`);
  }

  #pause(ms: number): Promise<void> {
    const { signal } = this.#stopped;
    return pause(ms, undefined, { signal }).catch(() => signal.throwIfAborted());
  }

  /** With disturbances alone there are few clients, and nothing happens between episodes. */
  get #isLight(): boolean {
    return this.#service.layout.disturbances === true;
  }

  get #memberPort(): number | undefined {
    return this.#service.isPair ? CONNECTOR_PORT : undefined;
  }

  get #standbyUrl(): string {
    return this.#status?.coordinator.standby?.url ?? "";
  }

  get #now(): number {
    return monotonicMs() - this.#originMs;
  }
}
