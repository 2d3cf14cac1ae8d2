// Example systems. Each is uploaded as files, in the same way as a user's own system.

/** Returns a loader for an example that is bundled with the server. */
const bundledExample = name => async fetchFile => ({ json: await (await fetchFile(`examples/${name}.json`)).blob() });

/** Generates the steady-state heat equation (five-point stencil) on a square with a cold boundary and two heat sources. */
async function generatePlate() {
  const side = 44;
  const points = side * side;
  const entries = [];
  const heat = [];

  for (let point = 0; point < points; point++) {
    const column = point % side;
    const row = Math.floor(point / side);
    const isNear = (x, y) => Math.hypot(column - x * side, row - y * side) < side / 12;
    entries.push(`${point + 1} ${point + 1} 4`);
    if (column + 1 < side) entries.push(`${point + 2} ${point + 1} -1`);
    if (row + 1 < side) entries.push(`${point + side + 1} ${point + 1} -1`);
    heat.push(isNear(0.3, 0.35) ? 1 : isNear(0.7, 0.6) ? 0.6 : 0);
  }

  const header = `%%MatrixMarket matrix coordinate real symmetric\n${points} ${points} ${entries.length}\n`;
  return { matrix: new Blob([header + entries.join('\n')]), vector: new Blob([heat.join('\n')]) };
}

/**
 * `unit` is that of b and of flows, and `xUnit` that of x. `swing` is the amplitude of the demo, in units of x.
 * `loadFiles` takes a `fetch` for the server.
 */
export const examples = {
  ieee118: {
    intro: 'A live power grid, re-solved whenever a load changes.',
    caption:
      'The IEEE 118-bus system, part of the US power grid in 1962. Height shows the voltage angle, so power flows ' +
      'downhill. The ground is the slack bus. The limits are made up, as the data have none. Drag a node up to inject ' +
      'power. Click a line to disconnect it.',
    quantity: 'Angle',
    xUnit: 'rad',
    unit: 'MW',
    swing: 0.2,
    loadFiles: bundledExample('ieee118'),
  },
  europe: {
    intro: 'Europe’s power grid, re-solved whenever a load changes.',
    caption:
      'A model of the European high-voltage grid (Josz et al. 2016, CC BY 4.0). Height shows the voltage angle, so ' +
      'power flows downhill. Drag a node up to inject power. Click a line to disconnect it.',
    quantity: 'Angle',
    xUnit: 'rad',
    unit: 'MW',
    loadFiles: bundledExample('case9241pegase'),
  },
  plate: {
    intro: 'A heated plate, re-solved whenever you drag a point.',
    caption:
      'A metal plate with a cold boundary. Height shows the temperature. Drag a point up to heat it. Click between ' +
      'two points to disconnect them.',
    quantity: 'Temperature',
    xUnit: '°C',
    loadFiles: generatePlate,
  },
};
