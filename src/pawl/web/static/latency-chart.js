// Draws the maximum latency of each probe, and refreshes the chart while the page is visible.
(() => {
  const container = document.getElementById("latency-chart");
  const refreshMs = 5000;
  const palette = ["etcd", "nodes", "amber", "cp", "bad", "dim"];
  let chart;

  async function draw() {
    const response = await fetch(container.dataset.src).catch(() => null);
    if (!response || !response.ok) return;
    const { at, zone, ...probes } = await response.json();
    container.hidden = at.length < 2;
    if (container.hidden) return;
    const names = Object.keys(probes);
    const data = [at, ...Object.values(probes)];
    if (chart && chart.series.length === data.length) return chart.setData(data);
    if (chart) chart.destroy();
    const style = getComputedStyle(container);
    const color = (name) => style.getPropertyValue(`--${name}`);
    const inZone = (t) => uPlot.tzDate(new Date(t * 1000), zone);
    const axis = { stroke: color("dim"), font: `12px ${style.fontFamily}`, grid: { stroke: color("line"), width: 1 }, ticks: { show: false } };
    // Ticks that are less than a minute apart need seconds, or their labels would repeat.
    const times = (u, ticks, index, space, step) => ticks.map((t) => inZone(t).toTimeString().slice(0, step < 60 ? 8 : 5));
    chart = new uPlot({
      title: "Maximum latency",
      width: container.clientWidth,
      height: 200,
      legend: { live: false },
      tzDate: inZone,
      scales: { y: { range: (u, low, high) => [0, Math.max(100, high)] } },
      axes: [{ ...axis, values: times, space: 80, size: 30 }, { ...axis, values: (u, ticks) => ticks.map((m) => `${m} ms`), size: 70 }],
      series: [{}, ...names.map((name, n) => ({ label: name, width: 1.5, stroke: color(palette[n % palette.length]) }))],
    }, data, container);
  }

  addEventListener("resize", () => chart && chart.setSize({ width: container.clientWidth, height: 200 }));
  setInterval(() => document.hidden || draw(), refreshMs);
  draw();
})();
