/** The hooks that read from the API for a view, and refresh while the page is visible. */
import { useLayoutEffect, useRef, useState } from "hono/jsx/dom";
import { type Api, describeApiError } from "./api.ts";
import { EMPTY_SNAPSHOT, LiveDataservice, type Snapshot } from "./live.ts";
import { keepFresh, listenToInput } from "./refresh.ts";

export interface ResourceSource {
  api: Api;
  service: string;
  /** Changes with each event, and with anything else that may have changed a resource. That triggers a refresh. */
  version: string;
}

interface Resource<T> {
  path?: string;
  value?: T;
  errorText?: string;
}

/** A refresh is delayed by this much, because events come in bursts. */
const DEBOUNCE_MS = 100;
/** Without events, only ages and sizes change in a resource, so a page that nobody touches reads it rarely. */
const MAX_PAUSE_MS = 120_000;

/**
 * In the result, `value` is the last response for this path, and `errorText` says why there is no newer one. Nothing is
 * read if `path` is null.
 */
export function useResource<T>(
  { api, service, version }: ResourceSource,
  path: string | null,
  everyMs = 10_000,
): Resource<T> {
  const [known, setKnown] = useState<Resource<T>>({});
  // `useEffect` would run a frame later, even if the view has gone or changed by then, and nothing would stop its
  // requests.
  useLayoutEffect(() => {
    if (path === null) return undefined;
    const unwanted = new AbortController();
    const { signal } = unwanted;
    const read = async (): Promise<void> => {
      const result = await api.read<T>(service, path).then((value) => ({ value }), describeApiError);
      if (signal.aborted) return;
      if (typeof result === "string") setKnown((old) => ({ ...(old.path === path && old), path, errorText: result }));
      else setKnown({ path, ...result });
    };
    keepFresh(read, { minMs: everyMs, maxMs: MAX_PAUSE_MS, delayMs: known.path === path ? DEBOUNCE_MS : 0, signal });
    return () => unwanted.abort();
  }, [api, service, path, version]);
  return known.path === path ? known : {};
}

/** Follows a dataservice while the page is visible. Nothing is followed if `service` is null. */
export function useLiveDataservice(
  api: Api,
  service: string | null,
  signOut: (reason: string) => void,
): { snapshot: Snapshot; loadOlder: () => void } {
  const [snapshot, setSnapshot] = useState<Snapshot>(EMPTY_SNAPSHOT);
  const live = useRef<LiveDataservice | null>(null);
  useLayoutEffect(() => {
    if (service === null) return undefined;
    const current = new LiveDataservice({ api, service }, { changed: setSnapshot, refused: signOut });
    live.current = current;
    const unwanted = new AbortController();
    const follow = (): void => (document.hidden ? current.stop() : current.start());
    follow();
    document.addEventListener("visibilitychange", follow, { signal: unwanted.signal });
    listenToInput(() => current.refresh(), unwanted.signal);
    return () => {
      unwanted.abort();
      current.stop();
    };
  }, [api, service]);
  return { snapshot, loadOlder: () => void live.current?.loadOlder() };
}
