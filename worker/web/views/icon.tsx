/** Status icons. They are decorative, because the text next to them says the same. */

const PATHS = {
  good: "M5 10.5l3.4 3.4L15.2 7",
  busy: "M10 5.5V10l3 2",
  warn: "M10 5.5v5.2M10 14.2v.1",
  bad: "M6.7 6.7l6.6 6.6M13.3 6.7l-6.6 6.6",
};

export function Icon({ tone }: { tone: keyof typeof PATHS }) {
  return (
    <svg class={`icon ${tone}`} viewBox="0 0 20 20" width="20" height="20" aria-hidden="true">
      <circle cx="10" cy="10" r="10" />
      <path d={PATHS[tone]} />
    </svg>
  );
}
