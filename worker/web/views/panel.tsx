/** A titled part of a view, which waits for its resource. */
import type { Child } from "hono/jsx";
import { type Source, useResource } from "../resource.ts";

interface PanelProps<T> {
  title: string;
  source: Source;
  path: string;
  show: (value: T) => Child;
}

export function Panel<T>({ title, source, path, show }: PanelProps<T>) {
  const { value, trouble } = useResource<T>(source, path);
  return (
    <section aria-label={title}>
      <h2>{title}</h2>
      <div class="card panel">
        <p class="trouble">{trouble}</p>
        {value === undefined ? <p class="soft">{trouble ? "" : "Asking the coordinator…"}</p> : show(value)}
      </div>
    </section>
  );
}

export function Table({ heads, children }: { heads: string[]; children: Child }) {
  return (
    <table>
      <thead>
        <tr>
          {heads.map((head) => (
            <th key={head} scope="col">
              {head}
            </th>
          ))}
        </tr>
      </thead>
      <tbody>{children}</tbody>
    </table>
  );
}
