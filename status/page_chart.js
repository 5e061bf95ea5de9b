// This file draws the counts and the queue over time.

function showChart() {
  const end = now(), begin = Math.max(Date.parse(data.since), end - 24 * 3600e3);
  const x = time => (1000 * (Math.max(time, begin) - begin) / Math.max(1, end - begin)).toFixed(1);
  const draw = (chart, name, path) => byId(chart).querySelector("." + name).setAttribute("d", path);
  /** Returns the steps of one column. @type {(points: number[][], column: number, top: number) => string} */
  const steps = (points, column, top) => points.map(p => `H${x(p[0])}V${(118 - 114 * p[column] / top).toFixed(1)}`).join("");

  const points = [...data.history, [end, ...data.counts]], top = Math.max(1, ...points.flatMap(p => p.slice(1)));
  ["desired", "billed", "up", "ready"].forEach((name, i) => draw("chart", name, steps(points, i + 1, top).replace(/H(.*?)V/, "M$1 ")));
  byId("top").textContent = "top: " + count(top);

  // The queue has its own scale, because a thousand jobs may wait for ten machines.
  byId("queue").hidden = !data.queue;
  if (data.queue) {
    const pools = data.pools || [], waiting = pools.reduce((sum, p) => sum + p.waiting, 0);
    const queue = [...data.queue, [end, waiting]], peak = Math.max(...queue.map(p => p[1]));
    draw("queue-chart", "queue", `M${x(queue[0][0])} 118${steps(queue, 1, Math.max(1, peak))}H1010V118`); // it falls outside the picture
    byId("queue-name").textContent = pools.some(countsPlaces) ? "places that jobs wait for" : "jobs that wait";
    byId("queue-top").textContent = `now: ${pools.every(p => p.serving && !p.queueUnknown) ? count(waiting) : "unknown"}, top: ${count(peak)}`;
  }

  const gaps = (data.gaps || []).filter(([, to]) => to > begin);
  for (const chart of ["chart", "queue-chart"]) draw(chart, "gaps", gaps.map(([from, to]) => `M${x(from)} 0H${x(to)}V120H${x(from)}Z`).join(""));
  byId("since").textContent = `the last ${span(end - begin)}, since ${clock.format(begin)}` +
    (begin <= Date.parse(data.since) ? ", when this process began to watch" : "") + (gaps.length ? "; it did not drive the run in the gray times" : "");
}
