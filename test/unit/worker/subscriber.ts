/** Webhooks of a test: each is delivered to a box of its own, and asked about until its deliveries are as expected. */
import { runInDurableObject } from "cloudflare:test";
import { Webhook } from "standardwebhooks";
import { expect, inject } from "vitest";
import {
  zDeliveries,
  zWebhookCreated,
  type Deliveries,
  type WebhookCreated,
  type WebhookSpec,
} from "#shared/protocol/api.ts";
import type { Box, Letter, ReceiverAnswer } from "./receiver.ts";
import { ask, stub } from "./service.ts";

export const ALPHA = "/v1/dataservices/alpha";
export const WEBHOOKS = `${ALPHA}/webhooks`;

export interface Made extends WebhookCreated {
  /** The receiver's box that it is delivered to. */
  box: string;
}

export interface Message {
  type: string;
  timestamp: string;
  dataservice: string;
  data: Record<string, unknown>;
}

/** A webhook with a box of its own, which answers like this. */
export async function subscribe(
  options: { answers?: ReceiverAnswer[]; box?: string } & Partial<WebhookSpec> = {},
): Promise<Made> {
  const { answers = [204], box = crypto.randomUUID(), ...spec } = options;
  await setAnswers(box, ...answers);
  const response = await ask(WEBHOOKS, { body: { ...spec, url: `${inject("receiverUrl")}/hook/${box}` } });
  expect(response.status).toBe(201);
  return { ...zWebhookCreated.parse(await response.json()), box };
}

export async function setAnswers(box: string, ...answers: ReceiverAnswer[]): Promise<void> {
  await fetch(`${inject("receiverUrl")}/box/${box}`, { method: "PUT", body: JSON.stringify(answers) });
}

/** The box once `count` letters have come. */
export async function received({ box }: Made, count: number): Promise<Box> {
  const content = await (await fetch(`${inject("receiverUrl")}/box/${box}?count=${count}`)).json<Box>();
  expect(content.letters.length).toBeGreaterThanOrEqual(count);
  return content;
}

export function verified({ headers, body }: Letter, { secret }: Made): Message {
  return new Webhook(secret).verify(body, headers) as Message;
}

export async function deliveries({ id }: Made): Promise<Deliveries> {
  return zDeliveries.parse(await (await ask(`${WEBHOOKS}/${id}/deliveries`)).json());
}

/** Asks until it is so: what a receiver has answered is noted a moment later. */
export async function until(isSo: (now: Deliveries) => boolean, webhook: Made): Promise<Deliveries> {
  for (let count = 0; count < 2_500; count += 1) {
    const now = await deliveries(webhook);
    if (isSo(now)) return now;
    await scheduler.wait(10);
  }
  throw new Error(`not so in time: ${JSON.stringify(await deliveries(webhook))}`);
}

export const isEmpty = ({ pending }: Deliveries): boolean => pending.length === 0;
export const isTried =
  (tries: number) =>
  ({ pending }: Deliveries): boolean =>
    pending[0]?.tries === tries;

/** Causes an event `token-created` with this label. */
export async function causeEvent(label: string): Promise<void> {
  await ask(`${ALPHA}/tokens`, { body: { kind: "viewer", label } });
}

export const labelled = (letters: Letter[], webhook: Made): unknown[] =>
  letters.map((letter) => verified(letter, webhook).data["label"]);

export const alarm = (): Promise<number | null> => runInDurableObject(stub(), (_, { storage }) => storage.getAlarm());

/** As if the oldest pending delivery had failed so often. */
export async function setTries({ id }: Made, tries: number): Promise<void> {
  await runInDurableObject(stub(), (_, { storage }) => {
    storage.sql.exec(
      "UPDATE deliveries SET tries = ? WHERE n = (SELECT min(n) FROM deliveries WHERE webhook = ? AND state = 'pending')",
      tries,
      id,
    );
  });
}
