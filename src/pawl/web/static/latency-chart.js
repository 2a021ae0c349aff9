// Draws the maximum latency of each probe, and refreshes the chart while the page is visible.
(() => {
  const container = document.getElementById("latency-chart");
  const refreshMs = 5000;
  let chart;

  async function draw() {
    const response = await fetch(container.dataset.src).catch(() => null);
    if (!response || !response.ok) return;
    const { at, zone, ...probes } = await response.json();
    if (at.length < 2) return;
    container.hidden = false;
    const names = Object.keys(probes);
    const data = [at, ...Object.values(probes)];
    if (chart && chart.series.length === data.length) return chart.setData(data);
    if (chart) chart.destroy();
    const textColor = getComputedStyle(document.documentElement).color;
    const inZone = (t) => uPlot.tzDate(new Date(t * 1000), zone);
    const axis = { stroke: textColor, grid: { stroke: "#8883" }, ticks: { stroke: "#8883" } };
    chart = new uPlot({
      width: container.clientWidth,
      height: 200,
      tzDate: inZone,
      scales: { y: { range: (u, low, high) => [0, Math.max(100, high)] } },
      axes: [{ ...axis, values: (u, ticks) => ticks.map((t) => inZone(t).toTimeString().slice(0, 5)) }, { ...axis, values: (u, ticks) => ticks.map((m) => `${m} ms`), size: 70 }],
      series: [{}, ...names.map((name, n) => ({ label: name, width: 1.5, stroke: `hsl(${(n * 67 + 210) % 360} 70% 50%)` }))],
    }, data, container);
  }

  addEventListener("resize", () => chart && chart.setSize({ width: container.clientWidth, height: 200 }));
  setInterval(() => document.hidden || draw(), refreshMs);
  draw();
})();
