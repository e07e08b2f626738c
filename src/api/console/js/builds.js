// The feature level of the cluster, what holds it back, and the build of each node.

/**
 * @typedef {{version: string, commit: string, engine: string}} Build
 * @typedef {{level: number, level_newest: number, held_by: string[], nodes?: Record<string, Build | null>}} Upgrade
 */

/**
 * @param {Upgrade} upgrade that part of the status; empty while the store is closed
 * @returns {string[][]} pairs of label and value
 */
export function buildFacts({ level, level_newest, held_by, nodes }) {
  if (!nodes) return [];
  return [
    ["Feature level", level < level_newest ? `${level} of ${level_newest}` : `${level}`],
    ...held_by.map((reason) => ["Held back", reason]),
    ...Object.entries(nodes).map(([id, build]) => [`Build of ${id}`, describe(build)]),
  ];
}

/** @param {Build | null} build */
function describe(build) {
  if (!build) return "not known yet";
  const commit = build.commit === "unknown" ? "" : ` (${build.commit.slice(0, 7)})`;
  return `Ferrolite ${build.version}${commit}, SQLite ${build.engine.split(" ")[1]}`;
}
