/** A hook that reads an API resource for a view, and refreshes it while the page is visible. */
import { useLayoutEffect, useState } from "hono/jsx/dom";
import { type Api, describeApiError } from "./api.ts";

export interface ResourceSource {
  api: Api;
  service: string;
  /** The id of the newest event. A new event triggers a refresh, because it may have changed any resource. */
  eventId: number;
}

interface Resource<T> {
  path?: string;
  value?: T;
  errorText?: string;
}

/** A refresh is delayed by this much, because events come in bursts. */
const DEBOUNCE_MS = 100;

/**
 * In the result, `value` is the last response for this path, and `errorText` says why there is no newer one. Nothing is
 * read if `path` is null.
 */
export function useResource<T>(
  { api, service, eventId }: ResourceSource,
  path: string | null,
  everyMs = 10_000,
): Resource<T> {
  const [known, setKnown] = useState<Resource<T>>({});
  // `useEffect` would run a frame later, even if the view has gone or changed by then, and nothing would stop its
  // requests.
  useLayoutEffect(() => {
    if (path === null) return undefined;
    let isWanted = true;
    const read = async (): Promise<void> => {
      const result = document.hidden
        ? null
        : await api.read<T>(service, path).then((value) => ({ value }), describeApiError);
      if (!isWanted) return;
      if (typeof result === "string") setKnown((old) => ({ ...(old.path === path && old), path, errorText: result }));
      else if (result) setKnown({ path, ...result });
      timer = setTimeout(() => void read(), result ? everyMs : 1_000);
    };
    let timer = setTimeout(() => void read(), known.path === path ? DEBOUNCE_MS : 0);
    return () => {
      isWanted = false;
      clearTimeout(timer);
    };
  }, [api, service, path, eventId]);
  return known.path === path ? known : {};
}
